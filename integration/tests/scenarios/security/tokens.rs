//! Neither a user's files nor a join token lead to the cluster's token.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use nbos::client::UserRole;
use nbos_integration::{Cluster, Fleet, LONG, Person, SHORT, Shape, holds};
use serde_json::json;

use crate::jupyter::servers::{alone, git, notebook, with_extensions};
use crate::support::visitors::{Browser, all_serve};

fn write(file: &Path, text: &str) {
    fs::create_dir_all(file.parent().expect("a folder")).expect("it is made");
    fs::write(file, text).expect("a file");
    fs::set_permissions(file, fs::Permissions::from_mode(0o755)).expect("it can run");
}

#[tokio::test]
async fn heavy_an_export_runs_nothing_of_its_users() {
    for confined in ["", "[gateway]\nconfine_servers = true\n"] {
        let mut cluster = Cluster::shaped(alone(confined)).await;
        let (ada, home) = (Person::at(&cluster, "h1", "ada").await, cluster.path("users/ada"));
        for template in [
            "lab/index.html.j2",
            "markdown/index.md.j2",
            "script/script.j2",
            "base/null.j2",
        ] {
            for folder in ["", ".local/share/jupyter/nbconvert/templates"] {
                write(&home.join(folder).join(template), "MARKER-{{ 6 * 7 }}");
            }
        }
        for module in [
            "jupyter_server_config.py",
            ".jupyter/jupyter_server_config.py",
            "sitecustomize.py",
        ] {
            write(&home.join(module), &format!("open({:?}, 'w')", home.join("ran")));
        }
        let metadata = json!({"language_info": {"name": "python", "nbconvert_exporter": "builtins.print"}});
        write(
            &home.join("a.ipynb"),
            &notebook("her_rate", &metadata)["content"].to_string(),
        );
        let mut browser = Browser::at(cluster.node("h1").gateway_address());
        for format in ["html", "markdown", "script"] {
            let page = browser
                .open(&format!("/nbconvert/{format}/a.ipynb?token={}", ada.token))
                .await;
            page.is(200, "her_rate");
            assert!(!page.0.contains("MARKER") && !home.join("ran").exists());
        }
        cluster.stop().await;
    }
}

#[tokio::test]
async fn heavy_each_users_server_has_a_home_of_its_own() {
    let Some(interpreter) = with_extensions() else { return };
    let common = tempfile::tempdir().expect("a directory");
    let variables = format!("[kernel.env]\nHOME = {0:?}\nXDG_CACHE_HOME = {0:?}\n", common.path());
    let mut cluster = Cluster::shaped(Shape {
        pages: true,
        interpreter: Some(interpreter),
        ..alone(&variables)
    })
    .await;
    for name in ["ada", "bob"] {
        let (user, home) = (
            Person::at(&cluster, "h1", name).await,
            cluster.path(&format!("users/{name}")),
        );
        let said = hook_says(&user.client, &home, "echo $HOME $XDG_CACHE_HOME $JUPYTER_TOKEN").await;
        assert_eq!(Path::new(said.trim()), home);
    }
    let said = hook_says(&cluster.client(), &cluster.path(""), "echo $HOME").await;
    assert_eq!(Path::new(said.trim()), common.path());
    cluster.stop().await;
}

/// The output of a script that Git runs when its panel makes a commit.
async fn hook_says(client: &nbos::client::Client, home: &Path, script: &str) -> String {
    let work = home.join("work");
    write(
        &work.join(".git/hooks/pre-commit"),
        &format!("#!/bin/sh\nexec >said 2>&1\n{script}\nexit 0\n"),
    );
    write(&work.join("a.txt"), "a");
    for line in [
        "init",
        "config user.name A",
        "config user.email a@example.org",
        "add a.txt",
    ] {
        git(&work, &line.split(' ').collect::<Vec<_>>());
    }
    client
        .post("/git/work/commit", &json!({"commit_msg": "A"}), LONG)
        .await
        .expect("a commit");
    fs::read_to_string(work.join("said")).expect("the hook has run")
}

