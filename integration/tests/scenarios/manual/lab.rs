//! The page "Set up a lab": its configuration and commands here, and its users' steps in `browser/moving_in.py`.
//!
//! [`Walled`] stands in for the package, its services and the certificate, so those three blocks of commands do not run.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use nbos_integration::{Walled, program, within};
use tokio::process::Command;

use crate::jupyter::pages::{has_chromium, keep_pictures, python};
use crate::reference::markdown::documents;

/// Three users build their environments on one processor.
const STEP_WITHIN: Duration = Duration::from_secs(1_200);

async fn output(command: &mut Command) -> String {
    let ended = within("a step of the page", STEP_WITHIN, command.kill_on_drop(true).output())
        .await
        .expect("it starts");
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
    String::from_utf8(ended.stdout).expect("a text")
}

#[tokio::test(flavor = "multi_thread")]
async fn heavy_three_users_move_in_without_their_admin() {
    let (Some(driver), true, true) = (
        python("python-browser"),
        has_chromium(),
        nbos_integration::small_disks_work(),
    ) else {
        return println!("skipped: it needs root, chromium, and the environments that .ci/python makes");
    };
    let dir = tempfile::tempdir().expect("a directory");
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).expect("the node may enter");
    let (page, account) = (&documents()["docs/admin/lab.md"], Walled::ACCOUNT);
    let blocks = page.blocks.iter().map(|block| {
        let text = block
            .code
            .replace("/srv/", &format!("{}/", dir.path().display()))
            .replace("sudo ", "");
        text.replace("-o nbos -g nbos", &format!("-o {account} -g {account}"))
    });
    let blocks: Vec<String> = blocks.collect();
    let [_install, _certificate, folders, file, _start, people, of_users @ ..] = &blocks[..] else {
        panic!("the page has other steps");
    };
    output(Command::new("bash").args(["-ec", folders])).await;
    let config = nbos_node::internal::Config::parse(file).expect("a configuration");
    // The harness writes the node, the level and the interpreter, which come first on the page.
    let (_, rest) = file.split_once("isolation = \"user\"\n").expect("isolation");
    let rest = Vec::from_iter(rest.lines().filter(|line| !line.starts_with("tls ="))).join("\n");
    let tables = Walled::index_variables() + &rest;
    let Some(walled) = Walled::with_packages(1, "user", &tables, &config.python.packages).await else {
        return;
    };
    let ((address, token), nbos) = (walled.entrance(), program());
    let with_address = |text: &String| {
        let text = text.replace("https://lab.example.org:8888", &format!("http://{address}"));
        text.replace("nbos ", &format!("{nbos:?} "))
    };
    output(
        Command::new("bash")
            .args(["-ec", &with_address(people)])
            .env("NBOS_TOKEN", token)
            .current_dir(dir.path()),
    )
    .await;
    let mut browser = Command::new(driver);
    browser.args([
        "-B",
        concat!(env!("CARGO_MANIFEST_DIR"), "/browser/moving_in.py"),
        &format!("http://{address}"),
    ]);
    output(browser.arg(dir.path()).args(of_users.iter().map(with_address))).await;
    keep_pictures(dir.path());
}
