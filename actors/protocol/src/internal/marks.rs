//! Facts that travel in the text fields of released types.

/// The metadata of the notice that stands in the place of outputs which are not kept.
pub const OUTPUT_GAP: &str = r#"{"nbos":{"gap":true}}"#;

/// The metadata of a notice to one client that it may lack outputs.
pub const OUTPUT_MISSED: &str = r#"{"nbos":{"missed":true}}"#;

/// The field of `metadata.nbos` in a request that runs a script, whose user cannot follow advice about cells.
pub const SCRIPT_FIELD: &str = "script";

pub fn is_script(meta: &crate::RequestMeta) -> bool {
    meta.field(SCRIPT_FIELD).is_some_and(|it| *it == true)
}

/// The `kind` of the item in a kernel's `work` that names the work which holds or awaits GPUs.
pub const LEASE_ITEM: &str = "lease";

/// The `kind` of the item in a kernel's `work` that says that the running cell waits for input.
pub const PROMPT_ITEM: &str = "prompt";
