//! Folders that groups of users share.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};

use nbos::client::Execute;
use nbos_integration::{Answer, Cluster, LONG, Person, SHORT, Walled, holds};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::jupyter::servers::alone;

/// `can(f, …)` says whether the system allows a call.
const CAN: &str = "
import os
def can(call, *arguments):
    try: call(*arguments)
    except OSError: return False
    return True
";

/// Ada writes to `data`, which all read. Only she reads `grades`, although its modes would let every account in.
fn folders() -> (TempDir, String) {
    let dir = tempfile::tempdir().expect("a directory");
    let [data, grades, missing] = ["closed/data", "grades", "missing"].map(|name| dir.path().join(name));
    for folder in [&data, &grades] {
        fs::create_dir_all(folder).expect("a folder");
        fs::write(folder.join("a.txt"), "first").expect("a file");
    }
    for (name, mode) in [
        ("", 0o755),
        ("closed", 0o700),
        ("closed/data", 0o755),
        ("closed/data/a.txt", 0o644),
    ] {
        fs::set_permissions(dir.path().join(name), Permissions::from_mode(mode)).expect("a mode");
        // Only root can give files away, and only root runs the isolated scenarios.
        let _ = chown(dir.path().join(name), Some(Walled::ACCOUNT), Some(Walled::ACCOUNT));
    }
    let tables = format!(
        "visible = [{:?}]\n[users]\ngroups.staff = ['ada']\n[shared]\ndata = {{path = {data:?}, read = ['*'], write = ['staff']}}\n\
         grades = {{path = {grades:?}, read = ['staff']}}\nmissing = {{path = {missing:?}, write = ['*']}}\n",
        dir.path()
    );
    (dir, tables)
}

async fn ask(user: &Person, method: &str, path: &str, body: Value) -> Answer {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    user.http
        .send(method, &format!("/api/contents/{path}"), body.as_bytes())
        .await
}

/// Bob has links of his own: `mine` to `data`, and `peek` to `grades`.
async fn the_file_browser_keeps_the_rights(dir: &TempDir, ada: &Person, bob: &Person) {
    assert_eq!(bob.saves("own.txt", "his").await, 201);
    for folder in ["shared/data", "mine"] {
        let file = &format!("{folder}/a.txt");
        let model = ask(bob, "GET", file, Value::Null).await.body;
        assert_eq!(
            (&model["content"], &model["writable"]),
            (&json!("first"), &json!(false))
        );
        for (method, path, body) in [
            (
                "PUT",
                file.as_str(),
                json!({"type": "file", "format": "text", "content": "x"}),
            ),
            (
                "PUT",
                file,
                json!({"type": "file", "format": "text", "content": "x", "chunk": 1}),
            ),
            ("POST", folder, json!({"type": "notebook"})),
            ("POST", folder, json!({"copy_from": "own.txt"})),
            ("POST", &format!("{file}/checkpoints"), Value::Null),
            ("PATCH", file, json!({"path": "taken.txt"})),
            ("PATCH", "own.txt", json!({"path": format!("{folder}/own.txt")})),
            ("DELETE", file, Value::Null),
        ] {
            assert_eq!(ask(bob, method, path, body).await.status, 403, "{method} {path}");
        }
        assert_eq!(ask(bob, "POST", "", json!({"copy_from": file})).await.status, 201);
    }
    assert_eq!(
        fs::read_dir(dir.path().join("closed/data"))
            .expect("the folder")
            .count(),
        1
    );
    for (user, path, status) in [
        (ada, "shared/grades", 200),
        (bob, "shared/grades", 404),
        (bob, "peek", 404),
    ] {
        assert_eq!(
            ask(user, "GET", &format!("{path}/a.txt"), Value::Null).await.status,
            status,
            "{path}"
        );
    }
    assert_eq!(ada.saves("shared/data/b.txt", "hers").await, 201);
    assert_eq!(ask(bob, "GET", "mine/b.txt", Value::Null).await.body["content"], "hers");
    for (method, path, body) in [
        ("POST", "shared/data/b.txt/checkpoints", Value::Null),
        ("PATCH", "shared/data/b.txt", json!({"path": "b.txt"})),
        ("POST", "shared/data", json!({"copy_from": "b.txt"})),
        ("PATCH", "b.txt", json!({"path": "shared/data/back.txt"})),
        ("POST", "shared/data/back.txt/checkpoints/checkpoint", Value::Null),
    ] {
        let answer = ask(ada, method, path, body).await;
        assert!(answer.status < 300, "{method} {path}: {}", answer.body);
    }
    assert_eq!(ask(ada, "DELETE", "shared/data/b.txt", Value::Null).await.status, 204);
    assert!(dir.path().join("closed/data/.Trash/files/b.txt").exists());
}

fn links(dir: &TempDir) -> String {
    format!(
        "{CAN}os.symlink('shared/data', 'mine'); os.symlink({:?}, 'peek')",
        dir.path().join("grades")
    )
}

