use nbos_control::Command;
use nbos_protocol::Code;
use serde_json::{Value, json};

use super::fixture::{Fixture, TOKEN, run};
use super::http::{Answer, ask, with_token};

const HTML: &str = "accept: text/html\r\n";
const FORM: &str = "content-type: application/x-www-form-urlencoded\r\n";

fn header<'a>(answer: &'a Answer, name: &str) -> &'a str {
    let mut lines = answer.head.lines().filter_map(|line| line.split_once(": "));
    lines.find(|(found, _)| *found == name).map_or("", |(_, value)| value)
}

/// The header with which a browser sends its cookie back.
fn cookie(answer: &Answer) -> String {
    let cookie = header(answer, "set-cookie").split(';').next().unwrap_or_default();
    format!("cookie: {cookie}\r\n")
}

async fn logged_in(fixture: &Fixture) -> String {
    let answer = ask(
        fixture,
        "POST",
        "/login",
        FORM,
        &format!("token={TOKEN}&next=%2Flab%2Ftree%2Fa.ipynb"),
    )
    .await;
    assert_eq!((answer.status, header(&answer, "location")), (303, "/lab/tree/a.ipynb"));
    cookie(&answer)
}

#[test]
fn a_browser_logs_in_once() {
    run(|fixture| async {
        let first = ask(fixture, "GET", "/lab/tree/a.ipynb", HTML, "").await;
        assert_eq!(
            (first.status, header(&first, "location")),
            (302, "/login?next=%2flab%2ftree%2fa%2eipynb")
        );
        let form = ask(fixture, "GET", "/login?next=%2Flab%22%3E", HTML, "").await;
        assert!(
            form.status == 200 && form.text.contains("value=\"/lab&quot;>\""),
            "{}",
            form.text
        );
        let wrong = ask(fixture, "POST", "/login", FORM, "token=wrong&next=%2Flab").await;
        assert_eq!((wrong.status, header(&wrong, "set-cookie")), (401, ""));
        let away = ask(
            fixture,
            "POST",
            "/login",
            FORM,
            &format!("token={TOKEN}&next=%2F%2Fevil.example"),
        )
        .await;
        assert_eq!((away.status, header(&away, "location")), (303, "/"));

        let cookie = logged_in(fixture).await;
        let page = ask(fixture, "GET", "/lab/tree/a%20b.ipynb", &format!("{HTML}{cookie}"), "").await;
        assert_eq!(page.status, 200);
        assert!(
            page.head.contains("frame-ancestors 'self'") && page.head.contains("nosniff"),
            "{}",
            page.head
        );
        assert!(
            !page.text.contains(TOKEN) && page.text.contains("src=\"/static/lab/main.1a.js?v=1a\""),
            "{}",
            page.text
        );
        let config = page
            .text
            .split_once("application/json\">")
            .unwrap()
            .1
            .split_once("</script>")
            .unwrap()
            .0;
        let config: Value = serde_json::from_str(config).unwrap();
        assert_eq!(config["treePath"], "a b.ipynb");
        assert_eq!(config["quitButton"], false);
        assert_eq!(config["federated_extensions"][0]["name"], "@some/widgets");
        assert_eq!(config["federated_extensions"][1]["name"], "nbos");
        assert_eq!(config["federated_extensions"][2]["name"], "nbos-history");
        assert_eq!(config["federated_extensions"].as_array().unwrap().len(), 5);

        let link = ask(fixture, "GET", &format!("/?token={TOKEN}&x=1"), HTML, "").await;
        assert_eq!((link.status, header(&link, "location")), (302, "/?x=1"));
        assert!(header(&link, "set-cookie").contains("httponly; samesite=strict"));
    });
}

#[test]
fn the_cookie_is_for_own_pages_alone() {
    run(|fixture| async {
        let cookie = logged_in(fixture).await;
        let own = format!("{cookie}origin: http://test\r\n");
        assert_eq!(ask(fixture, "GET", "/api/kernels", &own, "").await.status, 200);
        assert_eq!(
            ask(fixture, "POST", "/api/sessions", &own, "{}").await.status,
            400,
            "it came in"
        );
        for other in ["origin: http://test:9999\r\n", "sec-fetch-site: same-site\r\n", ""] {
            let refused = ask(fixture, "POST", "/api/sessions", &format!("{cookie}{other}"), "{}").await;
            assert_eq!(
                (refused.status, &refused.body["code"]),
                (403, &json!(Code::ForeignOrigin)),
                "{other}"
            );
        }
        let out = ask(fixture, "GET", "/logout", &own, "").await;
        assert!(header(&out, "set-cookie").contains("max-age=0"));
    });
}

