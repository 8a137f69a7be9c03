//! nbos in JupyterLab's page, and the front-end extensions that projects install.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use nbos_integration::{
    Cells, Cluster, Hosts, Http, Isolation, LONG, Person, SHORT, Shape, Walled, eventually, this_test,
};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::jupyter::pages::{browse, python, with_pages};
use crate::support::visitors::Browser;

/// `install(NAME, …)` installs a wheel with an extension. Its script is JSON, and longer than one piece of a host's answer.
const WHEEL: &str = r#"
import json, os, sys, zipfile
def install(name, version="1", **about):
    info, path = f"{name}-{version}.dist-info", f"{name}-{version}-py3-none-any.whl"
    own = f"{name}-{version}.data/data/share/jupyter/labextensions/@test/{name}"
    about["_build"] = {"load": f"static/entry.{version}.js", "extension": "./extension"}
    files = {
        f"{own}/package.json": json.dumps({"name": f"@test/{name}", "jupyterlab": about}),
        f"{own}/static/entry.{version}.js": json.dumps({"text": version * 1_200_000}),
        f"{own}/schemas/@test/{name}/plugin.json": json.dumps({"title": name}),
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n",
        f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
    }
    with zipfile.ZipFile(path, "w") as archive:
        for file, content in files.items():
            archive.writestr(file, content)
        archive.writestr(f"{info}/RECORD", "".join(f"{file},,\n" for file in [*files, f"{info}/RECORD"]))
    get_ipython().run_line_magic("pip", "install -q --no-index --disable-pip-version-check " + path)
"#;

const SCRIPT: &str = "/lab/extensions/@test/dial/static/entry.1.js";
const SETTINGS: &str = "/lab/api/settings/@test/dial:plugin";

/// The configuration in a page of JupyterLab, once the gateway has JupyterLab's files.
async fn config(address: &str, token: &str, page: &str) -> Value {
    eventually("the gateway serves the page", LONG, async || {
        let request = format!("GET {page} HTTP/1.0\r\nHost: {address}\r\nAuthorization: token {token}\r\n\r\n");
        let (mut stream, mut text) = (tokio::net::TcpStream::connect(address).await.ok()?, String::new());
        stream.write_all(request.as_bytes()).await.ok()?;
        stream.read_to_string(&mut text).await.ok()?;
        let (_, config) = text.split_once("application/json\">")?;
        serde_json::from_str(config.split_once("</script>")?.0).ok()
    })
    .await
}

/// The first scripts of the test's extensions in a page.
async fn loaded(address: &str, token: &str, page: &str) -> Vec<String> {
    let config = config(address, token, page).await;
    let all = config["federated_extensions"].as_array().expect("a list").iter();
    let script = |it: &Value| {
        Some(format!(
            "{}/{}",
            it["name"].as_str()?.strip_prefix("@test/")?,
            it["load"].as_str()?
        ))
    };
    all.filter_map(script).collect()
}

/// A page asks so when it has a kernel, and after an installation.
async fn look(http: &Http) {
    let answers = async || (http.send("POST", "/lab/api/extensions", b"{}").await.status == 200).then_some(());
    eventually("the gateway has JupyterLab", LONG, answers).await;
}

async fn stderr(cells: &mut Cells, code: &str) -> String {
    cells.run(&nbos::client::Execute::new(code)).await.stderr()
}

async fn has_script(http: &Http) -> bool {
    http.send("GET", SCRIPT, b"").await.body == json!({"text": "1".repeat(1_200_000)})
}

