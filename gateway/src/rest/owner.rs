//! Writes into a new kernel's record whose it is. Pure.

use std::path::{Component, Path};

use nbos_protocol::internal::{ADMIN, Specification};
use nbos_protocol::users::{Person, Resource, Users};

/// `home` is the directory of this person's notebooks. The kernel works there unless the client has named a directory in it.
pub(super) fn assign(spec: &mut Specification, person: &Person, home: &Path, users: &Users) {
    if let Some(limit) = users.tightest(person, Resource::Memory) {
        spec.memory_limit = Some(limit.most);
    }
    // A front end that has the cluster's token names its users and their directories itself.
    if person.name == ADMIN {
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
    (spec.owner, spec.groups, spec.home) = (Some(person.name.clone()), person.groups.clone(), Some(home));
    // Turns in the queue for GPUs go by this variable.
    spec.env.insert("KERNEL_USERNAME".to_owned(), person.name.clone());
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
            let mut spec = Specification {
                env: env.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
                ..Specification::default()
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
