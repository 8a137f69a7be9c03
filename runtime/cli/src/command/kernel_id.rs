//! Kernels by the beginning of their id, as people type them.

use nbos_protocol::{Code, Refusal};

use crate::client::Client;

/// A UUID with its hyphens.
const FULL: usize = 36;

pub(super) async fn resolve(client: &Client, begin: &str) -> anyhow::Result<String> {
    if begin.len() == FULL {
        return Ok(begin.to_owned());
    }
    let ids = client.cluster_kernels().await?.into_iter().map(|kernel| kernel.id);
    Ok(choose(begin, ids)?)
}

fn choose(begin: &str, ids: impl Iterator<Item = String>) -> Result<String, Refusal> {
    let mut fitting: Vec<_> = ids.filter(|id| id.starts_with(begin)).collect();
    let why = match fitting.len() {
        0 => format!("no kernel's id begins with `{begin}`"),
        1 => return Ok(fitting.remove(0)),
        _ => format!("`{begin}` fits several kernels: {}", fitting.join(", ")),
    };
    Err(Refusal::new(Code::NoSingleKernel, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_fit_is_taken() {
        let ids = || ["abc", "abd", "xyz"].map(String::from).into_iter();
        assert_eq!(choose("x", ids()).unwrap(), "xyz");
        assert!(choose("q", ids()).unwrap_err().message.starts_with("no kernel"));
        let error = choose("ab", ids()).unwrap_err();
        assert!(error.to_string().contains("abc, abd"), "{error}");
    }
}