#[tokio::test(flavor = "multi_thread")]
async fn heavy_the_extensions_of_a_project_are_in_its_owners_pages_only() {
    let mut cluster = Cluster::shaped(Shape {
        pages: true,
        ..Shape::default()
    })
    .await;
    let (at, admin) = (cluster.node("h2").gateway_address(), cluster.connection().token);
    let (ada, bob) = (
        Person::at(&cluster, "h2", "ada").await,
        Person::at(&cluster, "h2", "bob").await,
    );
    let (kernel, mut cells) = ada.opens("a.ipynb").await;
    cells.ok(WHEEL).await;
    let said = stderr(
        &mut cells,
        "install('dial', disabledExtensions=['@jupyterlab/toc-extension'])",
    )
    .await;
    assert!(said.contains("NB0570") && said.contains("@test/dial"), "{said}");
    assert_eq!(stderr(&mut cells, "pass").await, "");

    look(&ada.http).await;
    assert_eq!(loaded(&at, &ada.token, "/lab").await, ["dial/static/entry.1.js"]);
    let disabled = config(&at, &ada.token, "/lab").await["disabledExtensions"].to_string();
    assert!(disabled.contains("@jupyterlab/toc-extension"), "{disabled}");
    assert!(loaded(&at, &ada.token, "/lab?extensions=cluster").await.is_empty());
    assert!(has_script(&ada.http).await);
    // A link to one of her files must not run in the gateway's origin.
    let link = format!("/lab/extensions/@test/dial/package.json?token={}", ada.token);
    Browser::at(at.clone())
        .open(&link)
        .await
        .is(200, "sandbox allow-scripts");
    assert_eq!(
        ada.http.send("GET", SETTINGS, b"").await.body["schema"]["title"],
        "dial"
    );
    assert_eq!(ada.http.send("PUT", SETTINGS, br#"{"raw": "{}"}"#).await.status, 204);

    // The admin's kernel in her folder has her packages, and the admin's page must not.
    let of_admin = Http::new(at.clone(), &admin);
    let session = json!({"path": "users/ada/b.ipynb"}).to_string();
    assert_eq!(
        of_admin.send("POST", "/api/sessions", session.as_bytes()).await.status,
        201
    );
    for (token, http) in [(&bob.token, &bob.http), (&admin, &of_admin)] {
        look(http).await;
        assert!(loaded(&at, token, "/lab/tree/users/ada/b.ipynb").await.is_empty());
        for path in [SCRIPT, SETTINGS] {
            assert_eq!(http.send("GET", path, b"").await.status, 404, "{path}");
        }
    }

    let traps = "own = sys.prefix + '/share/jupyter/labextensions/@test/dial/'
open('outside.js', 'w').write('{}'); os.mkfifo(own + 'pipe.js')
os.symlink(os.path.abspath('outside.js'), own + 'link.js'); os.symlink(os.getcwd(), own + 'folder')";
    cells.ok(traps).await;
    for file in [
        "link.js",
        "folder/outside.js",
        "pipe.js",
        "static",
        "../../../../../pyvenv.cfg",
    ] {
        let answer = ada
            .http
            .send("GET", &format!("/lab/extensions/@test/dial/{file}"), b"")
            .await;
        assert_eq!(answer.status, 404, "{file}");
    }

    kernel.delete().await;
    assert_eq!(loaded(&at, &ada.token, "/lab").await, ["dial/static/entry.1.js"]);
    assert!(has_script(&ada.http).await);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn heavy_a_page_follows_the_projects_of_its_user() {
    let shape = Shape {
        pages: true,
        ..Shape::default()
    };
    let mut cluster = Cluster::shaped(shape).await;
    let (at, ada) = (
        cluster.node("h1").gateway_address(),
        Person::at(&cluster, "h1", "ada").await,
    );
    let (_, mut one) = ada.opens("a.ipynb").await;
    one.ok(&format!("{WHEEL}\ninstall('dial'); os.mkdir('other')")).await;
    let said = stderr(&mut one, "install('served', discovery={'server': {}})").await;
    assert!(said.contains("NB0571") && !said.contains("NB0570"), "{said}");
    look(&ada.http).await;
    assert_eq!(loaded(&at, &ada.token, "/lab").await, ["dial/static/entry.1.js"]);

    let (_, mut other) = ada.opens("other/b.ipynb").await;
    other.ok(&format!("{WHEEL}\ninstall('dial', '2')")).await;
    for (page, version) in [("/lab", 1), ("/lab/tree/other/b.ipynb", 2), ("/lab/tree/a.ipynb", 1)] {
        assert_eq!(
            loaded(&at, &ada.token, page).await,
            [format!("dial/static/entry.{version}.js")]
        );
    }
    for cells in [&mut one, &mut other] {
        cells.ok("%pip uninstall -qy dial").await;
    }
    assert!(loaded(&at, &ada.token, "/lab").await.is_empty());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn heavy_an_isolated_user_gets_the_extensions_in_their_home() {
    let Some(walled) = Walled::with_pages(1, "user").await else {
        return;
    };
    let ada = walled.user("ada").await;
    let (_, mut cells) = walled.session(&ada, "python3").await;
    cells.ok(&format!("{WHEEL}\ninstall('dial')")).await;
    let look = async || ada.post("/lab/api/extensions", &json!({}), SHORT).await.ok();
    let found = eventually("the gateway has JupyterLab", LONG, look).await;
    assert_eq!(found[0]["name"], "@test/dial");
    assert!(ada.get(SCRIPT, SHORT).await.expect("the script") == json!({"text": "1".repeat(1_200_000)}));
}

#[tokio::test]
async fn heavy_an_extension_reaches_gateways_on_other_machines() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let hosts = Hosts::with_disks_and_single_replicas(100).await;
    let mut notebook = hosts.kernel().await.notebook(hosts.client_of(&hosts.names()));
    notebook.ok(&format!("{WHEEL}\ninstall('dial')")).await;
    for name in hosts.names() {
        let client = hosts.client_of(&[name]);
        let found = client.post("/lab/api/extensions", &json!({}), SHORT).await;
        assert_eq!(found.expect("a list")[0]["name"], "@test/dial");
        let script = client.get(SCRIPT, SHORT).await.expect("the script");
        assert!(script == json!({"text": "1".repeat(1_200_000)}), "{name}");
    }
    hosts.end().await;
}

#[tokio::test]
async fn heavy_the_admins_overrides_are_the_defaults_of_settings() {
    let Some(python) = python("python-tests") else {
        return println!("skipped: it needs the environments that .ci/python makes");
    };
    let prefix = tempfile::tempdir().expect("a directory");
    let (interpreter, settings) = (
        prefix.path().join("bin/python"),
        prefix.path().join("share/jupyter/lab/settings"),
    );
    for dir in [&prefix.path().join("bin"), &settings] {
        fs::create_dir_all(dir).expect("a directory");
    }
    fs::write(&interpreter, format!("#!/bin/sh\nexec {python:?} \"$@\"\n")).expect("a script");
    fs::set_permissions(&interpreter, fs::Permissions::from_mode(0o755)).expect("its mode");
    let id = "@jupyterlab/apputils-extension:themes";
    fs::write(
        settings.join("overrides.json"),
        json!({id: {"theme": "JupyterLab Dark"}}).to_string(),
    )
    .expect("a file");
    let mut cluster = Cluster::shaped(Shape {
        pages: true,
        interpreter: Some(interpreter),
        ..Shape::default()
    })
    .await;
    config(
        &cluster.node("h1").gateway_address(),
        &cluster.connection().token,
        "/lab",
    )
    .await;
    let found = cluster
        .client_of("h1")
        .get(&format!("/lab/api/settings/{id}"), SHORT)
        .await;
    let theme = &found.expect("the settings")["schema"]["properties"]["theme"];
    assert_eq!(
        (&theme["default"], &theme["type"]),
        (&json!("JupyterLab Dark"), &json!("string"))
    );
    cluster.stop().await;
}

async fn in_a_browser(steps: &[&str]) {
    let Some((driver, mut cluster)) = with_pages().await else {
        return;
    };
    for step in steps {
        browse(&driver, &cluster, step, "h1").await;
    }
    cluster.stop().await;
}

/// The status item, the choice of GPUs, a cell's GPU time, notices in both themes, a long cell's end, and a gateway that is away.
#[tokio::test(flavor = "multi_thread")]
async fn heavy_the_page_shows_nbos() {
    in_a_browser(&["lab:status", "lab:away"]).await;
}

/// The packages come from the package index.
#[tokio::test(flavor = "multi_thread")]
async fn heavy_real_widgets_work_after_one_installation_and_a_reload() {
    in_a_browser(&["lab:widgets"]).await;
}
