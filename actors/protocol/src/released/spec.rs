//! The released form of a [`Specification`], which has the kernel's facts among its variables.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::KernelId;
use crate::internal::{ADMIN, Specification};
use crate::users::Person;

const LEFT_BEHIND: &str = "NBOS_LEFT_BEHIND";

/// Environment variables a client may give a kernel, and the resources it asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KernelSpec {
    /// Name of the kernelspec, as in `GET /api/kernelspecs`.
    pub name: String,
    pub env: BTreeMap<String, String>,
    /// Working directory asked for; the replica falls back to its own when it does not exist.
    pub path: Option<String>,
    /// GPUs a cell gets unless its metadata says otherwise.
    pub gpus: u32,
    /// Bytes of memory that each of these GPUs must have.
    pub vram: u64,
    /// Bytes of main memory that a replica is expected to need.
    pub memory: u64,
}

impl KernelSpec {
    /// The user who has the cluster's own token, and all kernels that name no owner.
    pub const ADMIN: &str = ADMIN;

    // The gateway alone writes these into `env`: clients can set only `KERNEL_…`. Stored records thus keep their form.
    pub const OWNER: &str = "NBOS_OWNER";
    pub const GROUPS: &str = "NBOS_GROUPS";
    pub const HOME: &str = "NBOS_HOME";
    pub const MEMORY_LIMIT: &str = "NBOS_MEMORY_LIMIT";
    pub const KERNELSPEC: &str = "NBOS_KERNELSPEC";
    /// A kernel with this variable begins with another session, and runs no cell before. The value tells two creations apart.
    pub const ORIGIN: &str = "NBOS_ORIGIN";
    pub const FORK_OF: &str = "NBOS_FORK_OF";
    pub const FORK_INDEX: &str = "NBOS_FORK_INDEX";
    pub const DIRECTORY_OF: &str = "NBOS_DIRECTORY_OF";
    pub const DURABLE: &str = "NBOS_DURABLE";
    /// The gateway has seen the kernel's directory. Other clients may name one that only their own machine has.
    pub const HAD_DIRECTORY: &str = "NBOS_HAD_DIRECTORY";
    pub const PROJECT: &str = "NBOS_PROJECT";
    /// The old and the new path of the folder above the kernel's directory that was renamed last.
    pub const RENAMED: [&str; 2] = ["NBOS_RENAMED_FROM", "NBOS_RENAMED_TO"];
    /// The latest such renames, as a JSON list of `[number, old path, new path]`. Stored objects find their files by it.
    #[doc(hidden)]
    pub const RENAMES: &str = "NBOS_RENAMES";

    /// The directory that the kernel is to work in, if it has asked for one.
    pub fn directory(&self) -> Option<&Path> {
        self.env.get("KERNEL_WORKING_DIR").or(self.path.as_ref()).map(Path::new)
    }

    /// The path after which the kernel's packages are named, where that is not its directory: a renamed folder keeps its packages.
    pub fn project(&self) -> Option<&Path> {
        self.env.get(Self::PROJECT).map(Path::new)
    }

    /// Whether the kernel's replies come before their changes are on other hosts, until its user chooses otherwise.
    pub fn is_durable_later(&self) -> bool {
        self.env.get(Self::DURABLE).is_some_and(|when| when == "later")
    }

    /// The kernel after which the directory is named that a host makes where none is asked for. Forks share that of their source.
    pub fn directory_of(&self, kernel: KernelId) -> KernelId {
        let named = self.env.get(Self::DIRECTORY_OF);
        named.and_then(|id| KernelId::parse(id)).unwrap_or(kernel)
    }

    /// The kernelspec that the client chose. Several of them share the Python that `name` names, and differ in their GPUs.
    pub fn kernelspec(&self) -> &str {
        self.env.get(Self::KERNELSPEC).unwrap_or(&self.name)
    }

    /// The user who created the kernel, as a gateway has proven it.
    pub fn owner(&self) -> &str {
        self.env.get(Self::OWNER).map_or(Self::ADMIN, String::as_str)
    }

