//! Default variables for kernels on a host with real GPUs: frameworks take memory as they need it, and keep what they have compiled.
//!
//! Triton and CUDA need none, because they cache below `HOME`, which is the user's own under isolation.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use nix::unistd::{AccessFlags, access};

/// Adds the variables that neither the admin nor the user has set. `home` is that of an isolated user.
pub(crate) fn add_defaults(env: &mut Vec<(OsString, OsString)>, home: Option<&Path>) {
    let given = |name: &str| env.iter().rfind(|(it, _)| it == name).map(|(_, value)| value.clone());
    // A node with real GPUs sets this for all its kernels.
    if given("CUDA_VISIBLE_DEVICES").is_some() {
        let more = defaults(
            |name| given(name).or_else(|| std::env::var_os(name).filter(|_| home.is_none())),
            home,
        );
        env.extend(more);
    }
}

fn defaults(variable: impl Fn(&str) -> Option<OsString>, home: Option<&Path>) -> Vec<(OsString, OsString)> {
    let absolute = |name| variable(name).map(PathBuf::from).filter(|it| it.is_absolute());
    let cache = match home {
        // An `XDG_CACHE_HOME` of the admin would be the same for all users, and these caches hold code.
        Some(home) => Some(home.join(".cache")),
        None => absolute("XDG_CACHE_HOME")
            .or_else(|| Some(absolute("HOME")?.join(".cache")))
            .filter(|it| can_be_made(it)),
    };
    let below = |name| cache.as_ref().map(|it| it.join(name).into_os_string());
    let all = [
        ("XLA_PYTHON_CLIENT_PREALLOCATE", Some("false".into())),
        ("TF_FORCE_GPU_ALLOW_GROWTH", Some("true".into())),
        ("JAX_COMPILATION_CACHE_DIR", below("jax")),
        // Inductor's own choice is below `/tmp`, which an isolated user has only in memory.
        ("TORCHINDUCTOR_CACHE_DIR", home.and_then(|_| below("torchinductor"))),
    ];
    let unset = all.into_iter().filter(|(name, _)| variable(name).is_none());
    unset.filter_map(|(name, value)| Some((name.into(), value?))).collect()
}

/// A service may have no home to write to, and jax would warn at each compilation.
fn can_be_made(dir: &Path) -> bool {
    let nearest = dir.ancestors().find(|it| it.exists());
    nearest.is_some_and(|it| it.is_dir() && access(it, AccessFlags::W_OK).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_isolated_user_has_caches_of_their_own_and_a_choice_stays() {
        let own = |(name, value): (&str, &str)| (OsString::from(name), OsString::from(value));
        let given = [
            ("CUDA_VISIBLE_DEVICES", ""),
            ("XDG_CACHE_HOME", "/shared"),
            ("TF_FORCE_GPU_ALLOW_GROWTH", "false"),
        ];
        let mut env = given.map(own).to_vec();
        add_defaults(&mut env, Some(Path::new("/homes/ada")));
        let added = [
            ("XLA_PYTHON_CLIENT_PREALLOCATE", "false"),
            ("JAX_COMPILATION_CACHE_DIR", "/homes/ada/.cache/jax"),
            ("TORCHINDUCTOR_CACHE_DIR", "/homes/ada/.cache/torchinductor"),
        ];
        assert_eq!(env[given.len()..], added.map(own));
    }

    #[test]
    fn a_home_that_cannot_be_written_gets_no_cache() {
        let added = defaults(|name| (name == "HOME").then(|| "/dev/null".into()), None);
        assert!(added.iter().all(|(name, _)| name != "JAX_COMPILATION_CACHE_DIR"));
    }
}
