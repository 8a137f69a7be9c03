//! Kernels whose Python is built from their project's files, by the real uv and micromamba.

use std::fs;
use std::process::Command;
use std::time::Duration;

use nbos::client::{Execute, ExecuteOutcome};
use nbos_integration::{Cluster, Kernel, LONG, Person, Walled, holds};
use nix::sys::signal::Signal;
use serde_json::json;

use crate::jupyter::servers::alone;

const KERNELSPEC: &str = "python3-project";

/// Three hosts share one processor for their builds.
const BUILD_WITHIN: Duration = Duration::from_secs(600);

fn pyproject(python: &str, packages: &str) -> String {
    format!(
        "\u{feff}[project]\r\nname = 'work'\r\nversion = '1'\r\nrequires-python = '{python}'\r\ndependencies = [{packages}]\r\n"
    )
}

async fn with_tools(hosts: usize) -> Option<Walled> {
    if Command::new("micromamba").arg("--version").output().is_err() {
        println!("skipped: it needs micromamba");
        return None;
    }
    let tables = format!("{}[gateway]\nlab = false", Walled::index_variables());
    Walled::with_packages(hosts, "user", &tables, &["uv==0.13.15".to_owned()]).await
}

async fn run(user: &Person, kernel: &Kernel, code: &str) -> ExecuteOutcome {
    kernel
        .notebook(user.client.clone())
        .run_within(&Execute::new(code), BUILD_WITHIN)
        .await
}

async fn says(user: &Person, kernel: &Kernel, code: &str, end: &str) -> ExecuteOutcome {
    let outcome = run(user, kernel, code).await;
    assert!(
        outcome.is_ok() && outcome.stdout().trim_end().ends_with(end),
        "{code}: {outcome:?}"
    );
    outcome
}

async fn fails(user: &Person, kernel: &Kernel, causes: &[&str]) {
    let outcome = run(user, kernel, "print('ran')").await;
    let why = outcome.error().map(|error| error.evalue).unwrap_or_default();
    assert!(
        causes.iter().all(|it| why.contains(it)) && outcome.stdout().is_empty(),
        "{causes:?}: {outcome:?}"
    );
}

async fn restart(user: &Person, kernel: &Kernel) {
    let path = format!("/api/kernels/{}/restart", kernel.id);
    user.client.post(&path, &json!({}), LONG).await.expect("a restart");
}

#[tokio::test]
async fn a_project_offers_a_kernel_and_a_broken_file_fails_only_its_cells() {
    let mut cluster = Cluster::shaped(alone("")).await;
    let (ada, bob) = (
        Person::at(&cluster, "h1", "ada").await,
        Person::at(&cluster, "h1", "bob").await,
    );
    ada.saves("work/pyproject.toml", "[project]\nname = work\n").await;
    for (user, is_offered) in [(&ada, true), (&bob, false)] {
        let listed = user.http.send("GET", "/api/kernelspecs", b"").await.body;
        assert_eq!(listed["kernelspecs"][KERNELSPEC].is_object(), is_offered);
    }
    let (kernel, _) = ada.opens_with("work/a.ipynb", KERNELSPEC).await;
    fails(&ada, &kernel, &["NB0950", "pyproject.toml", "line 2"]).await;
    ada.saves("work/pyproject.toml", &pyproject("<3.9", "")).await;
    fails(&ada, &kernel, &["NB0950", "<3.9"]).await;
    ada.saves("work/pyproject.toml", "[tool.poetry.dependencies]\n").await;
    fails(&ada, &kernel, &["NB0950", "Poetry"]).await;
    assert_eq!(ada.opens("work/b.ipynb").await.1.value("6 * 7").await, 42);
    let built = std::fs::read_dir(cluster.path("state/environments"))
        .expect("the environments")
        .flatten();
    let marks = built.map(|it| it.path().join("project").join(nbos_protocol::backup::NO_BACKUP));
    assert_eq!(
        marks.filter(|it| it.exists()).count(),
        1,
        "backups leave the builds out"
    );
    let (kernel, _) = bob.opens_with("a.ipynb", KERNELSPEC).await;
    fails(&bob, &kernel, &["there is no pyproject.toml"]).await;
    cluster.stop().await;
}

