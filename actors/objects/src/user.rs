//! Users share the stored copy of equal chunks, and must not learn that they do.
//!
//! A host says that it has a chunk only to a user who has brought the chunk there. Another user's bytes are sent, verified and written as
//! those of a new chunk are, and then take the place of the stored copy. So time, progress and traffic are the same in both cases.

use serde::{Deserialize, Serialize};

/// Stands for a named user. Chunks without one belong to the admin, who may know what the hosts have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct User([u8; 16]);

impl User {
    pub(crate) const FIRST: Self = Self([0; 16]);
    pub(crate) const LAST: Self = Self([u8::MAX; 16]);

    pub(crate) fn named(name: &str) -> Self {
        let mut tag = [0; 16];
        blake3::Hasher::new()
            .update(name.as_bytes())
            .finalize_xof()
            .fill(&mut tag);
        Self(tag)
    }
}