    /// The owner, with the groups that the Hub named when the kernel was created.
    pub fn person(&self) -> Person {
        let groups = self
            .env
            .get(Self::GROUPS)
            .into_iter()
            .flat_map(|groups| groups.split(','));
        Person {
            name: self.owner().to_owned(),
            groups: groups.map(str::to_owned).collect(),
        }
    }

    /// The directory of the owner's notebooks; the admin has none of their own.
    pub fn home(&self) -> Option<&Path> {
        self.env.get(Self::HOME).map(Path::new)
    }

    /// Bytes of memory for all processes of the owner on one host.
    pub fn memory_limit(&self) -> Option<u64> {
        self.env.get(Self::MEMORY_LIMIT)?.parse().ok()
    }

    /// Whom the kernel belongs to, as far as sharing GPUs is concerned: what front ends for many users put into its environment, else
    /// no user in particular.
    pub fn user(&self) -> &str {
        self.env.get("KERNEL_USERNAME").map_or("", String::as_str)
    }
}

impl Specification {
    /// The variables of the kernel's process: the client's, and those that tell the process its facts.
    pub fn variables(&self) -> BTreeMap<String, String> {
        let [from, to] = self.renamed.clone().map_or([None, None], |paths| paths.map(Some));
        let groups = (!self.groups.is_empty()).then(|| self.groups.join(","));
        let renames = (!self.renames.is_empty()).then(|| serde_json::json!(self.renames).to_string());
        let facts = [
            (KernelSpec::OWNER, self.owner.clone()),
            (KernelSpec::GROUPS, groups),
            (KernelSpec::HOME, self.home.clone()),
            (KernelSpec::MEMORY_LIMIT, self.memory_limit.map(|it| it.to_string())),
            (KernelSpec::KERNELSPEC, self.kernelspec.clone()),
            (KernelSpec::ORIGIN, self.origin.clone()),
            (KernelSpec::FORK_OF, self.fork_of.map(|it| it.to_string())),
            (KernelSpec::FORK_INDEX, self.fork_index.map(|it| it.to_string())),
            (KernelSpec::DIRECTORY_OF, self.directory_of.map(|it| it.to_string())),
            (KernelSpec::DURABLE, self.is_durable_later.then(|| "later".to_owned())),
            (KernelSpec::HAD_DIRECTORY, self.had_directory.then(|| "1".to_owned())),
            (KernelSpec::PROJECT, self.project.clone()),
            (KernelSpec::RENAMED[0], from),
            (KernelSpec::RENAMED[1], to),
            (KernelSpec::RENAMES, renames),
            (LEFT_BEHIND, self.is_left_behind.then(String::new)),
        ];
        let mut env = self.env.clone();
        env.extend(
            facts
                .into_iter()
                .filter_map(|(name, text)| Some((name.to_owned(), text?))),
        );
        env
    }
}

impl From<&Specification> for KernelSpec {
    fn from(spec: &Specification) -> Self {
        Self {
            name: spec.name.clone(),
            env: spec.variables(),
            path: spec.path.clone(),
            gpus: spec.gpus,
            vram: spec.vram,
            memory: spec.memory,
        }
    }
}

