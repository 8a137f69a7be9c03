//! `nbos history`, `vars`, `undo`, `checkout`, `mark` and `forget`: the earlier states of one kernel.

use std::process::ExitCode;

use nbos_protocol::table::printable;
use serde_json::json;

use super::kernel_id;
use super::target::Target;
use crate::client::{self, Client, Report, Variable, VariablesQuery};
use crate::show::Output;

/// List the earlier states that a kernel keeps
#[derive(Debug, clap::Args)]
pub(super) struct History {
    #[command(flatten)]
    session: Session,
}

/// List a kernel's variables, or what has changed
///
/// This works while a cell runs, and wakes no sleeping session.
#[derive(Debug, clap::Args)]
pub(super) struct Vars {
    /// List the variables at this point: a mark, an id such as v12, or a number for the state before that cell
    #[arg(long, value_name = "POINT")]
    at: Option<String>,
    /// List only what differs from this point
    #[arg(long, value_name = "POINT")]
    since: Option<String>,
    /// List only what the cell with this number has changed
    #[arg(long, value_name = "N", conflicts_with_all = ["at", "since"])]
    cell: Option<u64>,
    #[command(flatten)]
    session: Session,
}

/// Take back what a kernel's last cell did to its variables
#[derive(Debug, clap::Args)]
pub(super) struct Undo {
    #[command(flatten)]
    session: Session,
    /// The number of cells
    #[arg(default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    cells: u32,
    /// Return to the state that the last undo has left
    #[arg(long, conflicts_with = "cells")]
    redo: bool,
    /// Go on although that ends pinned variables or background work
    #[arg(long)]
    force: bool,
}

/// Take a kernel's variables to a point of its history
#[derive(Debug, clap::Args)]
pub(super) struct Checkout {
    #[command(flatten)]
    session: Session,
    /// A mark, an id such as v12, or a number for the state before that cell
    point: String,
    /// Go on although that ends pinned variables or background work
    #[arg(long)]
    force: bool,
}

/// Keep a kernel's state under a name
#[derive(Debug, clap::Args)]
pub(super) struct Mark {
    #[command(flatten)]
    session: Session,
    /// The name of the mark
    name: String,
    /// Keep this point in place of the present state
    #[arg(long, value_name = "POINT")]
    at: Option<String>,
}

/// Remove earlier states of a kernel for good
#[derive(Debug, clap::Args)]
pub(super) struct Forget {
    #[command(flatten)]
    session: Session,
    /// A mark or a point. Default: all points without a mark
    name: Option<String>,
    /// Remove the marked points too
    #[arg(long, conflicts_with = "name")]
    all: bool,
}

#[derive(Debug, clap::Args)]
struct Session {
    /// The kernel: its notebook's name, its id, or the beginning of the id
    id: String,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: Output,
}

impl History {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let (client, id) = self.session.find().await?;
        let history = client.history(&id).await?;
        self.session.output.print(json!(history), client::History::table)
    }
}

impl Vars {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let (client, id) = self.session.find().await?;
        let mut query = VariablesQuery::default();
        (query.at, query.since, query.cell) = (self.at, self.since, self.cell);
        let variables = json!(client.variables(&id, &query).await?);
        super::gaps::tell(&client, &id, query.at.as_deref()).await;
        self.session
            .output
            .print::<Vec<Variable>>(variables, |all| Variable::table(all))
    }
}

impl Undo {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let checkout = match self.redo {
            true => client::Checkout::redo(),
            false => client::Checkout::undo(self.cells),
        };
        self.session
            .go(if self.force { checkout.forced() } else { checkout })
            .await
    }
}

impl Checkout {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let checkout = client::Checkout::point(&self.point);
        self.session
            .go(if self.force { checkout.forced() } else { checkout })
            .await
    }
}

impl Mark {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let (client, id) = self.session.find().await?;
        self.session
            .show(&client.mark(&id, &self.name, self.at.as_deref()).await?)
    }
}

impl Forget {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let (client, id) = self.session.find().await?;
        self.session.show(&match self.all {
            true => client.forget_all(&id).await?,
            false => client.forget(&id, self.name.as_deref()).await?,
        })
    }
}

impl Session {
    async fn find(&self) -> anyhow::Result<(Client, String)> {
        let client = self.target.client()?;
        let id = kernel_id::resolve(&client, &self.id).await?;
        Ok((client, id))
    }

    async fn go(&self, checkout: client::Checkout) -> anyhow::Result<ExitCode> {
        let (client, id) = self.find().await?;
        self.show(&client.checkout(&id, &checkout).await?)
    }

    fn show(&self, report: &Report) -> anyhow::Result<ExitCode> {
        let lines = |report: &Report| report.text.lines().map(|line| printable(line) + "\n").collect();
        self.output.print(json!(report), lines)
    }
}