#[test]
fn files_are_sent_compressed_and_none_from_elsewhere() {
    run(|fixture| async {
        let own = format!("authorization: token {TOKEN}\r\n");
        let script = "/static/lab/main.1a.js?v=1a";
        assert_eq!(ask(fixture, "GET", script, &own, "").await.text, "plain");
        let compressed = ask(
            fixture,
            "GET",
            script,
            &format!("{own}accept-encoding: gzip, br\r\n"),
            "",
        )
        .await;
        assert_eq!(
            (compressed.text.as_str(), header(&compressed, "content-encoding")),
            ("compressed", "gzip")
        );
        assert!(
            header(&compressed, "content-type").contains("javascript"),
            "{}",
            compressed.head
        );
        assert!(header(&compressed, "cache-control").contains("immutable"));
        assert_eq!(
            with_token(fixture, "GET", "/lab/api/themes/@lab/light/index.css", "")
                .await
                .text,
            "of lab"
        );
        let own = with_token(fixture, "GET", "/lab/extensions/nbos/running_cells.js", "").await;
        assert!(own.text.contains("_JUPYTERLAB.nbos"));
        let history = with_token(fixture, "GET", "/lab/extensions/nbos-history/history.js", "").await;
        assert!(history.text.contains("_JUPYTERLAB[extension]") && history.text.contains("offer('nbos-history'"));
        let widgets = "/lab/extensions/@some/widgets/static/entry.js";
        assert_eq!(with_token(fixture, "GET", widgets, "").await.text, "widgets");
        for nowhere in [
            "/static/lab/../complete",
            "/static/lab/%2e%2e/complete",
            "/static/lab/..%2fcomplete",
            "/static/lab//etc/passwd",
            "/static/lab/",
            "/lab/extensions/@some/widgets/../../not-built/package.json",
            "/lab/extensions/not-built/package.json",
        ] {
            assert_eq!(with_token(fixture, "GET", nowhere, "").await.status, 404, "{nowhere}");
        }
    });
}

#[test]
fn settings_and_layouts_are_those_of_the_cluster() {
    run(|fixture| async {
        let theme = "/lab/api/settings/@lab/app:themes";
        let before = with_token(fixture, "GET", theme, "").await.body;
        assert_eq!((&before["raw"], &before["version"]), (&json!("{}"), &json!("4.7.1")));
        let keep = |name: &str, text: &str| {
            fixture.commit(Command::PutDocument {
                name: name.to_owned(),
                text: text.into(),
                at_us: 1_000_000,
            });
        };
        keep("settings/@lab/app:themes", "{\n  // dark\n  \"theme\": \"Dark\",\n}");
        let after = with_token(fixture, "GET", theme, "").await.body;
        assert_eq!(after["settings"], json!({"theme": "Dark"}));
        assert_eq!(after["last_modified"], "1970-01-01T00:00:01.000000Z");
        let all = with_token(fixture, "GET", "/lab/api/settings?17979", "").await.body;
        let ids: Vec<&Value> = all["settings"]
            .as_array()
            .unwrap()
            .iter()
            .map(|one| &one["id"])
            .collect();
        assert_eq!(ids, ["@some/widgets:plugin", "@lab/app:themes"]);
        for (method, path, body, status) in [
            ("GET", "/lab/api/settings/@lab/app:none", "", 404),
            ("PUT", "/lab/api/settings/@lab/app:none", r#"{"raw": "{}"}"#, 404),
            ("PUT", theme, r#"{"raw": "{"}"#, 400),
            ("PUT", theme, r#"{"raw": "[]"}"#, 400),
            ("PUT", theme, "{}", 400),
            (
                "PUT",
                "/lab/api/workspaces/a",
                r#"{"data": {}, "metadata": {"id": "b"}}"#,
                400,
            ),
            ("PUT", "/lab/api/workspaces/a", "nonsense", 400),
            ("DELETE", "/lab/api/workspaces/none", "", 404),
        ] {
            assert_eq!(
                with_token(fixture, method, path, body).await.status,
                status,
                "{method} {path} {body}"
            );
        }
        let empty = with_token(fixture, "GET", "/lab/api/workspaces/new", "").await.body;
        assert_eq!(empty, json!({"data": {}, "metadata": {"id": "new"}}));
        keep(
            "workspaces/default",
            r#"{"data": {"x": 1}, "metadata": {"id": "default"}}"#,
        );
        let all = with_token(fixture, "GET", "/lab/api/workspaces", "").await.body;
        assert_eq!(all["workspaces"]["ids"], json!(["default"]));
        assert_eq!(all["workspaces"]["values"][0]["data"]["x"], 1);
    });
}

#[test]
fn terminals_are_opened_found_and_closed_by_name() {
    run(|fixture| async {
        for (method, path, body, status) in [
            ("POST", "", r#"{"name": "a/b"}"#, 400),
            ("POST", "", r#"{"name": "mine", "cwd": "not/there"}"#, 200),
            ("POST", "", r#"{"name": "mine"}"#, 200),
            ("GET", "/mine", "", 200),
            ("DELETE", "/mine", "", 204),
            ("GET", "/mine", "", 404),
        ] {
            let answer = with_token(fixture, method, &format!("/api/terminals{path}"), body).await;
            assert_eq!(answer.status, status, "{method} {path} {body}: {}", answer.text);
        }
    });
}
