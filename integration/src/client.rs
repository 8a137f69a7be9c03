//! A user at a front end.

use nbos::client::{
    CellError, Client, Execute, ExecuteOutcome, Framing, Kernel as Record, KernelConnection, KernelSession,
};
use serde_json::{Value, json};

use crate::front_end::{self, FrontEnd};
use crate::process::is_alive;
use crate::wait::{LONG, SHORT, eventually, within};

/// A kernel of a cluster.
#[derive(Clone, Debug)]
pub struct Kernel {
    pub id: String,
    client: Client,
    /// Whether a process that a replica names runs.
    pub(crate) is_alive: fn(u32) -> bool,
}

/// One connection to a kernel.
#[derive(Debug)]
pub struct Cells {
    pub connection: KernelConnection,
}

/// A notebook that connects again when its connection is lost.
#[derive(Debug)]
pub struct Notebook {
    user: User,
}

/// Who runs a notebook's cells.
#[derive(Debug)]
enum User {
    /// JupyterLab: sends each cell once.
    FrontEnd(FrontEnd),
    /// nbos's own client: sends a cell again, under its message id, through whichever gateway answers.
    Program(KernelSession),
}

impl Kernel {
    /// A connection without a session id. When it closes the gateway keeps nothing for its return, as two minutes after a page was closed.
    pub async fn visit(&self) -> Cells {
        let connection = self
            .client
            .connect_as(&self.id, Framing::V1, "")
            .await
            .expect("a connection");
        Cells { connection }
    }

    pub fn new(client: Client, id: String) -> Self {
        Self { id, client, is_alive }
    }

    /// Connects through the first gateway that answers.
    pub async fn open(&self, framing: Framing) -> Cells {
        self.open_at(&self.client, framing).await
    }

    /// Connects through a gateway of the caller's choice.
    pub async fn open_at(&self, client: &Client, framing: Framing) -> Cells {
        let connection = within("the kernel's WebSocket opens", SHORT, client.connect(&self.id, framing)).await;
        Cells {
            connection: connection.unwrap_or_else(|error| panic!("no connection to kernel {}: {error}", self.id)),
        }
    }

    /// A notebook in JupyterLab.
    pub fn notebook(&self, client: Client) -> Notebook {
        Notebook {
            user: User::FrontEnd(FrontEnd::new(client, &self.id)),
        }
    }

    /// A notebook run by a program on nbos's own client, which sends unanswered cells again: for scenarios that lose the gateway itself.
    pub fn program(&self, client: Client) -> Notebook {
        Notebook {
            user: User::Program(KernelSession::new(client, &self.id, Framing::V1)),
        }
    }

    /// The admin API's record.
    pub async fn record(&self) -> Record {
        eventually("the kernel has a record", SHORT, async || {
            self.client.cluster_kernel(&self.id).await.ok()
        })
        .await
    }

    /// Host that ran the last cell.
    pub async fn executor(&self) -> String {
        eventually("the kernel has an executor", SHORT, async || {
            self.record().await.executor
        })
        .await
    }

    /// Returns when every replica holds every cell, in a Python process once there has been one; gives the record.
    pub async fn settled(&self) -> Record {
        let mut last = None;
        let settled = async || {
            let record = self.client.cluster_kernel(&self.id).await.ok()?;
            let ready = record.replicas.iter().all(|replica| {
                let loaded = record.cells == 0 || replica.pid.is_some_and(self.is_alive);
                replica.role != "joining" && json!(replica.applied) == json!(record.cells) && loaded
            });
            last = Some(record.clone());
            (ready && !record.replicas.is_empty()).then_some(record)
        };
        match tokio::time::timeout(LONG, eventually("every replica has all cells", LONG * 2, settled)).await {
            Ok(record) => record,
            Err(_) => panic!("not every replica has all cells within {LONG:?}: {last:#?}"),
        }
    }

    pub async fn handover(&self, to: Option<&str>) -> String {
        let done = within("the kernel is handed over", LONG, self.client.handover(&self.id, to)).await;
        done.unwrap_or_else(|error| panic!("no handover to {to:?}: {error}"));
        self.executor().await
    }

    /// SIGINT to what runs in it.
    pub async fn interrupt(&self) {
        self.client
            .interrupt(&self.id)
            .await
            .unwrap_or_else(|error| panic!("kernel {} takes no interrupt: {error}", self.id));
    }