/// A variable becomes a field only if the field gives the same text again, so replicas of two versions keep the same record.
impl From<&KernelSpec> for Specification {
    #[allow(clippy::needless_update, reason = "a later field has no variable")]
    fn from(spec: &KernelSpec) -> Self {
        let mut rest = spec.env.clone();
        let env = &mut rest;
        let is_renamed = KernelSpec::RENAMED.iter().all(|name| env.contains_key(*name));
        let groups = env.remove(KernelSpec::GROUPS);
        let renames = take(env, KernelSpec::RENAMES, |text| {
            let all: Vec<(u64, String, String)> = serde_json::from_str(text).ok()?;
            (!all.is_empty()).then(|| serde_json::json!(all))
        });
        Self {
            name: spec.name.clone(),
            path: spec.path.clone(),
            gpus: spec.gpus,
            vram: spec.vram,
            memory: spec.memory,
            owner: env.remove(KernelSpec::OWNER),
            groups: groups.iter().flat_map(|it| it.split(',')).map(str::to_owned).collect(),
            home: env.remove(KernelSpec::HOME),
            memory_limit: take(env, KernelSpec::MEMORY_LIMIT, |text| text.parse().ok()),
            kernelspec: env.remove(KernelSpec::KERNELSPEC),
            origin: env.remove(KernelSpec::ORIGIN),
            fork_of: take(env, KernelSpec::FORK_OF, KernelId::parse),
            fork_index: take(env, KernelSpec::FORK_INDEX, |text| text.parse().ok()),
            directory_of: take(env, KernelSpec::DIRECTORY_OF, KernelId::parse),
            is_durable_later: take(env, KernelSpec::DURABLE, |_| Some("later")).is_some(),
            had_directory: take(env, KernelSpec::HAD_DIRECTORY, |_| Some("1")).is_some(),
            project: env.remove(KernelSpec::PROJECT),
            renamed: is_renamed.then(|| KernelSpec::RENAMED.map(|name| env.remove(name).unwrap_or_default())),
            renames: renames
                .and_then(|all| serde_json::from_value(all).ok())
                .unwrap_or_default(),
            is_left_behind: take(env, LEFT_BEHIND, |_| Some("")).is_some(),
            env: rest,
            ..Self::default()
        }
    }
}

fn take<T: ToString>(env: &mut BTreeMap<String, String>, name: &str, parse: fn(&str) -> Option<T>) -> Option<T> {
    let text = env.get(name)?;
    let value = parse(text).filter(|value| value.to_string() == *text)?;
    env.remove(name);
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0a1b2c3d-0000-4000-8000-000000000001";
    const FACTS: [(&str, &str); 16] = [
        ("NBOS_OWNER", "ada"),
        ("NBOS_GROUPS", "a,b"),
        ("NBOS_HOME", "/u/ada"),
        ("NBOS_MEMORY_LIMIT", "7"),
        ("NBOS_KERNELSPEC", "gpu"),
        ("NBOS_ORIGIN", "mark"),
        ("NBOS_FORK_OF", ID),
        ("NBOS_FORK_INDEX", "2"),
        ("NBOS_DIRECTORY_OF", ID),
        ("NBOS_DURABLE", "later"),
        ("NBOS_HAD_DIRECTORY", "1"),
        ("NBOS_PROJECT", "/p"),
        ("NBOS_RENAMED_FROM", "/a"),
        ("NBOS_RENAMED_TO", "/b"),
        ("NBOS_RENAMES", r#"[[1,"/a","/b"]]"#),
        ("NBOS_LEFT_BEHIND", ""),
    ];

    fn released(env: &[(&str, &str)]) -> KernelSpec {
        let env = env.iter().map(|&(name, text)| (name.into(), text.into())).collect();
        KernelSpec {
            env,
            ..KernelSpec::default()
        }
    }

    #[test]
    fn every_released_variable_becomes_a_field_and_reaches_the_process() {
        let old = released(&FACTS);
        let spec = Specification::from(&old);
        assert_eq!(spec.env, BTreeMap::new());
        assert_eq!(
            (spec.person(), spec.home(), spec.project()),
            (old.person(), old.home(), old.project())
        );
        assert_eq!((spec.memory_limit, spec.fork_index), (Some(7), Some(2)));
        assert_eq!(spec.variables(), old.env);
    }

    #[test]
    fn a_variable_with_an_unusual_text_is_kept_as_it_is() {
        for (name, _) in FACTS {
            for text in ["", "007", "[]", ",", "now", &ID.to_uppercase()] {
                let old = released(&[(name, text)]);
                assert_eq!(KernelSpec::from(&Specification::from(&old)), old);
            }
        }
    }
}
