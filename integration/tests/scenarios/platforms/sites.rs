//! nbos among the real programs of a site: Prometheus, nginx, providers of logins, Debian's packages, Slurm and Kubernetes. The scenarios
//! are the scripts in `platforms/`, and `.ci/run --all` installs what they need.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use nbos_integration::{program, within};

use crate::jupyter::pages::{keep_pictures, python};

/// The first image of a clone begins with debootstrap.
const WITHIN: Duration = Duration::from_secs(1_700);

/// The lines of each log that a failed scenario shows.
const TAIL: usize = 25;

pub(crate) async fn play(script: &str) {
    let Some(python) = python("python-platforms") else {
        return println!("skipped: it needs the environments that `.ci/python --for-scenarios` makes");
    };
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = tokio::process::Command::new(python);
    command
        .arg("-B")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("platforms/{script}.py")));
    command
        .arg(program())
        .arg(dir.path())
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let ended = within(script, WITHIN, command.output()).await.expect("Python starts");
    keep_pictures(dir.path());
    print!("{}", String::from_utf8_lossy(&ended.stdout));
    let files = std::fs::read_dir(dir.path())
        .expect("its files")
        .flatten()
        .map(|it| it.path());
    for log in files.filter(|file| !ended.status.success() && file.extension().is_some_and(|end| end == "log")) {
        let text = std::fs::read_to_string(&log).unwrap_or_default();
        let lines: Vec<_> = text.lines().collect();
        eprintln!(
            "---- {}\n{}",
            log.display(),
            lines[lines.len().saturating_sub(TAIL)..].join("\n")
        );
    }
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
}

#[tokio::test]
async fn heavy_status_alerts_page_and_top_name_what_goes_wrong() {
    play("monitoring").await;
}

#[tokio::test]
async fn heavy_people_log_in_by_openid_and_by_the_hub_behind_nginx() {
    play("login").await;
}

#[tokio::test]
async fn heavy_a_machine_without_a_network_starts_from_the_package() {
    play("packages").await;
}

#[tokio::test]
async fn heavy_hosts_are_jobs_of_slurm() {
    play("slurm").await;
}

#[tokio::test]
async fn heavy_the_chart_keeps_sessions_through_upgrades_and_users_apart() {
    play("kubernetes").await;
}
