//! The command line, one command a file.

mod backup;
mod check;
mod completions;
mod departure;
mod doctor;
mod drain;
mod environment;
mod exec;
mod explain;
mod export;
mod files;
mod fork;
mod gaps;
mod guard;
mod handover;
mod help;
mod helper;
mod history;
mod hosts;
mod import;
mod interrupt;
mod join;
mod join_token;
mod kernel;
mod kernel_id;
mod kernels;
mod kernelspec;
mod layout;
mod limits;
mod load;
pub(crate) mod logs;
mod member;
mod migrate;
mod next_secret;
mod node;
mod open;
mod prepare;
mod recover;
mod restart;
mod restore;
mod run;
mod settings;
mod share;
mod sim;
mod start;
mod status;
mod stop;
mod target;
mod token;
mod top;
mod trace;
mod tree;
mod up;
mod upgrade;
mod usage;
mod user;

use std::process::ExitCode;

use clap::error::ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use nbos_protocol::Refusal;
use nbos_protocol::internal::{Coded, CodedError, ErrorCode};

/// The exit code for a command line that is not valid, as clap has it.
const USAGE: u8 = 2;

/// Notebook kernels that survive their hosts.
#[derive(Debug, Parser)]
#[command(name = "nbos", version, about)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Up(up::Up),
    Node(Box<node::Node>),
    Helper(helper::Helper),
    Run(Box<run::Run>),
    Exec(Box<exec::Exec>),
    Open(open::Open),
    Stop(stop::Stop),
    Status(status::Status),
    Top(top::Top),
    Logs(logs::Logs),
    Interrupt(interrupt::Interrupt),
    Shutdown(interrupt::Shutdown),
    Prepare(prepare::Prepare),
    Completions(completions::Completions),
    Tree(tree::Tree),
    Hosts(hosts::Hosts),
    Kernels(kernels::Kernels),
    Kernel(kernel::Kernel),
    History(history::History),
    Vars(history::Vars),
    Undo(history::Undo),
    Checkout(history::Checkout),
    Mark(history::Mark),
    Forget(history::Forget),
    Fork(fork::Fork),
    Export(export::Export),
    Import(import::Import),
    Handover(handover::Handover),
    Migrate(migrate::Migrate),
    Drain(drain::Drain),
    Member(member::Member),
    JoinToken(join_token::JoinToken),
    Upgrade(upgrade::Upgrade),
    Settings(settings::Settings),
    Check(check::Check),
    Doctor(doctor::Doctor),
    NextSecret(next_secret::NextSecret),
    Environment(environment::Environment),
    Restart(restart::Restart),
    Backup(backup::Backup),
    Restore(restore::Restore),
    Recover(recover::Recover),
    Files(files::Files),
    Kernelspec(kernelspec::Kernelspec),
    Token(token::Token),
    User(user::User),
    Share(share::Share),
    Usage(usage::Usage),
    Limits(limits::Limits),
    Load(load::Load),
    Trace(trace::Trace),
    Sim(sim::Sim),
    Explain(explain::Explain),
    #[command(hide = true)]
    Guard(guard::Guard),
}

/// The whole program: reads the process's arguments, carries out the command, and shows an error with its code.
pub fn main() -> ExitCode {
    let matches = help::grouped(Cli::command()).try_get_matches();
    let cli = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        // Help and the version come as errors too.
        Err(error) if !error.use_stderr() || error.kind() == DisplayHelpOnMissingArgumentOrSubcommand => error.exit(),
        Err(error) => {
            let why = error.to_string();
            eprint!(
                "error {}: {}",
                ErrorCode::BadCommandLine,
                why.trim_start_matches("error: ")
            );
            return ExitCode::from(USAGE);
        }
    };
    cli.run().unwrap_or_else(|error| {
        let told = describe(&error);
        eprintln!("{told}");
        let is_about_a_code = coded(error.as_ref()).is_some_and(|it| it.has_code(ErrorCode::CodeUnknown));
        if let Some(code) = crate::explain::code_in(&told).filter(|_| !is_about_a_code) {
            eprintln!("For more, run `nbos explain {code}`.");
        }
        ExitCode::FAILURE
    })
}

impl Cli {
    /// Carries out the command.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let command = match self.command {
            // A guard has to work while everything else on the machine does not: one thread and nothing else.
            Command::Guard(guard) => return guard.run(),
            // The helper changes namespaces and waits for signals, both of which need a process without other threads.
            Command::Helper(helper) => return helper.run(),
            // A simulation computes, and waits for no other process.
            Command::Sim(sim) => return sim.run(),
            command => command,
        };
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .build()
            .map_err(|error| ErrorCode::CommandFailed.refusal(format!("cannot start threads: {error}")))?;
        let outcome = runtime.block_on(command.run());
        // A blocked thread (standard input, a name look-up) must not hold up the end.
        runtime.shutdown_background();
        outcome
    }
}

