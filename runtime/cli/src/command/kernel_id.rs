//! Kernels as people name them: by their notebook, or by the beginning of their id.

use nbos_protocol::internal::ErrorCode;
use nbos_protocol::table::printable;
use nbos_protocol::{KernelId, Refusal};

use crate::client::{Client, Kernel};

pub(super) async fn resolve(client: &Client, name: &str) -> anyhow::Result<String> {
    if KernelId::parse(name).is_some() {
        return Ok(name.to_owned());
    }
    let here = std::fs::canonicalize(name).ok();
    Ok(choose(
        name,
        here.as_ref().and_then(|file| file.to_str()),
        &client.cluster_kernels().await?,
    )?)
}

/// `here` is the whole path of the file that has this name in the current directory. The most exact way that fits any kernel counts.
fn choose(name: &str, here: Option<&str>, kernels: &[Kernel]) -> Result<String, Refusal> {
    let ends_with = |whole: &str, end: &str| whole == end || whole.ends_with(&format!("/{end}"));
    let closeness = |kernel: &Kernel| {
        let path = kernel.notebook.as_ref().map_or("", |notebook| &notebook.path);
        match () {
            () if name.is_empty() => 0,
            // Of `a.ipynb` and `work/a.ipynb`, the longer one is the file in the folder `work`.
            () if here.is_some_and(|here| ends_with(here, path)) => 4 + path.len(),
            () if path == name => 3,
            () if ends_with(path, name) || ends_with(path, &format!("{name}.ipynb")) => 2,
            () => kernel.id.starts_with(name).into(),
        }
    };
    let best = kernels.iter().map(closeness).max().unwrap_or_default().max(1);
    let fitting: Vec<_> = kernels.iter().filter(|kernel| closeness(kernel) == best).collect();
    let describe = |kernel: &&Kernel| match &kernel.notebook {
        Some(notebook) => format!("{} ({} of {})", kernel.id, printable(&notebook.path), kernel.owner),
        None => kernel.id.clone(),
    };
    let why = match fitting[..] {
        [] => format!("no kernel has the notebook `{name}`, and no kernel's id begins so"),
        [kernel] => return Ok(kernel.id.clone()),
        _ => format!(
            "`{name}` fits several kernels: {}",
            fitting.iter().map(describe).collect::<Vec<_>>().join(", ")
        ),
    };
    Err(ErrorCode::NoSingleKernel.refusal(why))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn one_fit_is_taken() {
        let kernels = [
            ("abc", "a.ipynb"),
            ("abd", "work/a.ipynb"),
            ("xyz", "work/b c.ipynb"),
            ("f00", "x/t.ipynb"),
            ("f01", "y/t.ipynb"),
        ];
        let kernel = |(id, path)| json!({"id": id, "state": "idle", "notebook": {"path": path, "name": ""}});
        let kernels: Vec<Kernel> = serde_json::from_value(kernels.map(kernel).into()).unwrap();
        let chosen = |name, here| choose(name, here, &kernels).unwrap_or_else(|error| error.message);
        for (name, id) in [
            ("x", "xyz"),
            ("a.ipynb", "abc"),
            ("work/a.ipynb", "abd"),
            ("b c.ipynb", "xyz"),
            ("b c", "xyz"),
        ] {
            assert_eq!(chosen(name, None), id, "{name}");
        }
        assert_eq!(chosen("a.ipynb", Some("/home/work/a.ipynb")), "abd");
        assert!(
            ["q", "", "c.ipynb"]
                .iter()
                .all(|name| chosen(name, None).starts_with("no kernel"))
        );
        assert!(
            ["ab", "t.ipynb"]
                .iter()
                .all(|name| chosen(name, None).contains("fits several"))
        );
    }
}
