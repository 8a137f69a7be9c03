//! Shells on the gateway's machine, for JupyterLab's terminals. They outlive pages, and end with the HTTP server.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nbos_contents::internal::Exchange;
use nbos_control::TokenHash;
use nbos_control::internal::Standing;
use nbos_protocol::time::now_us;
use nbos_web::{Caller, ControlView, Error, Proof};
use parking_lot::{Mutex, MutexGuard};
use pty_process::{Command, Pty, Size};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Child;
use tokio::sync::{Notify, broadcast, mpsc};

use crate::user_shell::UserShell;

/// The terminals of one user.
const MOST: usize = 64;

/// Bytes of one read, and reads that are kept for a new page or wait for a slow one.
const READ_BYTES: usize = 4_096;
const KEPT_READS: usize = 1_024;

/// Inputs that wait for a program that does not read.
const WAITING_INPUTS: usize = 16;

/// A shell that outlives its terminal by this long is killed.
const ENDS_WITHIN: Duration = Duration::from_secs(2);

/// Files are scanned after a terminal's output, and seldom for its silent jobs. A large home makes the pauses longer.
const SCAN_PAUSE: Duration = Duration::from_millis(200);
const SILENT_SCAN_PAUSE: Duration = Duration::from_secs(30);
const PAUSE_PER_SCAN: u32 = 5;

/// All that a shell inherits: the node's environment has secrets.
const INHERITED: [&str; 8] = ["HOME", "LANG", "LC_ALL", "LOGNAME", "PATH", "SHELL", "TZ", "USER"];

/// The command that prepares a terminal for this project, and then becomes the shell that is its last argument.
pub type ShellWrapper = Arc<dyn Fn(&Path) -> Vec<OsString> + Send + Sync>;

#[derive(Default)]
pub(crate) struct Terminals(Mutex<BTreeMap<String, Arc<Terminal>>>);

pub(crate) struct Terminal {
    pub(crate) name: String,
    /// Closed when the shell has ended.
    pub(crate) input: mpsc::Sender<Input>,
    output: broadcast::Sender<Arc<str>>,
    /// The last outputs, each with its time.
    kept: Mutex<VecDeque<(u64, Arc<str>)>>,
    hang_up: Notify,
    /// The named tokens that have used it. Any of them may have started programs in it, so it ends with each.
    tokens: Mutex<BTreeSet<TokenHash>>,
}

pub(crate) enum Shell {
    OfNode(Pty, Box<Child>),
    OfUser(UserShell, Option<Box<Exchange>>),
}

pub(crate) enum Input {
    Text(String),
    Size { rows: u16, columns: u16 },
}

impl Terminals {
    pub(crate) fn all(&self) -> Vec<Arc<Terminal>> {
        self.running().values().cloned().collect()
    }

    pub(crate) fn get(&self, name: &str) -> Result<Arc<Terminal>, Error> {
        let found = self.running().get(name).cloned();
        found.ok_or_else(|| Error::NoSuchPage(format!("terminal {name}")))
    }

    /// The terminal of this name, which is started if need be; without a name a new one.
    pub(crate) async fn open(
        &self,
        name: Option<String>,
        caller: &Caller,
        control: &ControlView,
        start: impl Future<Output = Result<Shell, Error>>,
    ) -> Result<Arc<Terminal>, Error> {
        let (terminal, inputs) = self.reserve(name)?;
        terminal.used_by(caller);
        let Some(mut inputs) = inputs else { return Ok(terminal) };
        let (served, revoked) = (Arc::clone(&terminal), Arc::clone(&terminal).revoked(caller, control));
        let shell = start.await?;
        actix_web::rt::spawn(async move {
            match shell {
                Shell::OfNode(pty, shell) => served.serve(pty, *shell, &mut inputs).await,
                Shell::OfUser(shell, files) => {
                    if let Some(files) = files {
                        actix_web::rt::spawn(Arc::clone(&served).exchange(*files));
                    }
                    served.relay(shell, &mut inputs, revoked).await;
                }
            }
        });
        Ok(terminal)
    }

    /// A new terminal comes with the receiver of its inputs, and has its name until that is dropped.
    fn reserve(&self, name: Option<String>) -> Result<(Arc<Terminal>, Option<mpsc::Receiver<Input>>), Error> {
        let mut all = self.running();
        if let Some(open) = name.as_ref().and_then(|name| all.get(name)) {
            return Ok((Arc::clone(open), None));
        }
        let free = || {
            (1..=MOST)
                .map(|number| number.to_string())
                .find(|name| !all.contains_key(name))
        };
        let name = name.or_else(free).filter(|_| all.len() < MOST);
        let name = name.ok_or_else(|| Error::BadRequest(format!("{MOST} terminals are open already")))?;
        let (input, inputs) = mpsc::channel(WAITING_INPUTS);
        let terminal = Arc::new(Terminal {
            name: name.clone(),
            input,
            output: broadcast::Sender::new(KEPT_READS),
            kept: Mutex::default(),
            hang_up: Notify::new(),
            tokens: Mutex::default(),
        });
        all.insert(name, Arc::clone(&terminal));
        Ok((terminal, Some(inputs)))
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Terminal>>> {
        let mut all = self.0.lock();
        all.retain(|_, terminal| !terminal.input.is_closed());
        all
    }
}

impl Shell {
    pub(crate) fn of_node(dir: &Path, wrapper: Vec<OsString>) -> Result<Self, Error> {
        let (pty, shell) = start(dir, wrapper).map_err(|error| Error::FileFailed {
            path: "a terminal's shell".to_owned(),
            source: std::io::Error::other(error),
        })?;
        Ok(Self::OfNode(pty, Box::new(shell)))
    }
}

fn start(dir: &Path, wrapper: Vec<OsString>) -> pty_process::Result<(Pty, Child)> {
    let (pty, pts) = pty_process::open()?;
    pty.resize(Size::new(24, 80))?;
    let mut words = wrapper;
    words.push(std::env::var_os("SHELL").unwrap_or_else(|| "sh".into()));
    let shell = Command::new(&words[0])
        .args(&words[1..])
        .env_clear()
        .envs(std::env::vars_os().filter(|(name, _)| INHERITED.iter().any(|kept| name == kept)))
        .env("TERM", "xterm-256color")
        .current_dir(dir)
        .kill_on_drop(true);
    Ok((pty, shell.spawn(pts)?))
}

impl Terminal {
    /// What the terminal has shown lately, and all that follows.
    pub(crate) fn watch(&self) -> (String, broadcast::Receiver<Arc<str>>) {
        let kept = self.kept.lock();
        (kept.iter().map(|(_, text)| &**text).collect(), self.output.subscribe())
    }

