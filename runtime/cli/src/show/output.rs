//! An answer as people read it, or as programs do.

use std::io::Write;
use std::process::ExitCode;

use anyhow::Context;
use nbos_protocol::Refusal;
use nbos_protocol::internal::ErrorCode;
use serde::de::DeserializeOwned;
use serde_json::Value;

#[derive(Debug, clap::Args)]
pub(crate) struct Output {
    /// Print all details as JSON
    #[arg(long)]
    json: bool,
}

impl Output {
    /// Prints an answer to standard output.
    pub(crate) fn print<T: DeserializeOwned>(
        &self,
        answer: Value,
        render: impl Fn(&T) -> String,
    ) -> anyhow::Result<ExitCode> {
        let text = match self.json {
            true => format!("{answer:#}\n"),
            false => render(&understood(answer)?),
        };
        print(&text)
    }
}

/// Prints a command's result to standard output.
pub(crate) fn print(text: &str) -> anyhow::Result<ExitCode> {
    // A pager that was closed is no failure of ours, but the exit code must not say that everything was shown.
    std::io::stdout()
        .write_all(text.as_bytes())
        .context("cannot write the answer")?;
    Ok(ExitCode::SUCCESS)
}

/// A gateway's answer as the type that this version expects.
pub(crate) fn understood<T: DeserializeOwned>(answer: Value) -> Result<T, Refusal> {
    serde_json::from_value(answer).map_err(|error| {
        let why = format!("the gateway's answer is not in the expected form: {error}");
        ErrorCode::AnswerNotUnderstood.refusal(why)
    })
}
