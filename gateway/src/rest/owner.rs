//! Writes into a new kernel's record whose it is. Pure.

use std::path::{Component, Path};

use nbos_protocol::KernelSpec;
use nbos_protocol::users::{Person, Resource, Users};

/// `home` is the directory of this person's notebooks. The kernel works there unless the client has named a directory in it.
pub(super) fn assign(spec: &mut KernelSpec, person: &Person, home: &Path, users: &Users) {
    if let Some(limit) = users.tightest(person, Resource::Memory) {
        spec.env
            .insert(KernelSpec::MEMORY_LIMIT.to_owned(), limit.most.to_string());
    }
    // A front end that has the cluster's token names its users and their directories itself.
    if person.name == KernelSpec::ADMIN {
        return;
    }
    let is_inside = |path: &String| {
        let below = Path::new(path).strip_prefix(home);
        below.is_ok_and(|below| below.components().all(|part| matches!(part, Component::Normal(_))))
    };
    let asked = spec
        .env
        .remove("KERNEL_WORKING_DIR")
        .into_iter()
        .chain(spec.path.take())
        .find(is_inside);
    let home = home.to_string_lossy().into_owned();
    spec.path = asked.or_else(|| Some(home.clone()));
    let proven = [
        (KernelSpec::OWNER, person.name.clone()),
        (KernelSpec::GROUPS, person.groups.join(",")),
        (KernelSpec::HOME, home),
        // Turns in the line for GPUs go by it.
        ("KERNEL_USERNAME", person.name.clone()),
    ];
    let proven = proven.into_iter().filter(|(_, value)| !value.is_empty());
    spec.env.extend(proven.map(|(name, value)| (name.to_owned(), value)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_chooses_neither_its_name_nor_a_directory_outside_its_home() {
        let ada = Person {
            name: "ada".to_owned(),
            groups: vec!["a".to_owned(), "b".to_owned()],
        };
        for (asked, given) in [
            ("/u/ada/x", "/u/ada/x"),
            ("/u/ada/../bob", "/u/ada"),
            ("/u/adam", "/u/ada"),
            ("state/secrets", "/u/ada"),
        ] {
            let env = [("KERNEL_USERNAME", "bob"), ("KERNEL_WORKING_DIR", asked)];
            let mut spec = KernelSpec {
                env: env.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
                ..KernelSpec::default()
            };
            assign(&mut spec, &ada, Path::new("/u/ada"), &Users::default());
            assert_eq!(
                (spec.user(), &spec.person(), spec.path.as_deref()),
                ("ada", &ada, Some(given))
            );
            assert!(!spec.env.contains_key("KERNEL_WORKING_DIR"));
        }
    }
}
