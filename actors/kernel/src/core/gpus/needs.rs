//! Which GPUs a cell needs: what its request's metadata say, else its `%%gpu`, else the notebook's `%gpu`, else the notebook's metadata,
//! else its kernel.

use nbos_protocol::{GpuKind, GpuWish, JupyterMessage, RequestMeta};
use nbos_python::{GpuUse, Group};
use serde_json::Value;

use super::Scope;
use super::magics::{Magics, without_magics};
use super::preference::Preference;
use crate::state::Record;

/// Which GPUs a cell gets, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::core) struct Needs {
    wish: GpuWish,
    source: Source,
    /// What the Python process has said of the cell's code.
    used: Option<GpuUse>,
    /// The wish of the cell's `%gpu`.
    chooses: Option<GpuWish>,
    scope: Scope,
}

/// Where the number of a cell's GPUs comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Source {
    /// The cell's request says it, or `%gpu 0` has.
    Request,
    /// The kernel asks for so many, and the cell's code was not looked at, or not understood.
    Kernel,
    /// The kernel asks for so many, and the cell may use one: why.
    Used(String),
    /// The cell provably uses none.
    Unused,
}

impl Needs {
    /// So many as its request says.
    pub(in crate::core) fn asked(gpus: u32) -> Self {
        Self {
            wish: GpuWish::any(gpus),
            source: Source::Request,
            used: None,
            chooses: None,
            scope: Scope::AnyHost,
        }
    }

    pub(super) fn of_work(wish: GpuWish) -> Self {
        Self {
            wish,
            scope: Scope::ThisHost,
            ..Self::asked(0)
        }
    }

    /// Takes the GPUs that the session has in place of the cell's own. False if the cell itself asks for more, or for another kind.
    pub(super) fn settle_for(&mut self, held: &GpuWish) -> bool {
        let is_of_kind = self.wish.kind == held.kind || self.wish.kind == GpuKind::default();
        let insists = self.source == Source::Request || self.chooses.is_some();
        let settles = !insists || is_of_kind && self.wish.count <= held.count;
        if settles {
            self.wish.count = held.count;
        }
        settles
    }

    /// The GPUs for work in a process that has not started CUDA. `notebook` is the number in the metadata of its last cell.
    pub(in crate::core) fn usual(notebook: Option<u32>, kernel: u32, preference: Preference) -> GpuWish {
        let chosen = preference.chosen.or_else(|| notebook.map(GpuWish::any));
        chosen.or(preference.of_cuda).unwrap_or_else(|| GpuWish::any(kernel))
    }

    /// What a request needs in a kernel that asks for so many. An error says what is wrong with the request.
    pub(in crate::core) fn of(
        message: &JupyterMessage,
        meta: &RequestMeta,
        kernel: u32,
        preference: Preference,
    ) -> Result<Self, String> {
        let Magics { cell, notebook } = Magics::of(&code_of(message).unwrap_or_default())?;
        let chosen = notebook.clone().or(preference.chosen);
        let chosen = chosen.or_else(|| meta.notebook_gpus.map(GpuWish::any));
        let declines = chosen.as_ref().is_some_and(|wish| wish.count == 0);
        let usual = chosen.or(preference.of_cuda).unwrap_or_else(|| GpuWish::any(kernel));
        let unreadable = |gpus| format!("the cell's metadata asks for {gpus} GPUs, which is not a number of GPUs");
        let count = meta.gpus.clone().transpose().map_err(unreadable)?;
        let count = count.or_else(|| Some(cell.as_ref()?.count));
        let own_kind = cell.map(|wish| wish.kind).filter(|kind| *kind != GpuKind::default());
        Ok(Self {
            wish: GpuWish::new(count.unwrap_or(usual.count), own_kind.unwrap_or(usual.kind)),
            source: if count.is_some() || declines {
                Source::Request
            } else {
                Source::Kernel
            },
            chooses: notebook,
            ..Self::asked(0)
        })
    }

    /// What a request needs that another replica has handed over with so many GPUs.
    pub(in crate::core) fn lent(
        message: &JupyterMessage,
        meta: &RequestMeta,
        gpus: u32,
        preference: Preference,
    ) -> Self {
        let mut needs = Self::of(message, meta, gpus, preference).unwrap_or_else(|_| Self::asked(gpus));
        (needs.wish.count, needs.source) = (gpus, Source::Request);
        needs
    }