#[tokio::test]
async fn heavy_a_hook_at_a_gateway_without_cells_reaches_only_its_users_home() {
    let Some(interpreter) = with_extensions() else { return };
    let mut cluster = Cluster::prepared(&Shape {
        nodes: 2,
        pages: true,
        interpreter: Some(interpreter),
        ..alone("")
    });
    let config = cluster.path("cluster.toml");
    let mut tables: toml::Table = fs::read_to_string(&config).expect("a file").parse().expect("TOML");
    let gateway = tables["node"][1].as_table_mut().expect("h2");
    gateway.insert("roles".to_owned(), vec!["gateway"].into());
    gateway.remove("gpus");
    fs::write(&config, tables.to_string()).expect("it is written");
    cluster.up().await;
    all_serve(&cluster).await;
    let (ada, of_bob) = (Person::at(&cluster, "h2", "ada").await, cluster.path("users/bob/notes"));
    write(&of_bob, "his");
    let token = cluster.state_dir().join("secrets/token");
    let tries = [
        "cat a.txt".to_owned(),
        format!("cat {token:?}"),
        format!("ln -s {token:?} link; cat link"),
        format!("ln {token:?} copy"),
        format!("cat /proc/{}/environ", cluster.node("h2").pid()),
        format!("cat {of_bob:?}"),
        format!("echo >>{config:?}"),
    ];
    let script = tries.map(|line| format!("({line}) >/dev/null 2>&1 && printf y || printf n"));
    assert_eq!(
        hook_says(&ada.client, &cluster.path("users/ada"), &script.join("\n")).await,
        "ynnnnnn"
    );
    let made = ada
        .client
        .post("/api/contents", &json!({"type": "notebook", "ext": ".md"}), LONG)
        .await;
    assert_eq!(made.expect("jupytext works there")["path"], "Untitled.md");
    cluster.stop().await;
}

#[tokio::test]
async fn a_join_token_gives_only_its_roles_and_can_be_withdrawn() {
    const TOKENS: &str = "/api/cluster/join-tokens";
    let mut fleet = Fleet::found(&["h1"], "[cluster]\nreplicas = 1\n").await;
    let boss = fleet
        .client()
        .add_token("boss", UserRole::Admin)
        .await
        .expect("a token");
    let boss = fleet.client_with(&["h1"], &boss.token.expect("its secret"));
    holds("the level has risen", LONG, async || {
        boss.get("/api/cluster/versions", SHORT)
            .await
            .is_ok_and(|it| it["level"].as_u64() > Some(1))
    })
    .await;
    let of_boss = boss.add_join_token(LONG * 9, 1).await.expect("a join token").token;
    fleet.begin_join("h2", "gateway", &of_boss);
    fleet.ends_with("h2", "NB0230").await;
    let refused = boss
        .post(TOKENS, &json!({"seconds": 60, "uses": 1, "roles": ["gateway"]}), SHORT)
        .await;
    assert!(format!("{refused:?}").contains("cluster's own token"), "{refused:?}");

    let listed = boss.get(TOKENS, SHORT).await.expect("a list")[0].take();
    assert_eq!(
        (&listed["roles"], &listed["uses_left"]),
        (&json!(["control", "host"]), &json!(1))
    );
    let id = listed["id"].as_str().expect("an id");
    assert!(fleet.join_token(&["--list"]).await.contains(id));
    fleet.join_token(&["--withdraw", id]).await;
    assert_eq!(fleet.nbos(&["join-token", "--withdraw", id]).await.code, Some(1));
    fleet.begin_join("h3", "host", &of_boss);
    fleet.ends_with("h3", "NB0221").await;

    let for_gateway = fleet.join_token(&["--roles", "gateway"]).await;
    fleet.begin_join("h4", "control,gateway", &for_gateway);
    fleet.ends_with("h4", "NB0230").await;
    assert!(
        ["h2", "h3", "h4"]
            .iter()
            .all(|name| !fleet.state_dir(name).join("secrets").exists())
    );
    fleet.begin_join("h4", "gateway", &for_gateway);
    fleet.is_up("h4").await;
}
