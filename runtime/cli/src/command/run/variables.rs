//! The caller's environment variables, on their way into the notebook's kernel.
//!
//! They often hold secrets. A kernel's creation is stored in the control log of every node and in backups, so they are no part of it. A
//! silent cell sets them instead: it is in no notebook and in no history, and they end with the session.

use std::collections::BTreeMap;
use std::time::Duration;

use nbos_protocol::Refusal;
use nbos_protocol::internal::ErrorCode;
use serde_json::json;

use crate::client::{Client, Execute, Silent};
use crate::notebook::{Language, is_shell_name};

/// Variables that describe the caller's machine, account, shell or terminal. The kernel's host has its own.
const OF_MACHINE: &str = "_ CDPATH COLORTERM COLUMNS CUDA_HOME CUDA_PATH CUDA_VISIBLE_DEVICES DISPLAY ENV EUID GIT_PAGER HOME HOSTNAME \
                          IFS LANG LANGUAGE LINES LOGNAME LS_COLORS MAIL OLDPWD PAGER PATH PPID PROMPT_COMMAND PS0 PS1 PS2 PS4 PWD R_HOME \
                          SHELL SHELLOPTS SHLVL TEMP TERM TMP TMPDIR UID USER VIRTUAL_ENV";

/// Beginnings of such names, and of those that belong to nbos and Jupyter themselves, with their tokens.
const OF_MACHINE_BEGIN: &str =
    "BASH CONDA_ DBUS_ IPYTHON JPY_ JUPYTER LC_ LD_ NBOS_ NVIDIA_VISIBLE PYENV_ PYTHON R_LIBS SSH_ XDG_";

const ANSWERS_WITHIN: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub(super) struct VariableOptions {
    /// Give the notebook an environment variable, with your own value if there is no =VALUE; may be repeated. Without
    /// --url, it gets all of yours except those that describe your machine, such as PATH
    #[arg(long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Give the notebook only the variables of --env, also on a cluster of this machine
    #[arg(long)]
    no_inherit_env: bool,
}

/// Where the cluster is, seen from the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// This command has started the cluster, which has inherited its variables.
    Own,
    ThisMachine,
    Elsewhere,
}

/// The variables for one run. The type has no `Debug`, so that no log gets the values.
pub(super) struct Variables {
    asked: BTreeMap<String, String>,
    inherits: bool,
}

impl VariableOptions {
    pub(super) fn variables(&self) -> Result<Variables, Refusal> {
        Ok(Variables {
            asked: self.env.iter().map(|word| asked(word)).collect::<Result<_, _>>()?,
            inherits: !self.no_inherit_env,
        })
    }
}

fn asked(word: &str) -> Result<(String, String), Refusal> {
    let refuse = |why: &str| ErrorCode::VariableNotPassed.refusal(why);
    let (name, value) = word
        .split_once('=')
        .map_or((word, None), |(name, value)| (name, Some(value)));
    if !is_shell_name(name) {
        // The word may be a secret that has lost its name.
        return Err(refuse(
            "--env needs a name of letters, digits and `_`, as in --env REGION=north",
        ));
    }
    let value = value.map_or_else(|| std::env::var(name), |value| Ok(value.to_owned()));
    let value = value.map_err(|_| refuse(&format!("--env {name}: the variable is not set, or is no UTF-8 text")))?;
    Ok((name.to_owned(), value))
}

impl Variables {
    /// The cell that sets them in a kernel of this kernelspec; None when there are none.
    pub(super) async fn cell(
        &self,
        place: Place,
        client: &Client,
        kernelspec: &str,
    ) -> anyhow::Result<Option<Execute>> {
        let mut all = self.asked.clone();
        if self.inherits && place == Place::ThisMachine {
            inherit(&mut all);
        }
        if all.is_empty() {
            return Ok(None);
        }
        let name = match kernelspec {
            super::COMMON => "python".to_owned(),
            _ => {
                let specs = client.get("/api/kernelspecs", ANSWERS_WITHIN).await?;
                let language = specs["kernelspecs"][kernelspec]["spec"]["language"].as_str();
                language.unwrap_or("python").to_owned()
            }
        };
        let Some(language) = Language::named(&name) else {
            let why = format!("environment variables reach kernels for Python, R and bash, but not for `{name}`");
            if !self.asked.is_empty() {
                return Err(ErrorCode::VariableNotPassed.refusal(why).into());
            }
            eprintln!("{}: {why}", ErrorCode::VariableNotPassed);
            return Ok(None);
        };
        let mut cell = Execute::new(language.exports(&all.into_iter().collect::<Vec<_>>()));
        (cell.silent, cell.metadata) = (Silent::Yes, json!({"nbos": {"gpus": 0}}));
        Ok(Some(cell))
    }
}

/// Adds the caller's variables to those that were asked for.
fn inherit(all: &mut BTreeMap<String, String>) {
    for (name, value) in std::env::vars_os() {
        let Some(name) = name
            .to_str()
            .filter(|name| is_shell_name(name) && !all.contains_key(*name))
        else {
            continue;
        };
        let is_of_machine = OF_MACHINE.split(' ').any(|known| known == name)
            || OF_MACHINE_BEGIN.split(' ').any(|beginning| name.starts_with(beginning));
        match value.into_string() {
            // People set this one on purpose, and would search long for the reason of an ImportError.
            Ok(value) if name == "PYTHONPATH" && !value.is_empty() => {
                eprintln!("the notebook does not get your PYTHONPATH unless you add --env PYTHONPATH");
            }
            _ if is_of_machine => {}
            Ok(value) => _ = all.insert(name.to_owned(), value),
            Err(_) => eprintln!("the notebook does not get {name}, whose value is no UTF-8 text"),
        }
    }
}
