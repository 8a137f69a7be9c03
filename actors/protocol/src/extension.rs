//! Front-end extensions that projects have installed. Their files are on the hosts, and a gateway may be another machine.

use std::path::PathBuf;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::KernelId;

/// The mesh path at which a host answers an [`ExtensionRequest`].
pub const EXTENSIONS_PATH: &str = "extensions";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ExtensionRequest {
    /// The answer is a list of [`ProjectExtension`].
    List {
        kernels: Vec<KernelId>,
        /// Environments that an earlier answer has named.
        environments: Vec<PathBuf>,
        /// Kernels that work below this directory are left out.
        not_below: Option<PathBuf>,
    },
    /// The answer is an [`ExtensionPiece`], or none if there is no such file.
    Read {
        environment: PathBuf,
        /// The path begins with the extension's name.
        path: String,
        at: u64,
    },
}

/// One extension in the environment of a project. A user has written all of its texts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ProjectExtension {
    /// The kernel of the request that has this environment.
    pub kernel: Option<KernelId>,
    pub environment: PathBuf,
    /// The name of its directory: `NAME` or `@SCOPE/NAME`.
    pub name: String,
    /// The text of its `package.json`.
    pub package: String,
    /// The time of that file, in Unix seconds.
    pub changed: i64,
    /// The names of its plugins that have settings, each with the text of its schema.
    pub schemas: Vec<(String, String)>,
}

/// A part of an extension's file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ExtensionPiece {
    pub bytes: Bytes,
    /// The size of the whole file.
    pub size: u64,
    /// A text that changes with the file.
    pub stamp: String,
}
