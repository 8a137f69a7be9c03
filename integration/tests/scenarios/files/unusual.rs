//! Files that are not like most: hidden ones, hard links, those named like routes, and notebooks without cell ids.

use std::fs;
use std::path::Path;

use nbos::client::Execute;
use nbos_integration::{Cluster, Http, LONG};
use serde_json::{Value, json};

use crate::files::renaming::{notebook, open, serving, write};

async fn status(http: &Http, method: &str, path: &str, body: &Value) -> u16 {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    http.send(method, &format!("/api/contents/{path}"), body.as_bytes())
        .await
        .status
}

fn text(content: &str) -> Value {
    json!({"type": "file", "format": "text", "content": content})
}

#[tokio::test]
async fn unusual_files_are_served_like_others() {
    let (cluster, root, http) = serving(1, "allow_hidden = true\n[cluster]\nreplicas = 1\n").await;
    names_of_routes_are_names_of_files(&http, &root).await;
    hard_links_stay(&http, &root).await;
    hidden_files_are_served_but_not_the_gateways_own(&cluster, &http, &root).await;
    cells_without_ids_get_their_outputs(&cluster, &root).await;
}

async fn names_of_routes_are_names_of_files(http: &Http, root: &Path) {
    for name in ["checkpoints", "trust"] {
        let folder = format!("proj/{name}");
        write(&root.join(&folder).join("sub/old.txt"), "");
        let listed = http
            .send("GET", &format!("/api/contents/{folder}?content=1"), b"")
            .await;
        assert_eq!(listed.body["content"][0]["name"], "sub", "{listed:?}");
        for (method, path, body, expected) in [
            ("PUT", "/a%20b.txt", text("x"), 201),
            ("GET", "/a%20b.txt", Value::Null, 200),
            ("POST", "/a%20b.txt/checkpoints", Value::Null, 201),
            ("DELETE", "/a%20b.txt/checkpoints/checkpoint", Value::Null, 204),
            ("PATCH", "/a%20b.txt", json!({"path": format!("{folder}/c d.txt")}), 200),
            ("DELETE", "/c%20d.txt", Value::Null, 204),
            ("DELETE", "/c%20d.txt", Value::Null, 404),
            ("POST", "", json!({"type": "notebook"}), 201),
            ("POST", "/sub", json!({"type": "notebook"}), 201),
            ("GET", "/sub/Untitled.ipynb", Value::Null, 200),
            ("PATCH", "", json!({"path": format!("{folder}-2")}), 200),
        ] {
            let got = status(http, method, &format!("{folder}{path}"), &body).await;
            assert_eq!(got, expected, "{method} {folder}{path}");
        }
        assert!(root.join(format!("{folder}-2/Untitled.ipynb")).exists());
    }
}

async fn hard_links_stay(http: &Http, root: &Path) {
    write(&root.join("one.txt"), "a long first text");
    fs::hard_link(root.join("one.txt"), root.join("two.txt")).expect("a link");
    let other = || fs::read_to_string(root.join("two.txt")).expect("the other name");
    assert_eq!(status(http, "PUT", "one.txt", &text("saved")).await, 200);
    assert_eq!(other(), "saved");
    assert_eq!(status(http, "POST", "one.txt/checkpoints", &Value::Null).await, 201);
    for (chunk, content) in [(1, "in "), (-1, "pieces")] {
        let mut piece = text(content);
        piece["chunk"] = json!(chunk);
        assert_eq!(status(http, "PUT", "one.txt", &piece).await, 200);
    }
    assert_eq!(other(), "in pieces");
    assert_eq!(
        status(http, "POST", "one.txt/checkpoints/checkpoint", &Value::Null).await,
        204
    );
    assert_eq!(other(), "saved");
    let mut names = fs::read_dir(root).expect("the folder").flatten();
    assert!(!names.any(|entry| entry.file_name().to_string_lossy().starts_with(".~")));
}

async fn hidden_files_are_served_but_not_the_gateways_own(cluster: &Cluster, http: &Http, root: &Path) {
    write(&root.join("dots/.github/ci.yml"), "");
    assert_eq!(status(http, "PUT", "dots/.env", &text("A=1")).await, 201);
    assert_eq!(status(http, "POST", "dots/.env/checkpoints", &Value::Null).await, 201);
    assert_eq!(status(http, "GET", "dots/.github/ci.yml", &Value::Null).await, 200);
    std::os::unix::fs::symlink(cluster.state_dir(), root.join("dots/.state")).expect("a link");
    assert_eq!(
        status(http, "GET", "dots/.state/secrets/token", &Value::Null).await,
        404
    );
    for own in [".ipynb_checkpoints/a-trusted", ".Trash/files/a", ".~nbos-1", ".nbos-1"] {
        let path = format!("dots/{own}");
        write(&root.join(&path), "");
        assert_eq!(status(http, "GET", &path, &Value::Null).await, 404, "{own}");
        assert_eq!(status(http, "PUT", &path, &text("x")).await, 400, "{own}");
        assert_eq!(status(http, "DELETE", &path, &Value::Null).await, 400, "{own}");
        assert_eq!(
            status(http, "PATCH", "dots/.env", &json!({"path": path})).await,
            400,
            "{own}"
        );
    }
    let listed = http.send("GET", "/api/contents/dots", b"").await.body;
    let names: Vec<&Value> = listed["content"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|it| &it["name"])
        .collect();
    assert_eq!(json!(names), json!([".env", ".github"]));
}

async fn cells_without_ids_get_their_outputs(cluster: &Cluster, root: &Path) {
    let (client, sources) = (cluster.client(), ["n = 0", "n += 1; print(n)", "n += 1; print(n)"]);
    write(&root.join("old.ipynb"), &notebook(4, &sources));
    let mut page = open(&client, "old.ipynb").await.visit().await;
    for (index, source) in sources.into_iter().enumerate() {
        let mut cell = Execute::new(source);
        // JupyterLab makes up ids, and does not save them.
        cell.metadata = json!({"cellId": format!("made-up-{index}")});
        assert!(page.run(&cell).await.is_ok());
    }
    for _ in 0..2 {
        let read = client.get("/api/contents/old.ipynb", LONG).await.expect("the notebook");
        let shown = |index: usize| read["content"]["cells"][index]["outputs"][0]["text"].clone();
        assert_eq!(
            json!([shown(1), shown(2), read["content"]["nbformat_minor"]]),
            json!(["1\n", "2\n", 4])
        );
    }
}