impl Command {
    async fn run(self) -> anyhow::Result<ExitCode> {
        // Boxed: the commands' futures differ much in size.
        match self {
            Self::Up(up) => Box::pin(up.run()).await,
            Self::Node(node) => Box::pin(node.run()).await,
            Self::Run(run) => Box::pin(run.run()).await,
            Self::Exec(exec) => Box::pin(exec.run()).await,
            Self::Open(open) => open.run(),
            Self::Stop(stop) => Box::pin(stop.run()).await,
            Self::Status(status) => Box::pin(status.run()).await,
            Self::Top(top) => Box::pin(top.run()).await,
            Self::Logs(logs) => Box::pin(logs.run()).await,
            Self::Interrupt(interrupt) => Box::pin(interrupt.run()).await,
            Self::Shutdown(shutdown) => Box::pin(shutdown.run()).await,
            Self::Prepare(prepare) => prepare.run(),
            Self::Completions(completions) => completions.run(),
            Self::Tree(tree) => Box::pin(tree.run()).await,
            Self::Hosts(hosts) => Box::pin(hosts.run()).await,
            Self::Kernels(kernels) => Box::pin(kernels.run()).await,
            Self::Kernel(kernel) => Box::pin(kernel.run()).await,
            Self::History(history) => Box::pin(history.run()).await,
            Self::Vars(vars) => Box::pin(vars.run()).await,
            Self::Undo(undo) => Box::pin(undo.run()).await,
            Self::Checkout(checkout) => Box::pin(checkout.run()).await,
            Self::Mark(mark) => Box::pin(mark.run()).await,
            Self::Forget(forget) => Box::pin(forget.run()).await,
            Self::Fork(fork) => Box::pin(fork.run()).await,
            Self::Export(export) => Box::pin(export.run()).await,
            Self::Import(import) => Box::pin(import.run()).await,
            Self::Handover(handover) => Box::pin(handover.run()).await,
            Self::Migrate(migrate) => Box::pin(migrate.run()).await,
            Self::Member(member) => Box::pin(member.run()).await,
            Self::JoinToken(token) => Box::pin(token.run()).await,
            Self::Drain(drain) => Box::pin(drain.run()).await,
            Self::Upgrade(upgrade) => Box::pin(upgrade.run()).await,
            Self::Settings(settings) => Box::pin(settings.run()).await,
            Self::Check(check) => check.run(),
            Self::Doctor(doctor) => Box::pin(doctor.run()).await,
            Self::NextSecret(secret) => secret.run(),
            Self::Environment(environment) => Box::pin(environment.run()).await,
            Self::Restart(restart) => Box::pin(restart.run()).await,
            Self::Backup(backup) => Box::pin(backup.run()).await,
            Self::Recover(recover) => Box::pin(recover.run()).await,
            Self::Restore(restore) => Box::pin(restore.run()).await,
            Self::Files(files) => Box::pin(files.run()).await,
            Self::Kernelspec(kernelspec) => Box::pin(kernelspec.run()).await,
            Self::User(user) => Box::pin(user.run()).await,
            Self::Token(token) => Box::pin(token.run()).await,
            Self::Share(share) => Box::pin(share.run()).await,
            Self::Usage(usage) => Box::pin(usage.run()).await,
            Self::Limits(limits) => Box::pin(limits.run()).await,
            Self::Load(load) => Box::pin(load.run()).await,
            Self::Trace(trace) => trace.run(),
            Self::Sim(sim) => sim.run(),
            Self::Explain(explain) => explain.run(),
            Self::Helper(helper) => helper.run(),
            Self::Guard(guard) => guard.run(),
        }
    }
}

/// An error as it is shown: its code, what happened, and why as far as it is known.
pub fn describe(error: &anyhow::Error) -> String {
    let mut told = String::new();
    for cause in error.chain() {
        // A refusal would say its code a second time.
        let refusal = coded(cause).filter(|_| cause.is::<Refusal>() || cause.is::<CodedError>());
        let cause = refusal.map_or_else(|| cause.to_string(), |it| it.refusal().message);
        // Some libraries repeat their cause in their own words.
        if told.is_empty() {
            told = cause;
        } else if !told.ends_with(&cause) {
            told = format!("{told}: {cause}");
        }
    }
    match error.chain().find_map(coded).map(|it| it.code.general()) {
        Some(_) if CodedError::from_special(&told).is_some() => format!("error {told}"),
        Some(code) => format!("error {code}: {told}"),
        None if error.chain().any(|cause| cause.is::<std::io::Error>()) => {
            format!("error {}: {told}", ErrorCode::LocalFileFailed)
        }
        None => format!("error {}: {told}", ErrorCode::CommandFailed),
    }
}

/// A cause that has a code. Rust cannot downcast to a trait, so the types are listed.
fn coded(cause: &(dyn std::error::Error + 'static)) -> Option<CodedError> {
    macro_rules! try_types {
        ($($error:ty),+) => {$(
            if let Some(error) = cause.downcast_ref::<$error>() {
                return Some(error.coded());
            }
        )+};
    }
    try_types! {
        crate::client::Error, crate::config::Error, crate::load::Error, crate::notebook::Error, crate::python::Error,
        crate::relay::spec::Error, crate::sim::Error, crate::state_dir::Error, crate::up::Error, nbos_consensus::Error,
        nbos_gateway::Error, nbos_gpu::Error, nbos_mesh::StartError, nbos_objects::Error, nbos_supervision::Error,
        CodedError, Refusal
    }
    Some(ErrorCode::TraceUnreadable.error(cause.downcast_ref::<nbos_trace::Error>()?))
}

#[cfg(test)]
#[path = "command_tests.rs"]
mod tests;
