//! An undo after a cell of the corpus: the session equals the earlier one by the audit's digests, or the reply names what differs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use nbos::client::{Execute, Silent};
use nbos_integration::Notebook;

/// Writes the digest of each variable, place and setting into the file `path`.
const DIGESTS: &str = "
import IPython, json, os
from nbos_kernel.audit.digest import Digest, Own
from nbos_kernel.objects.pins import BOOK, is_absent
shell = IPython.get_ipython()
state = shell.kernel._state
variables = {name: state.namespace[name] for name in state.bindings.ids if name in state.namespace}
go_on = ('@ipython.db', '@sources', '@python', '@gpu.askers', '@debugger')
settings = {key: value for key, value in state.ambient_seen.items() if key not in go_on}
pinned = {key: pin.id for key, pin in BOOK.owned_ids().items()}
digests = {}
for values in variables, {**variables, **state.places.now}, *({key: value} for key, value in settings.items()):
    walk = Digest(state.namespace, pinned, {**state.codec.by_name, **Own(shell).names})
    walk._namespace = state.namespace if values is variables else values
    digests = {**walk.variables(values, lambda: None), **digests}
# Each process sets these by itself, and a look at all modules may take them for patches.
own = ('@place:patch:nbos_kernel.', '@place:patch:tempfile:tempdir')
digests = {name: digest for name, digest in digests.items() if not name.startswith(own)}
file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
os.write(file, json.dumps(digests).encode())
os.close(file)
";

const MARK: &str = "earlier";

pub(super) struct State(BTreeMap<String, String>);

impl State {
    /// Also marks the state. `%undo` would pass over a cell that changes nothing.
    pub(super) async fn of(notebook: &mut Notebook, file: &Path) -> Result<Self, String> {
        let state = Self::read(notebook, file).await?;
        notebook.ok(&format!("%mark {MARK}")).await;
        Ok(state)
    }

    async fn read(notebook: &mut Notebook, file: &Path) -> Result<Self, String> {
        // The first request ends with a look at all places and settings, which the second reads.
        for code in [
            "exec('')".to_owned(),
            format!("exec({DIGESTS:?}, {{'path': {file:?}}})"),
        ] {
            let mut request = Execute::new(code);
            request.silent = Silent::Yes;
            if let Some(error) = notebook.run(&request).await.error() {
                return Err(format!("no digests: {}: {}", error.ename, error.evalue));
            }
        }
        let text = std::fs::read(file).expect("the digests are written");
        Ok(Self(serde_json::from_slice(&text).expect("JSON")))
    }

    /// A library stays imported, and so do the settings that have come with it.
    fn unlike<'a>(&'a self, wanted: &'a Self) -> BTreeSet<&'a String> {
        let new = self
            .0
            .keys()
            .filter(|name| !name.starts_with('@') || name.starts_with("@place:"));
        let names = new.chain(wanted.0.keys());
        names.filter(|name| self.0.get(*name) != wanted.0.get(*name)).collect()
    }
}

/// Goes to the state `before` the last cell and back. Gives what a reply has said to be lost; the case cannot go on without that.
pub(super) async fn and_redo(notebook: &mut Notebook, file: &Path, before: &State) -> Result<Option<String>, String> {
    let after = State::read(notebook, file).await?;
    for (magic, wanted) in [(format!("%checkout {MARK}"), before), ("%redo".to_owned(), &after)] {
        let outcome = notebook.run(&Execute::new(&magic)).await;
        match outcome.error() {
            Some(error) if error.evalue.starts_with("NB0452") => return Ok(Some(error.evalue)),
            Some(error) => return Err(format!("{magic}: {}", error.evalue)),
            None => {}
        }
        let report = &outcome.metadata["nbos"]["history"];
        let listed = |list: &str| {
            report[list]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|it| it.as_str())
        };
        let now = State::read(notebook, file).await?;
        let stderr = outcome.stderr();
        let mut unlike = now.unlike(wanted);
        unlike.retain(|name| listed("kept").chain(listed("lost")).all(|named| named != *name));
        // The state of a library is named as a whole.
        let is_of_library = |named: &str| named.ends_with(".*");
        unlike.retain(|name| !name.starts_with('@') || !listed("kept").chain(listed("lost")).any(is_of_library));
        if !unlike.is_empty() && !stderr.contains("NB0454") {
            return Err(format!(
                "after {magic} these differ, and the reply does not say so: {unlike:?}"
            ));
        }
        if listed("lost").next().is_some() || stderr.contains("NB0454") {
            return Ok(Some(format!("{}{stderr}", report["lost"])));
        }
    }
    Ok(None)
}
