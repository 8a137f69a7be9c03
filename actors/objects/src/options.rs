//! The `[objects]` table of `cluster.toml`.

use serde::{Deserialize, Serialize};

/// How a node keeps and moves chunks. Every field has a default; unknown keys are errors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The TCP port for large data, at the IP address of the mesh. With 0, the system chooses a port. Set one if there
    /// is a firewall between the nodes.
    pub port: u16,
    /// When a cell's changes must be on disk.
    pub sync: Durability,
    /// An S3-compatible store for extra copies of session data, which are read if every host has lost its own. It needs
    /// a program built with `--features s3`. Credentials come from `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`.
    pub s3: Option<S3>,
}

/// An S3-compatible store. Credentials come from the environment (`AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY`, `AWS_SESSION_TOKEN`) or
/// from the machine's role, never from `cluster.toml`, which all machines share.
///
/// nbos deletes no cold copy: give the bucket a lifecycle rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct S3 {
    /// The bucket, which must exist.
    pub bucket: String,
    /// The beginning of the names of all copies. Default: `"nbos"`.
    #[serde(default = "default_prefix")]
    pub prefix: String,
    /// The bucket's region. Most stores other than Amazon's ignore it. Default: `"us-east-1"`.
    #[serde(default = "default_region")]
    pub region: String,
    /// The `http://` or `https://` address of the store. Default: Amazon's for the region.
    #[serde(default)]
    pub endpoint: Option<String>,
}

fn default_prefix() -> String {
    "nbos".to_owned()
}

fn default_region() -> String {
    "us-east-1".to_owned()
}

/// When chunks have to be on the disk before a cell's reply.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    /// A change of more than 1 MiB is acknowledged once a majority of hosts has written it to files, and is flushed to
    /// disk in the background. It survives any crash of processes and the loss of any one host. Smaller changes are
    /// flushed first.
    #[default]
    Background,
    /// Every change is flushed to the disks of a majority before it is acknowledged. For a gigabyte, an ordinary disk
    /// takes seconds.
    Always,
}
