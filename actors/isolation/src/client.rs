//! The node's side of the helper's socket.

use std::io::Write;
use std::os::fd::{AsFd, AsRawFd};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{MsgFlags, Shutdown, send, shutdown};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines, Take};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

use crate::protocol::{Answer, Ended, FLOOD, INTERRUPT, MAX_LINE, Request, Start, line};

/// Longer than the helper itself waits for a start.
const ANSWER_WITHIN: Duration = Duration::from_secs(40);
/// The guard has other processes to look after.
const SIGNAL_WITHIN: Duration = Duration::from_millis(500);

/// The helper of this machine. Errors are sentences for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Helper {
    pub socket: PathBuf,
}

/// A process of a user with all that it starts. Dropping the job ends them.
pub struct Job {
    pid: u32,
    connection: Connection,
    ended: Option<Result<Ended, String>>,
}

/// Reaches the helper about a job while another task waits for its end.
#[derive(Clone)]
pub struct JobHandle(Weak<OwnedWriteHalf>);

struct Connection {
    answers: Lines<BufReader<Take<OwnedReadHalf>>>,
    orders: Arc<OwnedWriteHalf>,
}

impl Helper {
    /// Succeeds when the helper runs and serves this account.
    pub async fn greet(&self) -> Result<(), String> {
        self.ask(&Request::Hello).await.map(drop)
    }

    pub async fn start(&self, start: Start) -> Result<Job, String> {
        self.job(&Request::Start(Box::new(start))).await
    }

    /// Makes a job of a process that the job `parent` has forked. The helper refuses every other process.
    pub async fn adopt(&self, parent: u32, pid: u32) -> Result<Job, String> {
        self.job(&Request::Adopt { parent, pid }).await
    }

    /// Ends the job of a process that uses a GPU without a lease. The helper refuses a process that is in none of its jobs.
    pub async fn evict(&self, pid: u32, gpu: u32) -> Result<(), String> {
        self.ask(&Request::Evict { pid, gpu }).await.map(drop)
    }

    /// The socket with which a process of a job listens on this port.
    pub async fn listener(&self, pid: u32, port: u16) -> Result<Option<crate::Listener>, String> {
        match self.ask(&Request::Listener { pid, port }).await? {
            (Answer::Listener(found), _) => Ok(found),
            (other, _) => Err(format!("the helper answered {other:?}")),
        }
    }

    /// Orders the end of a job and does not wait for it. It needs no runtime.
    pub fn kill(&self, pid: u32) -> std::io::Result<()> {
        std::os::unix::net::UnixStream::connect(&self.socket)?.write_all(&line(&Request::Kill { pid })?)
    }

    /// Stops the processes of a job. The guard calls this, which has no runtime.
    pub fn pause(&self, pid: u32) -> std::io::Result<()> {
        self.order(&Request::Pause { pid })
    }

    /// Lets them go on.
    pub fn resume(&self, pid: u32) -> std::io::Result<()> {
        self.order(&Request::Resume { pid })
    }

    /// Waits for the answer, because the helper serves connections in any order.
    pub(crate) fn order(&self, request: &Request) -> std::io::Result<()> {
        let mut stream = std::os::unix::net::UnixStream::connect(&self.socket)?;
        stream.set_read_timeout(Some(SIGNAL_WITHIN))?;
        stream.write_all(&line(request)?)?;
        std::io::Read::read(&mut stream, &mut [0]).map(drop)
    }

    async fn job(&self, request: &Request) -> Result<Job, String> {
        match self.ask(request).await? {
            (Answer::Running { pid }, connection) => Ok(Job {
                pid,
                connection,
                ended: None,
            }),
            (other, _) => Err(format!("the helper answered {other:?}")),
        }
    }

    async fn ask(&self, request: &Request) -> Result<(Answer, Connection), String> {
        let asked = async {
            let (answers, mut orders) = UnixStream::connect(&self.socket).await?.into_split();
            // A helper that refuses this account does not read the request, and its answer says so.
            let _ = orders.write_all(&line(request)?).await;
            let mut connection = Connection {
                answers: BufReader::with_capacity(256, answers.take(MAX_LINE)).lines(),
                orders: Arc::new(orders),
            };
            Ok::<_, std::io::Error>((connection.read().await?, connection))
        };
        let socket = self.socket.display();
        match tokio::time::timeout(ANSWER_WITHIN, asked).await {
            Ok(Ok((Answer::Refused(why), _))) => Err(why),
            Ok(Ok(answered)) => Ok(answered),
            Ok(Err(error)) => Err(format!("the helper at {socket} cannot be asked: {error}")),
            Err(_) => Err(format!("the helper at {socket} did not answer in time")),
        }
    }
}

impl Job {
    pub fn pid(&self) -> u32 {
        self.pid
    }

    pub fn handle(&self) -> JobHandle {
        JobHandle(Arc::downgrade(&self.connection.orders))
    }

    pub fn has_ended(&self) -> bool {
        let socket = PollFd::new(self.socket().as_fd(), PollFlags::POLLIN);
        self.ended.is_some() || !matches!(poll(&mut [socket], PollTimeout::ZERO), Ok(0))
    }

    /// Returns when all its processes have ended, or the helper has. May be cancelled and called again.
    pub async fn wait(&mut self) -> Result<Ended, String> {
        if let Some(ended) = &self.ended {
            return ended.clone();
        }
        let ended = match self.connection.read().await {
            Ok(Answer::Ended(ended)) => Ok(ended),
            Ok(_) | Err(_) => Err("the helper for isolation has ended".to_owned()),
        };
        self.ended.insert(ended).clone()
    }

    pub fn kill(&self) {
        // The helper closes the connection of a job that has ended.
        let _ = shutdown(self.socket().as_raw_fd(), Shutdown::Write);
    }

    fn socket(&self) -> &UnixStream {
        (*self.connection.orders).as_ref()
    }
}

impl JobHandle {
    /// Sends `SIGINT` to the process group of the job.
    pub fn interrupt(&self) {
        self.send(INTERRUPT);
    }

    /// The job's user gets less of busy processors for some seconds.
    pub fn report_flood(&self) {
        self.send(FLOOD);
    }

    fn send(&self, order: u8) {
        if let Some(orders) = self.0.upgrade() {
            let socket: &UnixStream = (*orders).as_ref();
            // The job may have ended a moment ago.
            let _ = send(socket.as_raw_fd(), &[order], MsgFlags::MSG_NOSIGNAL);
        }
    }
}

impl Connection {
    async fn read(&mut self) -> std::io::Result<Answer> {
        let line = self
            .answers
            .next_line()
            .await?
            .ok_or(std::io::ErrorKind::UnexpectedEof)?;
        Ok(serde_json::from_str(&line)?)
    }
}
