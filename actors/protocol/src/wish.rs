//! The GPUs that a cell asks for, where the GPUs of a cluster differ.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What each GPU of a cell must be. The default is content with any GPU.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GpuKind {
    /// Least bytes of memory.
    pub memory: u64,
    /// Words of the product's name, such as `A100` or `RTX 4090`.
    pub model: Option<String>,
}

/// So many GPUs of one kind, on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GpuWish {
    pub count: u32,
    pub kind: GpuKind,
}

impl GpuKind {
    pub fn new(memory: u64, model: Option<String>) -> Self {
        Self { memory, model }
    }

    /// Whether a GPU with this product name and so many bytes is of the kind. Whole words are compared, so that `A10` does not choose
    /// an A100.
    pub fn admits(&self, name: &str, memory: u64) -> bool {
        let has = |wanted: &str| words(name).any(|word| word.eq_ignore_ascii_case(wanted));
        memory >= self.memory && self.model.as_deref().is_none_or(|model| words(model).all(has))
    }
}

impl GpuWish {
    pub fn new(count: u32, kind: GpuKind) -> Self {
        Self { count, kind }
    }

    /// So many GPUs of any kind.
    pub fn any(count: u32) -> Self {
        Self::new(count, GpuKind::default())
    }
}

/// `2 GPUs of the model A100 with 40 GB of memory`
impl fmt::Display for GpuWish {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.count, if self.count == 1 { "GPU" } else { "GPUs" })?;
        if let Some(model) = &self.kind.model {
            write!(f, " of the model {model}")?;
        }
        if self.kind.memory > 0 {
            write!(f, " with {} GB of memory", self.kind.memory.div_ceil(1_000_000_000))?;
        }
        Ok(())
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric())
        .filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_model_is_chosen_by_whole_words_of_its_name() {
        for (model, name, is_it) in [
            ("A100", "NVIDIA A100-SXM4-80GB", true),
            ("a100-80gb", "NVIDIA A100-SXM4-80GB", true),
            ("RTX 4090", "NVIDIA GeForce RTX 4090", true),
            ("T4", "Tesla T4", true),
            ("A10", "NVIDIA A100-SXM4-80GB", false),
            ("L4", "NVIDIA L40S", false),
            ("A100 40GB", "NVIDIA A100-SXM4-80GB", false),
        ] {
            assert_eq!(
                GpuKind::new(0, Some(model.to_owned())).admits(name, 1),
                is_it,
                "{model}"
            );
        }
        assert_eq!(
            [9, 10].map(|memory| GpuKind::new(10, None).admits("any", memory)),
            [false, true]
        );
    }
}