#[tokio::test]
async fn without_isolation_the_file_browser_keeps_the_rights() {
    let (dir, tables) = folders();
    let mut cluster = Cluster::shaped(alone(&format!("[kernel]\n{tables}"))).await;
    let (ada, bob) = (
        Person::at(&cluster, "h1", "ada").await,
        Person::at(&cluster, "h1", "bob").await,
    );
    bob.opens("a.ipynb").await.1.ok(&links(&dir)).await;
    the_file_browser_keeps_the_rights(&dir, &ada, &bob).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_node_refuses_to_share_its_own_directories() {
    let mut cluster = Cluster::prepared(&alone(""));
    cluster.configure(&alone(&format!(
        "[shared.all]\npath = {:?}\nread = ['*']\n",
        cluster.path("")
    )));
    let ended = cluster.nbos(&["up"]).await;
    assert!(
        ended.code != Some(0) && format!("{ended:?}").contains("NB0590"),
        "{ended:?}"
    );
}

async fn isolated_users_have_their_rights(level: &str) {
    let (dir, tables) = folders();
    let Some(walled) = Walled::start(1, level, &tables).await else {
        return;
    };
    let (ada, bob) = (walled.person("ada").await, walled.person("bob").await);
    let (_, mut his) = bob.opens("a.ipynb").await;
    his.ok(&links(&dir)).await;
    assert_eq!(his.value("open('shared/data/a.txt').read()").await, "first");
    for call in [
        "open, 'shared/data/a.txt', 'a'",
        "open, 'mine/new', 'w'",
        "os.chmod, 'mine/a.txt', 0o666",
        "os.link, 'mine/a.txt', 'hard'",
        "os.rename, 'mine/a.txt', 'moved'",
        "open, 'peek/a.txt'",
    ] {
        assert_eq!(his.value(&format!("can({call})")).await, false, "{call}");
    }
    the_file_browser_keeps_the_rights(&dir, &ada, &bob).await;
    // Her notebook works in the folder. A link from there into her home leads nobody else in.
    let (kernel, mut hers) = ada.opens("shared/data/b.ipynb").await;
    assert_eq!(ada.saves("diary", "private").await, 201);
    hers.ok(&format!(
        "{CAN}open('a.txt', 'w').write('second'); os.symlink(os.path.expanduser('~/diary'), 'diary')"
    ))
    .await;
    assert_eq!(
        his.value("[open('mine/a.txt').read(), can(open, 'mine/diary')]").await,
        json!(["second", false])
    );
    assert_eq!(ask(&bob, "GET", "mine/diary", Value::Null).await.status, 404);
    assert_eq!(
        ada.saves("shared/data/diary", "a link there may be another user's")
            .await,
        404
    );
    let own = crate::files::renaming::open(&walled.admin(), "shared/grades/a.ipynb").await;
    let code =
        format!("{CAN}print(*os.environ['HOME'].split('/')[-2:], open('a.txt').read(), can(open, 'a.txt', 'a'))");
    assert_eq!(
        own.notebook(walled.admin()).ok(&code).await,
        "users admin first False\n"
    );
    let change = json!({"group": {"name": "staff", "members": ["bob"]}});
    walled
        .admin()
        .post("/api/cluster/settings", &change, SHORT)
        .await
        .expect("new members");
    holds("ada only reads", SHORT, async || {
        ada.saves("shared/data/c.txt", "").await == 403
    })
    .await;
    ada.client
        .post(&format!("/api/kernels/{}/restart", kernel.id), &json!({}), LONG)
        .await
        .expect("a restart");
    assert_eq!(
        hers.ok(&format!("{CAN}print(can(open, 'a.txt'), can(open, 'a.txt', 'a'))"))
            .await,
        "True False\n"
    );
}

#[tokio::test]
async fn isolated_users_have_their_rights_also_through_links() {
    isolated_users_have_their_rights("user").await;
}

#[tokio::test]
async fn heavy_a_sandbox_has_the_same_rights() {
    isolated_users_have_their_rights("sandbox").await;
}

/// A walk of the folder would show in Python's audit events, and in a notice about too many files.
#[tokio::test]
async fn heavy_no_cell_walks_or_copies_a_folder_of_200_000_files() {
    let (dir, tables) = folders();
    let Some(walled) = Walled::start(3, "user", &tables).await else {
        return;
    };
    for folder in (0..200).map(|number| dir.path().join(format!("closed/data/{number}"))) {
        fs::create_dir(&folder)
            .and_then(|()| fs::write(folder.join("0"), "x"))
            .expect("a file");
        (1..1_000).for_each(|name| fs::hard_link(folder.join("0"), folder.join(name.to_string())).expect("a name"));
    }
    let counter = "import os, sys\nsys.addaudithook(lambda event, _, os=os: event in ('os.scandir', 'os.listdir') and os.write(99, b'.'))";
    let ada = walled.person("ada").await;
    ada.saves("work/a.txt", "").await;
    for notebook in ["a.ipynb", "work/a.ipynb", "shared/data/a.ipynb"] {
        let (kernel, mut cells) = ada.opens(notebook).await;
        cells
            .ok(&format!("import os; os.dup2(os.memfd_create('looks'), 99)\n{counter}"))
            .await;
        let code = "os.symlink(os.path.expanduser('~/shared/data'), 'data'); open('data/7.txt', 'w').write(open('data/7/7').read());";
        let outcome = cells.run(&Execute::new(code)).await;
        assert!(
            outcome.is_ok() && outcome.stderr().is_empty(),
            "{notebook}: {outcome:?}"
        );
        let looks = cells.value("os.fstat(99).st_size").await;
        assert!(looks.as_u64() < Some(200), "{notebook}: {looks} folders were listed");
        kernel.handover(None).await;
        assert_eq!(cells.value("open('data/7.txt').read()").await, "x");
        kernel.delete().await;
    }
    assert_eq!(ada.saves("shared/data/8.txt", "y").await, 201);
    // The copying would have left its mark in the folder.
    let names = fs::read_dir(dir.path().join("closed/data"))
        .expect("the folder")
        .flatten();
    assert_eq!(
        names
            .filter(|it| it.file_name().as_encoded_bytes().starts_with(b"."))
            .count(),
        0
    );
}
