//! `nbos open`.

use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};

use super::target::Target;
use super::up::with_token;
use crate::show;
use crate::state_dir::{StateDir, write_private};

/// Open JupyterLab in a browser, and print its address with the token
#[derive(Debug, clap::Args)]
pub(super) struct Open {
    /// Open the page that shows the cluster
    #[arg(long)]
    cluster: bool,
    /// Only print the address
    #[arg(long)]
    no_browser: bool,
    /// State directory of the cluster. The default is also looked for in the folders above
    #[arg(long, value_name = "DIR", default_value = StateDir::DEFAULT)]
    state_dir: PathBuf,
}

impl Open {
    pub(super) fn run(self) -> anyhow::Result<ExitCode> {
        let target = Target {
            state_dir: self.state_dir,
            url: Vec::new(),
            token: None,
        };
        let (state, connection) = target.connection()?;
        let url = connection.urls.first().map_or("", String::as_str);
        let address = with_token(
            &format!("{url}/{}", if self.cluster { "cluster" } else { "lab" }),
            &connection.token,
        );
        let has_screen = ["DISPLAY", "WAYLAND_DISPLAY"]
            .iter()
            .any(|name| std::env::var_os(name).is_some());
        let browser = std::env::var_os("BROWSER").or_else(|| has_screen.then(|| "xdg-open".into()));
        if let Some(browser) = browser.filter(|_| !self.no_browser) {
            // Every account can read a program's arguments, so the browser gets a private file that leads on.
            let file = state.secret_file("open.html")?;
            write_private(
                &file,
                format!("<meta http-equiv=\"refresh\" content=\"0; url={address}\">").as_bytes(),
            )?;
            let mut command = Command::new(browser);
            command
                .arg(file)
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            if let Err(error) = command.spawn() {
                eprintln!("cannot start a browser: {error}");
            }
        }
        show::print(&format!("{address}\n"))
    }
}
