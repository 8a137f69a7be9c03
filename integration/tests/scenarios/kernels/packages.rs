//! Packages that notebooks install: for their project, on one machine and on hosts that have nothing but a network in common. The latter is
//! skipped without root, like the other networks.

use std::fs;

use nbos::client::StartOptions;
use nbos_integration::{Cluster, Hosts, Isolation, this_test};
use serde_json::json;

use crate::files::replication::notebook_on;

/// A packager without a network: a wheel with a class, data and a script, in the working directory.
pub(crate) const WHEEL: &str = r#"
import zipfile
def wheel(version, **more):
    info, path = f"hello-{version}.dist-info", f"hello-{version}-py3-none-any.whl"
    files = {
        "hello/__init__.py": f"VERSION = '{version}'\nclass Greeting:\n    text = 'hello ' + VERSION\ndef main(): print(Greeting.text)\n",
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: hello\nVersion: {version}\n",
        f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        f"{info}/entry_points.txt": "[console_scripts]\nhello-say = hello:main\n",
        **{f"hello/{name}.bin": content for name, content in more.items()},
    }
    with zipfile.ZipFile(path, "w") as archive:
        for name, content in files.items():
            archive.writestr(name, content)
        archive.writestr(f"{info}/RECORD", "".join(f"{name},,\n" for name in [*files, f"{info}/RECORD"]))
    return path
def install(version, **more):
    get_ipython().run_line_magic("pip", "install -q --no-index --disable-pip-version-check " + wheel(version, **more))
"#;

/// What every host must say.
const FOUND: &str =
    "[greeting.text, __import__('importlib.metadata').metadata.version('hello'), get_ipython().getoutput('hello-say')]";

#[tokio::test]
async fn packages_belong_to_the_project_and_outlive_the_cluster() {
    let mut cluster = Cluster::start().await;
    let project = async |cluster: &Cluster, name: &str| {
        let path = cluster.path(name);
        fs::create_dir_all(&path).expect("a project");
        let options = StartOptions {
            path: Some(path.display().to_string()),
            ..StartOptions::default()
        };
        cluster.kernel_with(&options).await
    };
    let (one, other) = (project(&cluster, "one").await, project(&cluster, "other").await);
    let mut notebook = one.notebook(cluster.client());
    // Nothing may be installed for the Python that all projects share, whatever is wrong.
    let place = notebook.value("__import__('sys').prefix").await;
    let environments = cluster.state_dir().join("environments");
    assert!(
        place
            .as_str()
            .is_some_and(|place| place.starts_with(&*environments.to_string_lossy())),
        "{place}"
    );
    notebook.ok(WHEEL).await;
    notebook.ok("install('1.0')").await;
    one.handover(None).await;
    notebook.ok("import hello; greeting = hello.Greeting()").await;
    let found = json!(["hello 1.0", "1.0", ["hello 1.0"]]);
    assert_eq!(notebook.value(FOUND).await, found);

    cluster.kill_9_everything().await;
    cluster.up().await;
    assert_eq!(one.notebook(cluster.client()).value(FOUND).await, found);
    let again = project(&cluster, "one").await;
    assert_eq!(
        again
            .notebook(cluster.client())
            .value("__import__('hello').VERSION")
            .await,
        json!("1.0")
    );
    let mut elsewhere = other.notebook(cluster.client());
    assert_eq!(
        elsewhere
            .value("__import__('importlib.util').util.find_spec('hello') is None")
            .await,
        json!(true)
    );
}

#[tokio::test]
async fn heavy_packages_are_on_every_host_that_runs_the_next_cell() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let mut hosts = Hosts::with_disks(100).await;
    let kernel = hosts.kernel().await;
    let mut notebook = kernel.notebook(hosts.client_of(&hosts.names()));
    let mut turns = hosts.names().into_iter().cycle();
    for code in [
        WHEEL,
        "install('1.0')",
        "import hello; greeting = hello.Greeting()",
        "assert greeting.text == 'hello 1.0'",
    ] {
        notebook.ok(code).await;
        kernel.handover(turns.next()).await;
    }
    assert_eq!(notebook.value(FOUND).await, json!(["hello 1.0", "1.0", ["hello 1.0"]]));

    // An update with 20 MB, and at once the host is lost that has installed it. Processes that run keep what they have imported.
    notebook
        .ok("import os; install('2.0', weights=os.urandom(20_000_000))")
        .await;
    let executor = kernel.executor().await;
    let executor = hosts
        .names()
        .into_iter()
        .find(|name| *name == executor)
        .expect("one of them");
    hosts.kill_9(executor);
    assert_eq!(notebook.value(FOUND).await, json!(["hello 1.0", "2.0", ["hello 2.0"]]));

    // They outlive a restart of the kernel.
    let client = hosts.client_of(&hosts.others(executor));
    client.restart(&kernel.id).await.expect("the kernel restarts");
    notebook.ok("import hello; greeting = hello.Greeting()").await;
    let new = json!(["hello 2.0", "2.0", ["hello 2.0"]]);
    assert_eq!(notebook.value(FOUND).await, new);

    // The host comes back with an empty disk.
    hosts.forget(executor);
    hosts.boot(executor);
    hosts.whole().await;
    kernel.settled().await;
    kernel.handover(Some(executor)).await;
    assert_eq!(notebook.value(FOUND).await, new);

    // A new notebook of the project has them, on whichever host it runs.
    let other = hosts.kernel().await;
    let mut second = other.notebook(hosts.client_of(&hosts.names()));
    second.ok("import hello; greeting = hello.Greeting()").await;
    for name in hosts.names() {
        other.handover(Some(name)).await;
        assert_eq!(second.value(FOUND).await, new);
    }
    second.ok("!pip uninstall -q -y hello").await;
    other.handover(None).await;
    assert_eq!(
        second
            .value("get_ipython().getoutput('pip list 2>&1 | grep -c hello')")
            .await,
        json!(["0"])
    );
    hosts.end().await;
}

#[tokio::test]
async fn heavy_packages_reach_hosts_where_no_session_of_the_project_has_been() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let hosts = Hosts::with_disks_and_single_replicas(100).await;
    let (first, mut one) = notebook_on(&hosts, "h1").await;
    one.ok(&format!(
        "{WHEEL}import os; install('1.0', weights=os.urandom(9_000_000))"
    ))
    .await;
    first.delete().await;
    let (_, mut second) = notebook_on(&hosts, "h2").await;
    second.ok("import hello; greeting = hello.Greeting()").await;
    assert_eq!(second.value(FOUND).await, json!(["hello 1.0", "1.0", ["hello 1.0"]]));

    // A notebook that runs has with its next cell what another one updates and uninstalls.
    let (_, mut third) = notebook_on(&hosts, "h3").await;
    third.ok(&format!("{WHEEL}install('2.0')")).await;
    assert_eq!(second.value(FOUND).await, json!(["hello 1.0", "2.0", ["hello 2.0"]]));
    second.ok("!pip uninstall -q -y hello").await;
    assert_eq!(
        third.value("__import__('shutil').which('hello-say')").await,
        json!(null)
    );
    hosts.end().await;
}