    /// Whether a request neither asks for GPUs itself nor chooses some for later cells.
    pub(in crate::core) fn are_none(message: &JupyterMessage, meta: &RequestMeta) -> bool {
        Self::of(message, meta, 0, Preference::default())
            .is_ok_and(|needs| needs.gpus() == 0 && needs.chooses.is_none())
    }

    pub(in crate::core) fn gpus(&self) -> u32 {
        self.wish.count
    }

    pub(in crate::core) fn wish(&self) -> &GpuWish {
        &self.wish
    }

    pub(super) fn scope(&self) -> Scope {
        self.scope
    }

    /// The cell touches what is pinned on this host, so GPUs of another host are of no use to it.
    pub(in crate::core) fn stay_here(&mut self) {
        self.scope = Scope::ThisHost;
    }

    pub(in crate::core) fn stays_here(&self) -> bool {
        self.scope == Scope::ThisHost
    }

    /// The kernel would give the cell GPUs, and the Python process may know that it uses none.
    pub(in crate::core) fn are_in_doubt(&self) -> bool {
        self.gpus() > 0 && self.source == Source::Kernel
    }

    /// The Python process has looked at the cell's code.
    pub(in crate::core) fn learn(&mut self, used: GpuUse) {
        self.used = Some(used.clone());
        if self.source != Source::Kernel {
            return;
        }
        if used.may {
            self.source = used.why.map_or(Source::Kernel, Source::Used);
        } else {
            self.wish.count = 0;
            self.source = Source::Unused;
        }
    }

    /// The cell would run without a lease, and nothing proves that it leaves GPUs alone.
    pub(in crate::core) fn may_trespass(&self) -> bool {
        self.gpus() == 0 && self.used.as_ref().is_none_or(|used| used.may)
    }

    /// The user has asked for no GPU.
    pub(in crate::core) fn are_declined(&self) -> bool {
        self.gpus() == 0 && self.source == Source::Request
    }

    /// The cell gets so many GPUs, because its process can reach them whether they are lent or not.
    pub(in crate::core) fn lease_anyway(&mut self, gpus: u32, because: &str) {
        let why = self.used.as_ref().and_then(|used| used.why.as_deref());
        let why = why.unwrap_or("the cell's code was not looked at");
        self.wish.count = gpus;
        self.source = Source::Used(format!("{because}: {why}"));
    }

    /// The group that the cell's change gets when the cell has changed the session's preference. `cuda`: CUDA has so many GPUs in the cell's
    /// process. `kernel`: the kernel asks for so many.
    pub(in crate::core) fn new_preference(&self, before: &Preference, cuda: Option<u32>, kernel: u32) -> Option<Group> {
        let ran = (kernel == 0 && cuda == Some(self.gpus())).then(|| self.wish.clone());
        let after = Preference {
            chosen: self.chooses.clone().or_else(|| before.chosen.clone()),
            of_cuda: ran.or_else(|| before.of_cuda.clone()),
        };
        (after != *before).then(|| after.group())
    }

    /// The reason for the number of GPUs, for people.
    pub(in crate::core) fn why(&self) -> &str {
        match &self.source {
            Source::Request => "the cell asks for them",
            Source::Kernel => "the kernel asks for them, and whether the cell uses one could not be told",
            Source::Used(why) => why,
            Source::Unused => "nothing that the cell can reach uses a GPU",
        }
    }
}

/// The code of an `execute_request`.
pub(in crate::core) fn code_of(message: &JupyterMessage) -> Option<String> {
    let content: Value = serde_json::from_slice(&message.content).ok()?;
    content.get("code")?.as_str().map(str::to_owned)
}

