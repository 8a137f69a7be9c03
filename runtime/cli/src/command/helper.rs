//! `nbos helper`.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::process::ExitCode;

use nbos_isolation::helper::{Options, enter, serve};
use nbos_node::internal::Config;
use nbos_protocol::Refusal;
use nbos_protocol::internal::ErrorCode;
use nix::unistd::{Group, User};

use super::start::log_to_stderr;

/// Run the root helper that `[kernel] isolation` needs
///
/// The helper starts each user's kernels under a separate account.
#[derive(Debug, clap::Args)]
pub(super) struct Helper {
    /// The account that runs the nodes of this machine: its name, or UID:GID
    #[arg(long = "for", value_name = "ACCOUNT", value_parser = account, required_unless_present = "enter")]
    node: Option<Account>,
    /// Socket for the nodes; it must match `[kernel] helper`
    #[arg(long, value_name = "PATH", default_value = nbos_python::Options::HELPER)]
    socket: PathBuf,
    /// Directory in which the helper records each user's uid
    #[arg(long, value_name = "DIR", default_value = "/var/lib/nbos-helper")]
    state_dir: PathBuf,
    /// Range of uids for users. Nothing else on this machine may use them
    #[arg(long, value_name = "FIRST-LAST", value_parser = uids, default_value = "1900000000-1999999999")]
    uids: RangeInclusive<u32>,
    /// A group for all users, such as the one that owns the GPU devices; may be repeated
    #[arg(long = "group", value_name = "GROUP", value_parser = group)]
    groups: Vec<u32>,
    /// Started by the helper: become a user's program
    #[arg(long, hide = true, exclusive = true)]
    enter: bool,
}

#[derive(Clone, Copy, Debug)]
struct Account {
    uid: u32,
    gid: u32,
}

impl Helper {
    pub(super) fn run(self) -> anyhow::Result<ExitCode> {
        let Some(node) = self.node.filter(|_| !self.enter) else {
            enter()?;
            return Ok(ExitCode::FAILURE);
        };
        log_to_stderr("info");
        serve(Options {
            socket: self.socket,
            state_dir: self.state_dir,
            node_uid: node.uid,
            node_gid: node.gid,
            uids: self.uids,
            groups: self.groups,
        })
        .map_err(|error| ErrorCode::HelperNotStarted.refusal(format!("{:#}", anyhow::Error::new(error))))?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Fails when the configuration needs a helper and none serves this account.
pub(super) async fn expect(config: &Config) -> Result<(), Refusal> {
    if !config.kernel.options.is_isolated() {
        return Ok(());
    }
    let socket = config.kernel.options.helper.clone();
    let greeted = nbos_isolation::Helper { socket }.greet().await;
    greeted
        .map_err(|why| ErrorCode::HelperUnreachable.refusal(format!("[kernel] isolation needs `nbos helper`: {why}")))
}

fn account(text: &str) -> Result<Account, &'static str> {
    let named = || {
        User::from_name(text)
            .ok()?
            .map(|user| (user.uid.as_raw(), user.gid.as_raw()))
    };
    let (uid, gid) = numbers(text, ':')
        .or_else(named)
        .ok_or("this machine has no such account")?;
    Ok(Account { uid, gid })
}

fn group(text: &str) -> Result<u32, &'static str> {
    let named = || Group::from_name(text).ok()?.map(|group| group.gid.as_raw());
    text.parse().ok().or_else(named).ok_or("this machine has no such group")
}

fn uids(text: &str) -> Result<RangeInclusive<u32>, &'static str> {
    let (first, last) = numbers(text, '-').ok_or("write two numbers, for example 60000-64999")?;
    Ok(first..=last)
}

fn numbers(text: &str, between: char) -> Option<(u32, u32)> {
    let (first, second) = text.split_once(between)?;
    Some((first.parse().ok()?, second.parse().ok()?))
}
