//! What a Python process does not inherit from its node: user code must read neither the node's secrets nor its configuration.
//!
//! Variables that an operator or a client gives to kernels are set after this, so they stay whatever their names are.

use std::ffi::{OsStr, OsString};

/// Beginning of the names of this system's own variables, secrets such as `NBOS_TOKEN` among them.
const OWN: &str = "NBOS_";

/// Variables of this system that are meant for user code.
const FOR_CELLS: [&str; 4] = ["NBOS_CHECK", "NBOS_GENERATORS", "NBOS_GPUS", "NBOS_SCANNER"];

/// Secrets that the node's store of cold copies reads from its environment, and where it finds more of them.
const STORE: [&str; 9] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_TOKEN",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_SSE_CUSTOMER_KEY_BASE64",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
];

/// Takes them out of what a new process inherits. `store_has_credentials` says that the `AWS_…` ones are the node's and not the user's.
pub fn withhold(command: &mut tokio::process::Command, store_has_credentials: bool) {
    for name in withheld(std::env::vars_os().map(|(name, _)| name), store_has_credentials) {
        command.env_remove(name);
    }
}

fn withheld(names: impl Iterator<Item = OsString>, store_has_credentials: bool) -> impl Iterator<Item = OsString> {
    names.filter(move |name| is_own(name) || store_has_credentials && is_of_store(name))
}

fn is_own(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(OWN.as_bytes()) && !FOR_CELLS.iter().any(|kept| name == *kept)
}

fn is_of_store(name: &OsStr) -> bool {
    STORE.iter().any(|secret| name.eq_ignore_ascii_case(secret))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_users_own_credentials_stay_when_the_node_has_no_store() {
        let node = [
            "PATH",
            "NBOS_TOKEN",
            "NBOS_OBJECTS__S3__BUCKET",
            "NBOS_GPUS",
            "AWS_SECRET_ACCESS_KEY",
            "AWS_REGION",
        ];
        let without = |store| {
            let names = node.iter().map(OsString::from);
            let gone: Vec<OsString> = withheld(names, store).collect();
            node.into_iter()
                .filter(|name| !gone.iter().any(|gone| gone == name))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            without(false),
            ["PATH", "NBOS_GPUS", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"]
        );
        assert_eq!(without(true), ["PATH", "NBOS_GPUS", "AWS_REGION"]);
    }
}
