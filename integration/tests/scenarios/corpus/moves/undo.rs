//! An undo after a cell of the corpus: the session equals the earlier one by the audit's digests, or the reply names what differs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use nbos::client::{Execute, Silent};
use nbos_integration::Notebook;

/// Writes the digest of each variable, place and setting into the file `path`.
const DIGESTS: &str = "
import IPython, gc, json, os, re
from ipykernel.iostream import OutStream
from nbos_kernel.audit.digest import Digest, Own
from nbos_kernel.objects.pins import BOOK, is_absent
gc.collect(0)
shell = IPython.get_ipython()
state = shell.kernel._state
variables = {name: state.namespace[name] for name in state.bindings.ids if name in state.namespace}
go_on = ('@ipython.db', '@sources', '@python', '@gpu.askers', '@debugger')
settings = {key: value for key, value in state.ambient_seen.items() if key not in go_on}
pinned = {key: pin.id for key, pin in BOOK.owned_ids().items()}
class Session(Digest):
    def _look(self, obj, kind):
        if isinstance(obj, OutStream):
            return 'the stream of this process', []
        # Files do not go back. So an array that maps one shows its present bytes, and one that is written to goes on at its end.
        if kind.__name__ == 'memmap' and obj.mode in ('r', 'r+', 'w+'):
            return f'{obj.filename} {obj.offset} {obj.shape} {obj.dtype}', []
        token, below = super()._look(obj, kind)
        return re.sub(r'^(file .* [wa]b? False) [0-9]+$', r'\\1', token), below
digests = {}
for values in variables, {**variables, **state.places.now}, *({key: value} for key, value in settings.items()):
    walk = Session(state.namespace, pinned, {**state.codec.by_name, **Own(shell).names})
    walk._namespace = state.namespace if values is variables else values
    digests = {**walk.variables(values, lambda: None), **digests}
# Each process sets this by itself, and a look at all modules may take it for a patch.
digests.pop('@place:patch:tempfile:tempdir', None)
file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
os.write(file, json.dumps(digests).encode())
os.close(file)
# The class makes a cycle with these names, which would keep the notebook's objects alive.
globals().clear()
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

    /// A process that goes on keeps its libraries, and so the settings that have come with them.
    fn unlike<'a>(&'a self, wanted: &'a Self) -> BTreeSet<&'a String> {
        let is_compared = |name: &&String| !name.starts_with('@') || name.starts_with("@place:");
        let names = self.0.keys().filter(is_compared).chain(wanted.0.keys());
        names.filter(|name| self.0.get(*name) != wanted.0.get(*name)).collect()
    }
}

/// Goes to the state `before` the last cell and back. Gives what a reply has said to be lost; the case cannot go on without that.
pub(super) async fn and_redo(notebook: &mut Notebook, file: &Path, before: &State) -> Result<Option<String>, String> {
    let after = State::read(notebook, file).await?;
    let mut is_at_work = false;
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
        // An output such as `_7` is lost with the variable that it shares objects with.
        let is_output = |name: &str| name.strip_prefix('_').is_some_and(|it| it.parse::<u32>().is_ok());
        unlike.retain(|name| !is_output(name) || listed("lost").next().is_none());
        // The state of a library is named as a whole.
        let is_of_library = |named: &str| named.ends_with(".*");
        unlike.retain(|name| !name.starts_with('@') || !listed("kept").chain(listed("lost")).any(is_of_library));
        // A thread or task that a reply names may have changed any variable since the digests were made.
        is_at_work |= listed("work").next().is_some();
        unlike.retain(|name| name.starts_with('@') || !is_at_work);
        if !unlike.is_empty() {
            // A callback or a hook of the notebook changes some variables whenever they are read. No two readings of those are equal.
            let again = State::read(notebook, file).await?;
            unlike.retain(|name| again.0.get(*name) == now.0.get(*name));
        }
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