/// The request as Python is to see it, without the magics that the replica has read.
pub(in crate::core) fn for_python(message: &JupyterMessage) -> JupyterMessage {
    let mut message = message.clone();
    let Ok(mut content) = serde_json::from_slice::<Value>(&message.content) else {
        return message;
    };
    let Some(code) = content.get("code").and_then(Value::as_str) else {
        return message;
    };
    if let Some(code) = without_magics(code) {
        content["code"] = Value::from(code);
        message.content = content.to_string().into();
    }
    message
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn request(code: &str, metadata: &Value) -> JupyterMessage {
        let mut message = JupyterMessage::build(&json!({}), "{}".into(), &json!({"code": code, "silent": false}));
        message.metadata = metadata.to_string().into();
        message
    }

    /// The GPUs that a request asks for itself.
    fn gpus_of(request: &JupyterMessage) -> Result<Option<u32>, String> {
        let needs = Needs::of(request, &RequestMeta::of(request), 7, Preference::default())?;
        Ok((!needs.are_in_doubt()).then(|| needs.gpus()))
    }

    #[test]
    fn metadata_comes_before_the_magic_and_both_before_the_kernel() {
        let asked = |code: &str, metadata: Value| gpus_of(&request(code, &metadata));
        assert_eq!(asked("x = 1", json!({})), Ok(None));
        assert_eq!(asked("\n%%gpu 2\nx = 1", json!({})), Ok(Some(2)));
        assert_eq!(asked("%%gpu", json!({})), Ok(Some(1)));
        assert_eq!(asked("%%gpu 2", json!({"nbos": {"gpus": 0}})), Ok(Some(0)));
        assert_eq!(asked("%%gpuish\nx", json!({"nbos": {}})), Ok(None));
        assert_eq!(asked("x\n%%gpu 2", json!({"other": 1})), Ok(None), "not its first line");
    }

    #[test]
    fn what_is_no_number_is_an_error() {
        assert!(gpus_of(&request("%%gpu two\nx", &json!({}))).is_err());
        for gpus in [json!(-1), json!("2"), json!(1.5), json!(1_u64 << 40)] {
            assert!(gpus_of(&request("x", &json!({"nbos": {"gpus": gpus}}))).is_err());
        }
    }

    #[test]
    fn only_a_cell_without_a_lease_and_without_a_proof_may_trespass() {
        let may_trespass = |asked, may: Option<bool>| {
            let mut needs = Needs::asked(asked);
            may.into_iter().for_each(|may| needs.learn(GpuUse { may, why: None }));
            needs.may_trespass()
        };
        assert!(!may_trespass(0, Some(false)));
        assert!(may_trespass(0, Some(true)));
        assert!(may_trespass(0, None), "nothing is known of it");
        assert!(!may_trespass(1, Some(true)), "it has said how many");
    }

    /// Runs cells one after the other in a kernel with so many GPUs. Each that has some starts CUDA. Gives what they get.
    fn wishes(kernel: u32, cells: &[&str]) -> Vec<String> {
        let mut preference = Preference::default();
        let run = |code: &&str| {
            let needs = Needs::of(
                &request(code, &json!({})),
                &RequestMeta::default(),
                kernel,
                preference.clone(),
            )
            .unwrap();
            let cuda = Some(needs.gpus()).filter(|gpus| *gpus > 0);
            if let Some(group) = needs.new_preference(&preference, cuda, kernel) {
                preference = serde_json::from_slice(&group.inline).unwrap();
            }
            needs.wish.to_string()
        };
        cells.iter().map(run).collect()
    }

    #[test]
    fn later_cells_follow_the_line_magic_and_cuda() {
        let (one, two) = ("1 GPU of the model A100", "2 GPUs of the model A100");
        assert_eq!(
            wishes(
                1,
                &["x", "%%gpu 4\nx", "x", "%gpu 2 --model A100", "x", "%%gpu 1\nx", "x"]
            ),
            ["1 GPU", "4 GPUs", "1 GPU", two, two, one, two]
        );
        assert_eq!(
            wishes(0, &["x", "%%gpu 2\nx", "x", "%%gpu 0\nx", "x", "%gpu 0", "x"]),
            ["0 GPUs", "2 GPUs", "2 GPUs", "0 GPUs", "2 GPUs", "0 GPUs", "0 GPUs"]
        );
    }

    #[test]
    fn python_sees_the_magic_as_a_comment() {
        let seen = |code: &str| code_of(&for_python(&request(code, &json!({}))));
        assert_eq!(seen("\n%%gpu 2\nx = 1").as_deref(), Some("\n# %%gpu 2\nx = 1"));
        assert_eq!(seen("x = '%%gpu'").as_deref(), Some("x = '%%gpu'"));
        let before = request("x = 1", &json!({"a": 1}));
        assert_eq!(for_python(&before), before, "byte for byte");
    }
}