    pub async fn delete(&self) {
        self.client
            .delete_kernel(&self.id)
            .await
            .unwrap_or_else(|error| panic!("kernel {} stays: {error}", self.id));
    }
}

impl Cells {
    pub async fn run(&mut self, execute: &Execute) -> ExecuteOutcome {
        let ended = within(&execute.code, LONG, front_end::run(&mut self.connection, execute)).await;
        ended.unwrap_or_else(|error| panic!("no answer to `{}`: {error}", execute.code))
    }

    /// Sends cells at once, as Run All does.
    pub async fn send_together(&mut self, codes: &[&str]) {
        for code in codes {
            self.send_with(code, json!({})).await;
        }
    }

    /// Sends a cell with other options, such as `stop_on_error`.
    pub async fn send_with(&mut self, code: &str, options: Value) {
        let mut request = Execute::new(code).request(self.connection.session());
        request.content["stop_on_error"] = json!(true);
        for (name, value) in options.as_object().expect("an object") {
            request.content[name] = value.clone();
        }
        self.connection.send(&request).await.expect("it is sent");
    }

    /// The content of the next message of this type.
    pub async fn next(&mut self, msg_type: &str) -> Value {
        loop {
            let message = within(msg_type, LONG, self.connection.recv()).await.expect("a message");
            if message.msg_type() == msg_type {
                return message.content;
            }
        }
    }

    /// Reads until a cell has printed this text.
    pub async fn until_printed(&mut self, text: &str) {
        while !self.next("stream").await["text"].to_string().contains(text) {}
    }

    /// Reads until a display or its update has this text, and gives all of its text.
    pub async fn until_shown(&mut self, text: &str) -> String {
        let shown = async {
            loop {
                let message = self.connection.recv().await.expect("a message");
                if let Some(shown) = message.content["data"]["text/plain"]
                    .as_str()
                    .filter(|it| it.contains(text))
                {
                    return shown.to_owned();
                }
            }
        };
        within(text, LONG, shown).await
    }

    /// The ends of the next cells: `ok`, `aborted`, or the name of an error.
    pub async fn ends(&mut self, count: usize) -> Vec<String> {
        let mut ends = Vec::new();
        for _ in 0..count {
            let reply = self.next("execute_reply").await;
            ends.extend(
                reply["ename"]
                    .as_str()
                    .or_else(|| reply["status"].as_str())
                    .map(str::to_owned),
            );
        }
        ends
    }

    /// Runs a cell that must end well; gives what it printed.
    pub async fn ok(&mut self, code: &str) -> String {
        succeeded(self.run(&Execute::new(code)).await, code)
    }

    /// Runs a cell that must fail.
    pub async fn fails(&mut self, code: &str) -> CellError {
        let outcome = self.run(&Execute::new(code)).await;
        outcome.error().unwrap_or_else(|| panic!("`{code}` did not fail"))
    }

    /// The value of a Python expression that JSON can say.
    pub async fn value(&mut self, expression: &str) -> Value {
        let code = format!("import json; print(json.dumps({expression}))");
        parse(&self.ok(&code).await)
    }
}

impl Notebook {
    /// Runs a cell; its outcome may be an error.
    pub async fn run(&mut self, execute: &Execute) -> ExecuteOutcome {
        self.run_within(execute, LONG).await
    }

    /// As [`Notebook::run`], for a cell that takes longer.
    pub async fn run_within(&mut self, execute: &Execute, time: std::time::Duration) -> ExecuteOutcome {
        let ended = within(&execute.code, time, async {
            match &mut self.user {
                User::FrontEnd(page) => page.execute(execute).await,
                User::Program(session) => session.execute(execute).await,
            }
        })
        .await;
        ended.unwrap_or_else(|error| panic!("no answer to `{}`: {error}", execute.code))
    }

    /// Runs a cell that must end well; gives what it printed.
    pub async fn ok(&mut self, code: &str) -> String {
        succeeded(self.run(&Execute::new(code)).await, code)
    }

    /// The value of a Python expression that JSON can say.
    pub async fn value(&mut self, expression: &str) -> Value {
        let code = format!("import json; print(json.dumps({expression}))");
        parse(&self.ok(&code).await)
    }
}

fn succeeded(outcome: ExecuteOutcome, code: &str) -> String {
    if let Some(error) = outcome.error() {
        panic!(
            "`{code}` failed: {}: {}\n{}",
            error.ename,
            error.evalue,
            error.traceback.join("\n")
        );
    }
    outcome.stdout()
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("not JSON ({error}): {text}"))
}