    pub(crate) fn active_us(&self) -> u64 {
        self.kept.lock().back().map_or_else(now_us, |(at, _)| *at)
    }

    pub(crate) async fn close(&self) {
        self.hang_up.notify_one();
        self.input.closed().await;
    }

    pub(crate) fn used_by(&self, caller: &Caller) {
        if let Proof::Named(hash) | Proof::Proxy(hash) = caller.proof {
            self.tokens.lock().insert(hash);
        }
    }

    /// Returns when the user is shut out, or a token that has used the terminal is gone.
    fn revoked(self: Arc<Self>, caller: &Caller, control: &ControlView) -> impl Future<Output = ()> + use<> {
        let (user, mut states) = (caller.name().to_owned(), control.watch());
        let generation = Standing::of(&control.view(), &user).generation().to_owned();
        async move {
            let revoked = states.wait_for(|state| {
                let standing = Standing::of(state, &user);
                let is_gone = |hash: &TokenHash| !state.people.tokens.contains_key(hash);
                standing.is_blocked() || standing.generation() != generation || self.tokens.lock().iter().any(is_gone)
            });
            drop(revoked.await);
        }
    }

    async fn exchange(self: Arc<Self>, mut files: Exchange) {
        while !self.input.is_closed() {
            let (mut output, began) = (self.output.subscribe(), Instant::now());
            for notice in files.round().await {
                self.show(format!("\r\n[nbos] {}\r\n", notice.replace(char::is_control, "?")).into());
            }
            tokio::time::sleep((began.elapsed() * PAUSE_PER_SCAN).clamp(SCAN_PAUSE, SILENT_SCAN_PAUSE)).await;
            if !files.is_behind() {
                tokio::select! {
                    _ = tokio::time::timeout(SILENT_SCAN_PAUSE, output.recv()) => {}
                    () = self.input.closed() => {}
                }
            }
        }
        // The last command's changes need their two scans.
        files.round().await;
        files.round().await;
    }

    async fn relay(&self, mut shell: UserShell, inputs: &mut mpsc::Receiver<Input>, revoked: impl Future<Output = ()>) {
        let (reader, mut writer) = shell.stream.split();
        let writes = async {
            while let Some(input) = inputs.recv().await {
                let message = match input {
                    Input::Text(text) => json!(["stdin", text]),
                    Input::Size { rows, columns } => json!(["set_size", rows, columns]),
                };
                let _ = writer.write_all(format!("{message}\n").as_bytes()).await;
            }
        };
        tokio::select! {
            () = self.read(reader) => {}
            () = writes => {}
            () = self.hang_up.notified() => {}
            () = revoked => {}
        }
        drop(shell.stream);
        shell.end.await;
    }

    async fn serve(&self, mut pty: Pty, mut shell: Child, inputs: &mut mpsc::Receiver<Input>) {
        let (reader, mut writer) = pty.split();
        let writes = async {
            // A write fails only when the shell has gone, which ends the reads.
            while let Some(input) = inputs.recv().await {
                match input {
                    Input::Text(text) => drop(writer.write_all(text.as_bytes()).await),
                    Input::Size { rows, columns } => drop(writer.resize(Size::new(rows, columns))),
                }
            }
        };
        tokio::select! {
            () = self.read(reader) => {}
            () = writes => {}
            () = self.hang_up.notified() => {}
            _ = shell.wait() => {}
        }
        // This sends SIGHUP to the shell, which passes it on to its jobs.
        drop(pty);
        let _ = tokio::time::timeout(ENDS_WITHIN, shell.wait()).await;
    }

    async fn read(&self, mut reader: impl AsyncRead + Unpin) {
        let (mut bytes, mut decoder) = (
            vec![0; READ_BYTES],
            encoding_rs::UTF_8.new_decoder_without_bom_handling(),
        );
        while let Ok(count @ 1..) = reader.read(&mut bytes).await {
            let mut text = String::with_capacity(decoder.max_utf8_buffer_length(count).unwrap_or_default());
            let _ = decoder.decode_to_string(&bytes[..count], &mut text, false);
            self.show(text.into());
        }
    }

    fn show(&self, text: Arc<str>) {
        let mut kept = self.kept.lock();
        if kept.len() == KEPT_READS {
            kept.pop_front();
        }
        kept.push_back((now_us(), Arc::clone(&text)));
        // There may be no page.
        let _ = self.output.send(text);
    }
}
