//! One client of a session. It sends cells together, and asks for their answers again when its gateway is lost.

use std::time::Duration;

use nbos::client::{Client, Error, Execute, Framing, KernelConnection, Message};
use nbos_protocol::time::{iso8601, now_us};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// A cell prints this word as its last act, so that an interrupt can aim at its capture.
pub(super) const CUE: &str = "cue";

/// `idle` follows a reply within milliseconds, but a replay after a fail-over may lack it.
const IDLE_WITHIN: Duration = Duration::from_secs(5);

/// Microseconds that a cell may take to its gateway. An error within them may have come before the cell.
const ON_THE_WAY: u64 = 100_000;

#[derive(Debug)]
pub(super) struct Page {
    index: usize,
    /// The Jupyter session, which outlives connections.
    session: String,
    client: Client,
    connection: Option<KernelConnection>,
}

/// All that a page has heard of a cell.
#[derive(Debug, Default)]
pub(super) struct Answer {
    pub page: usize,
    /// `ok`, `aborted` or the name of the error. It is empty for a cell that was given up behind an error.
    pub end: String,
    /// The outputs and the error's message.
    pub text: String,
    pub number: u64,
    /// An early reply names the last safe cell.
    pub safe_cell: Option<u64>,
    /// The reply was made after all cells that were sent with this one had arrived.
    pub follows_all: bool,
    pub is_idle: bool,
}

/// Cells on their way.
struct Batch<'a> {
    cells: Vec<(Execute, Answer)>,
    /// The time by which the gateway had them all, in ISO 8601.
    arrived: Option<String>,
    cue: &'a Notify,
}

impl Page {
    pub(super) fn new(index: usize, client: Client) -> Self {
        Self {
            index,
            session: format!("page-{index}-{}", now_us()),
            client,
            connection: None,
        }
    }

    /// Closes the connection. The next one goes through this client.
    pub(super) fn leave_for(&mut self, client: Client) {
        (self.client, self.connection) = (client, None);
    }

    /// Sends cells as Run All does, and waits for their ends without a limit.
    pub(super) async fn run(&mut self, kernel: &str, codes: &[&str], cue: &Notify) -> Vec<Answer> {
        let cells = codes.iter().map(|code| (Execute::new(*code), Answer::default()));
        let (cells, arrived, page) = (cells.collect(), None, self.index);
        let mut batch = Batch { cells, arrived, cue };
        while let Err(error) = self.attempt(kernel, &mut batch).await {
            if self.connection.take().is_some() {
                println!("{} page {page} of {kernel}: {error}", super::now());
            }
            sleep(Duration::from_millis(200)).await;
        }
        batch.cells.into_iter().map(|(_, it)| Answer { page, ..it }).collect()
    }

    async fn attempt(&mut self, kernel: &str, batch: &mut Batch<'_>) -> Result<(), Error> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => none.insert(self.client.connect_as(kernel, Framing::V1, &self.session).await?),
        };
        let is_first = batch.arrived.is_none();
        if is_first {
            for (execute, _) in &batch.cells {
                let sent = connection.send(&execute.request(&self.session)).await;
                batch.arrived = Some(iso8601(now_us() + ON_THE_WAY));
                sent?;
            }
        }
        for at in 0..batch.cells.len() {
            let (execute, answer) = &batch.cells[at];
            if !is_first && (answer.end.is_empty() || (answer.end == "ok" && !answer.is_idle)) {
                // A cell that is sent again behind an error would be a new request, and would rightly run.
                if batch.cells[..at].iter().any(|(_, answer)| answer.end != "ok") {
                    break;
                }
                connection.send(&execute.request(&self.session)).await?;
            }
            while batch.cells[at].1.end.is_empty() {
                batch.hear(&connection.recv().await?);
            }
            while !batch.cells[at].1.is_idle
                && let Ok(message) = timeout(IDLE_WITHIN, connection.recv()).await
            {
                batch.hear(&message?);
            }
        }
        Ok(())
    }
}

impl Answer {
    pub(super) fn says(&self, words: &str) -> bool {
        self.text.contains(words)
    }

    /// The lines that have this code, each from the code on.
    pub(super) fn notice(&self, code: &str) -> Option<String> {
        let lines = self.text.lines().filter_map(|line| Some(line.split_once(code)?.1));
        self.says(code).then(|| lines.collect())
    }
}

impl Batch<'_> {
    fn hear(&mut self, message: &Message) {
        let Some((_, answer)) = self.cells.iter_mut().find(|(it, _)| it.msg_id == message.parent_id()) else {
            return;
        };
        let field = |name: &str| message.content[name].as_str().unwrap_or_default();
        answer.is_idle |= message.status() == Some("idle");
        match message.msg_type() {
            "stream" if field("text").trim() == CUE => self.cue.notify_one(),
            "stream" => answer.text += field("text"),
            "execute_reply" => {
                answer.end = field(if field("status") == "error" { "ename" } else { "status" }).to_owned();
                answer.text += field("evalue");
                answer.number = message.content["execution_count"].as_u64().unwrap_or_default();
                answer.safe_cell = message.metadata["nbos"]["safe_cell"].as_u64();
                answer.follows_all = message.header["date"].as_str() > self.arrived.as_deref();
            }
            _ => {}
        }
    }
}