#[tokio::test]
async fn heavy_two_users_with_different_pythons_go_on_after_the_loss_of_a_host() {
    let Some(walled) = with_tools(3).await else { return };
    let (ada, bob) = (walled.person("ada").await, walled.person("bob").await);
    ada.saves("work/pyproject.toml", &pyproject(">=3.10", "'cowsay'")).await;
    ada.saves("work/notebooks/note.txt", "").await;
    let (hers, _) = ada.opens_with("work/notebooks/a.ipynb", KERNELSPEC).await;
    let minor = says(&ada, &hers, "import cowsay, sys; print(sys.version_info[1])", "")
        .await
        .stdout();
    let other = if minor.trim() == "12" { 13 } else { 12 };
    let conda = format!(
        "\u{feff}name: mine\r\nchannels: [conda-forge]\r\ndependencies:\r\n- python=3.{other}  # größer\r\n- toolz\r\n- pip:\r\n  - cowsay\r\n\
         variables: {{REGION: north}}\r\n"
    );
    bob.saves("work/environment.yml", &conda).await;
    let (his, _) = bob.opens_with("work/a.ipynb", KERNELSPEC).await;
    let first = says(
        &bob,
        &his,
        "import cowsay, os, sys, toolz; add = toolz.curry(lambda a, b: a + b)(40)",
        "",
    )
    .await;
    assert!(first.stderr().contains("Linking toolz"), "no progress: {first:?}");
    says(
        &ada,
        &hers,
        "!uv add -q sortedcontainers\nimport sortedcontainers; kept = sortedcontainers.SortedList([2, 1])",
        "",
    )
    .await;
    says(&ada, &hers, "%pip install -q iniconfig", "").await;
    let lock = |host| fs::read(walled.path_on(host, "notebooks/users/bob/work/environment.lock")).ok();
    let is_one = async || lock("h1").is_some() && lock("h1") == lock("h2") && lock("h1") == lock("h3");
    holds("all hosts have the one lock", LONG, is_one).await;
    let lost = his.executor().await;
    if hers.executor().await != lost {
        hers.handover(Some(&lost)).await;
    }
    walled.signal(&lost, Signal::SIGKILL);
    let code = "import iniconfig; print(list(kept), sys.version_info[1])";
    says(&ada, &hers, code, &format!("[1, 2] {}", minor.trim())).await;
    let code = "print(add(2), cowsay.__name__, os.environ['REGION'], sys.version_info[1], sorted(n for n in os.listdir() if n[0] != '.'))";
    says(
        &bob,
        &his,
        code,
        &format!("42 cowsay north {other} ['environment.lock', 'environment.yml']"),
    )
    .await;
    let prefix = says(&bob, &his, "print(sys.base_prefix)", "env").await.stdout();
    says(
        &ada,
        &hers,
        &format!("import os; print(os.path.exists({:?}))", prefix.trim()),
        "False",
    )
    .await;
}

#[tokio::test]
async fn heavy_a_session_follows_the_edits_of_its_project() {
    let Some(walled) = with_tools(1).await else { return };
    let ada = walled.person("ada").await;
    let edit = async |python, packages| ada.saves("work/pyproject.toml", &pyproject(python, packages)).await;
    edit(">=3.10", "'cowsay>999'").await;
    let (kernel, _) = ada.opens_with("work/a.ipynb", KERNELSPEC).await;
    fails(&ada, &kernel, &["NB0950", "cowsay>999"]).await;
    edit(">=3.10", "").await;
    fails(&ada, &kernel, &["NB0951"]).await;
    restart(&ada, &kernel).await;
    let minor = says(&ada, &kernel, "import os, sys; x = 1; print(sys.version_info[1])", "")
        .await
        .stdout();
    edit(">=3.10", "'cowsay'").await;
    says(&ada, &kernel, "%%gpu 1\nimport cowsay; x = 2\n!uv sync -q", "").await;
    says(&ada, &kernel, "x = 3", "").await;
    says(&ada, &kernel, "%undo", "").await;
    let fork = ada
        .client
        .post(&format!("/api/cluster/kernels/{}/forks", kernel.id), &json!({}), LONG)
        .await
        .expect("a fork");
    let fork = Kernel::new(ada.client.clone(), fork["id"].as_str().expect("its id").to_owned());
    says(&ada, &fork, "print(x, cowsay.__name__)", "2 cowsay").await;
    // A broken file costs one cell in each process, and no variable.
    edit(">=3.10", "cowsay").await;
    fails(&ada, &kernel, &["NB0950", "line 5"]).await;
    assert!(!run(&ada, &kernel, "os._exit(1)").await.is_ok());
    fails(&ada, &kernel, &["NB0950", "line 5"]).await;
    says(&ada, &kernel, "print(x, cowsay.__name__)", "2 cowsay").await;
    let (wanted, other) = if minor.trim() == "13" {
        ("==3.12.*", "12")
    } else {
        ("==3.13.*", "13")
    };
    edit(wanted, "'cowsay'").await;
    assert!(says(&ada, &kernel, "print(x)", "2").await.stderr().contains("NB0951"));
    restart(&ada, &kernel).await;
    says(&ada, &kernel, "import cowsay, sys; print(sys.version_info[1])", other).await;
    says(&ada, &fork, "import cowsay.characters, jedi; print(x)", "2").await;
}
