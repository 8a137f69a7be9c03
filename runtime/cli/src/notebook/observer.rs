//! Hears what a running notebook's kernel tells all its clients, beside the connection that runs the cells.

use std::time::Duration;

use nbos_supervision::{ScopedTask, spawn_scoped};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::echo::Echo;
use super::widgets::Widgets;
use crate::client::{Channel, Client, Error, Framing, KernelConnection, Message, Outputs};

/// What was sent is on its way for milliseconds.
const LAST_WORDS: Duration = Duration::from_secs(5);
/// Another gateway does not tell what was said while nobody listened, so this is short.
const RECONNECT_AFTER: Duration = Duration::from_millis(100);

/// What Jupyter keeps in a notebook's metadata about a run, and what its last cell has shown.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observed {
    /// The kernel's `language_info`; `None` for a kernel that never said it.
    pub language: Option<Value>,
    /// The widgets as the cells that have ended left them.
    pub widgets: Widgets,
    /// The cell that began last.
    pub last: Option<Shown>,
}

/// A cell and its outputs so far.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Shown {
    /// The id of its `execute_request`.
    pub msg_id: String,
    pub execution_count: Option<u64>,
    pub outputs: Outputs,
}

/// A request for the cell that began last.
type Peek = oneshot::Sender<Option<Shown>>;

/// A connection of its own to the kernel.
#[derive(Debug)]
pub struct Observer {
    finish: oneshot::Sender<()>,
    begun: watch::Receiver<String>,
    answered: watch::Receiver<bool>,
    peeks: mpsc::Sender<Peek>,
    heard: ScopedTask<Observed>,
}

impl Observer {
    /// Returns when it is connected. The kernel may still start, or never do so: cells tell why. `echo` gets the cells' outputs.
    pub async fn start(client: &Client, kernel: &str, echo: Echo) -> Result<Self, Error> {
        let mut connection = client.connect(kernel, Framing::V1).await?;
        connection.send(&question(&connection)).await?;
        let (finish, finished) = oneshot::channel();
        let (begins, begun) = watch::channel(String::new());
        let (answers, answered) = watch::channel(false);
        let (peeks, peeked) = mpsc::channel(1);
        let listener = Listener {
            client: client.clone(),
            kernel: kernel.to_owned(),
            connection,
            begins,
            answers,
            echo,
            observed: Observed::default(),
        };
        Ok(Self {
            finish,
            begun,
            answered,
            peeks,
            heard: spawn_scoped(listener.hear(finished, peeked)),
        })
    }

    /// Returns when the kernel has said a first word.
    pub async fn answers(&self) {
        let mut answered = self.answered.clone();
        if answered.wait_for(|has| *has).await.is_err() {
            std::future::pending().await
        }
    }

    /// Returns when the code of the cell with this message id begins: not while it waits for its kernel or for GPUs.
    pub async fn begins(&self, msg_id: &str) {
        let mut begun = self.begun.clone();
        if begun.wait_for(|id| id == msg_id).await.is_err() {
            std::future::pending().await
        }
    }

    /// The cell that began last, with its outputs so far. Waits while the connection is lost.
    pub(crate) async fn last(&self) -> Option<Shown> {
        let (peek, answer) = oneshot::channel();
        self.peeks.send(peek).await.ok()?;
        answer.await.ok()?
    }

    /// Waits for what the kernel has said already.
    pub async fn finish(self) -> Observed {
        let _ = self.finish.send(());
        self.heard.await.unwrap_or_default()
    }

    /// For a kernel that is at work and answers nothing.
    pub async fn leave(self) -> Observed {
        drop(self.finish);
        self.heard.await.unwrap_or_default()
    }
}

struct Listener {
    client: Client,
    kernel: String,
    connection: KernelConnection,
    begins: watch::Sender<String>,
    answers: watch::Sender<bool>,
    echo: Echo,
    observed: Observed,
}

impl Listener {
    async fn hear(mut self, mut finished: oneshot::Receiver<()>, mut peeked: mpsc::Receiver<Peek>) -> Observed {
        let waits = loop {
            tokio::select! {
                heard = self.connection.recv() => match heard {
                    Ok(message) => self.take(&message),
                    Err(_) => tokio::select! {
                        () = self.reconnect() => {}
                        _ = &mut finished => break false,
                    },
                },
                Some(peek) = peeked.recv() => drop(peek.send(self.observed.last.clone())),
                asked = &mut finished => break asked.is_ok(),
            }
        };
        if waits {
            // A kernel that has died says nothing more.
            let _ = timeout(LAST_WORDS, self.hear_the_rest()).await;
        }
        self.observed
    }

    fn take(&mut self, message: &Message) {
        self.observed.widgets.apply(message);
        match message.msg_type() {
            "kernel_info_reply" => {
                self.observed.language = message.content.get("language_info").cloned();
                self.answers.send_replace(true);
            }
            "execute_input" => {
                self.observed.last = Some(Shown {
                    msg_id: message.parent_id().to_owned(),
                    execution_count: message.content["execution_count"].as_u64(),
                    outputs: Outputs::default(),
                });
                self.begins.send_replace(message.parent_id().to_owned());
            }
            kind => {
                if let Some(last) = &mut self.observed.last
                    && last.msg_id == message.parent_id()
                {
                    last.outputs.apply(kind, &message.content);
                    self.echo.take(kind, &message.content);
                }
            }
        }
    }

    /// In the same session: a gateway that knows it sends what was missed.
    async fn reconnect(&mut self) {
        let session = self.connection.session().to_owned();
        loop {
            sleep(RECONNECT_AFTER).await;
            if let Ok(connection) = self.client.connect_as(&self.kernel, Framing::V1, &session).await {
                self.connection = connection;
                return;
            }
        }
    }

    /// The kernel's messages come in order: with the answer to a last request all before have been heard.
    async fn hear_the_rest(&mut self) -> Result<(), Error> {
        let last = question(&self.connection);
        self.connection.send(&last).await?;
        let (mut replied, mut idle) = (false, false);
        while !(replied && idle) {
            let message = self.connection.recv().await?;
            self.take(&message);
            if message.parent_id() == last.msg_id() {
                replied |= message.msg_type() == "kernel_info_reply";
                idle |= message.status() == Some("idle");
            }
        }
        Ok(())
    }
}

/// Asks for the kernel's language.
fn question(connection: &KernelConnection) -> Message {
    Message::request(
        Channel::Shell,
        "kernel_info_request",
        connection.session(),
        None,
        json!({}),
    )
}
