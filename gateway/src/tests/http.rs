use actix_web::http::Method;
use nbos_control::Command;
use nbos_protocol::{Code, KernelId};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::fixture::{Fixture, TOKEN, run};
use crate::rest::routes;

pub(super) struct Answer {
    pub(super) status: u16,
    /// In lower case.
    pub(super) head: String,
    pub(super) text: String,
    pub(super) body: Value,
}

/// One request on a connection of its own, headers given line by line.
pub(super) async fn ask(fixture: &Fixture, method: &str, path: &str, headers: &str, body: &str) -> Answer {
    let mut stream = TcpStream::connect(fixture.address()).await.unwrap();
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n{body}"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    // A refused upload may end with a reset; what was read before counts.
    let _ = stream.read_to_end(&mut answer).await;
    let answer = String::from_utf8(answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    Answer {
        status,
        head: head.to_ascii_lowercase(),
        text: body.to_owned(),
        body: serde_json::from_str(body).unwrap_or(Value::Null),
    }
}

pub(super) async fn with_token(fixture: &Fixture, method: &str, path: &str, body: &str) -> Answer {
    ask(
        fixture,
        method,
        path,
        &format!("authorization: token {TOKEN}\r\n"),
        body,
    )
    .await
}

pub(super) fn filled(path: &str) -> String {
    let mut path = path
        .replace("{id}", &KernelId::random().to_string())
        .replace("{name}", "python3")
        .replace("{port:[0-9]+}", "6006")
        .replace("{path:(/.*)?}", "/")
        .replace("{slash:/?}", "")
        .replace("{page:terminals}", "terminals")
        .replace("{page:tree}", "tree")
        .replace("{page:tree|notebooks|edit|consoles}", "tree")
        .replace("{file}", "logo.png")
        .replace("{path:.*}", "a.txt");
    while let Some((before, rest)) = path.split_once('{') {
        path = format!("{before}lab{}", rest.split_once('}').unwrap().1);
    }
    path
}

#[test]
fn every_route_and_every_unknown_path_wants_the_token() {
    run(|fixture| async {
        let unknown = [(Method::GET, "/".to_owned()), (Method::POST, "/api/nothing".to_owned())];
        // An answer to HEAD has no body, and the probes and the way to a login are open.
        let open = ["/healthz", "/readyz", "/login", "/login/provider", "/login/callback"];
        let table = routes()
            .into_iter()
            .filter(|route| route.method != Method::HEAD && !open.contains(&route.path))
            .filter(|route| !route.path.starts_with("/proxied/"));
        let table = table.map(|route| (route.method, filled(route.path)));
        for (method, path) in table.chain(unknown) {
            let refused = ask(fixture, method.as_str(), &path, "", "").await;
            assert_eq!(refused.status, 401, "{method} {path}");
            assert_eq!(refused.body["code"], Code::Unauthorized.as_str(), "{method} {path}");
            let wrong = ask(fixture, method.as_str(), &format!("{path}?token=wrong"), "", "").await;
            assert_eq!(wrong.status, 401, "{method} {path}");
            let foreign = ask(fixture, method.as_str(), &path, "origin: https://evil.example\r\n", "").await;
            assert_eq!(
                (foreign.status, &foreign.body["code"]),
                (403, &json!(Code::ForeignOrigin)),
                "{method} {path}"
            );
            let options = ask(fixture, "OPTIONS", &path, "", "").await;
            assert_eq!(options.status, 200, "{method} {path}");
            assert!(options.head.contains("access-control-allow-methods"), "{method} {path}");
        }
    });
}

#[test]
fn plain_pages_answer() {
    run(|fixture| async {
        assert!(with_token(fixture, "GET", "/api", "").await.body["version"].is_string());
        let specs = with_token(fixture, "GET", "/api/kernelspecs", "").await.body;
        assert_eq!(specs["kernelspecs"]["python3"]["spec"]["language"], "python");
        assert_eq!(
            with_token(fixture, "GET", "/api/kernelspecs/python3", "").await.body["name"],
            "python3"
        );
        let me = ask(fixture, "GET", &format!("/api/me?token={TOKEN}"), "", "").await;
        assert_eq!(me.body["identity"]["username"], "nbos");
        let status = with_token(fixture, "GET", "/api/status", "").await.body;
        assert!(status["started"].as_str().is_some_and(|at| at.ends_with('Z')));
        let metrics = with_token(fixture, "GET", "/metrics", "").await;
        assert!(metrics.head.contains("text/plain"));
        let hosts = with_token(fixture, "GET", "/api/cluster/hosts", "").await.body;
        assert_eq!(hosts[0]["name"], "n1");
        let tree = with_token(fixture, "GET", "/api/cluster/tree", "").await.body;
        assert_eq!(tree["children"][0]["node"], "n1");
    });
}

#[test]
fn what_is_wrong_is_said_once_with_its_code() {
    run(|fixture| async {
        let unknown = KernelId::random();
        let kernel = format!("/api/kernels/{unknown}");
        let large = "x".repeat(5_000);
        let cases = [
            ("GET", "/nowhere", "", 404, Code::NoSuchPage),
            ("PUT", "/api/kernels", "", 405, Code::MethodNotAllowed),
            ("GET", kernel.as_str(), "", 404, Code::NoSuchKernel),
            ("GET", "/api/kernels/not-an-id", "", 404, Code::NoSuchKernel),
            ("DELETE", kernel.as_str(), "", 404, Code::NoSuchKernel),
            ("POST", "/api/kernels", "{", 400, Code::BadRequest),
            ("POST", "/api/kernels", "{\"env\": []}", 400, Code::BadRequest),
            ("POST", "/api/kernels", "{\"kernel_id\": \"x\"}", 400, Code::BadRequest),
            (
                "POST",
                "/api/kernels",
                "{\"name\": \"julia\"}",
                404,
                Code::NoSuchKernelSpec,
            ),
            (
                "POST",
                "/api/kernels",
                "{\"env\": {\"KERNEL_X\": \"`id`\"}}",
                400,
                Code::BadEnvironment,
            ),
            ("POST", "/api/kernels", large.as_str(), 413, Code::BodyTooLarge),
            ("GET", "/api/kernelspecs/julia", "", 404, Code::NoSuchKernelSpec),
            ("GET", "/kernelspecs/python3/logo-64x64.png", "", 404, Code::NoSuchPage),
            ("POST", "/api/sessions", "{}", 400, Code::BadRequest),
            (
                "POST",
                "/api/sessions",
                "{\"path\": \"a\", \"kernel\": {\"name\": \"julia\"}}",
                501,
                Code::NoSuchKernelSpec,
            ),
            ("GET", "/api/sessions/none", "", 404, Code::NoSuchSession),
            ("GET", "/api/me?permissions=x", "", 400, Code::BadRequest),
            (
                "POST",
                "/api/cluster/hosts/n9/gpus/0/fault",
                "{\"fault\": \"leak\"}",
                404,
                Code::NoSuchNode,
            ),
            (
                "POST",
                "/api/cluster/hosts/n9/gpus/0/fault",
                "{\"fault\": \"fire\"}",
                400,
                Code::BadRequest,
            ),
            (
                "POST",
                "/api/cluster/restart",
                "{\"path\": \"n9/mesh\"}",
                404,
                Code::NoSuchNode,
            ),
        ];
        for (method, path, body, status, code) in cases {
            let answer = with_token(fixture, method, path, body).await;
            assert_eq!(
                (answer.status, answer.body["code"].as_str()),
                (status, Some(code.as_str())),
                "{method} {path} {}",
                answer.body
            );
            assert!(
                answer.body["message"].is_string() && answer.body["reason"].is_string(),
                "{method} {path}"
            );
            assert_eq!(answer.body["traceback"], "");
            assert!(
                answer.head.contains("content-type: application/json"),
                "{method} {path}"
            );
        }
    });
}

#[test]
fn a_restart_that_waits_finds_a_replica_that_has_moved() {
    run(|fixture| async {
        let (id, script) = fixture.kernel().await;
        fixture.place(id, "lost");
        let path = format!("/api/kernels/{id}/restart");
        let mut restart = Box::pin(with_token(fixture, "POST", &path, ""));
        let waited = tokio::time::timeout(std::time::Duration::from_millis(500), &mut restart).await;
        assert!(waited.is_err());
        fixture.place(id, "n1");
        restart.await;
        assert_eq!(script.lock().restarts, 1);
    });
}

#[test]
fn a_kernel_is_listed_described_and_restarted() {
    run(|fixture| async {
        let (id, script) = fixture.kernel().await;
        let listed = with_token(fixture, "GET", "/api/kernels", "").await.body;
        assert!(
            listed
                .as_array()
                .unwrap()
                .iter()
                .any(|kernel| kernel["id"] == id.to_string())
        );
        // No host actor answers for it, and it is older than a start may take: it is failing over.
        let described = with_token(fixture, "GET", &format!("/api/kernels/{id}"), "").await;
        assert_eq!(
            (described.status, &described.body["code"]),
            (503, &json!(Code::KernelUnreachable))
        );
        let record = with_token(fixture, "GET", &format!("/api/cluster/kernels/{id}"), "")
            .await
            .body;
        assert_eq!(record["replicas"][0]["role"], "joining");
        let interrupted = with_token(fixture, "POST", &format!("/api/kernels/{id}/interrupt"), "{}").await;
        assert_eq!(interrupted.status, 204);
        with_token(fixture, "POST", &format!("/api/kernels/{id}/restart"), "").await;
        assert_eq!(script.lock().restarts, 1);
        let not_a_socket = with_token(fixture, "GET", &format!("/api/kernels/{id}/channels"), "").await;
        assert_eq!(
            (not_a_socket.status, &not_a_socket.body["code"]),
            (400, &json!(Code::NotWebSocket))
        );
    });
}

#[test]
fn sessions_come_from_the_control_state() {
    run(|fixture| async {
        let (kernel, _) = fixture.kernel().await;
        let id = fixture.session(kernel, "sessions/a.ipynb");
        let session = with_token(fixture, "GET", &format!("/api/sessions/{id}"), "")
            .await
            .body;
        assert_eq!(session["kernel"]["id"], kernel.to_string());
        assert_eq!(session["notebook"]["path"], "sessions/a.ipynb");
        let body = json!({"path": "sessions/a.ipynb", "type": "notebook"}).to_string();
        let same = with_token(fixture, "POST", "/api/sessions", &body).await;
        assert_eq!((same.status, &same.body["id"]), (201, &json!(id)));
        fixture.commit(Command::DeleteKernel { id: kernel });
        assert_eq!(
            with_token(fixture, "GET", &format!("/api/sessions/{id}"), "")
                .await
                .status,
            404
        );
    });
}

/// jupyter_server's `SessionManager.get_kernel_env` names the file by its whole path on that machine.
#[test]
fn kernels_are_known_by_their_notebooks_and_nothing_else_of_their_environment_is_told() {
    run(|fixture| async {
        let (with_session, _) = fixture.kernel().await;
        fixture.session(with_session, "work/a.ipynb");
        let env = json!({"JPY_SESSION_NAME": "/home/user/work/a.ipynb", "KERNEL_API_KEY": "hunter2", "KERNEL_USERNAME": "user"});
        let (behind_lab, _) = fixture.kernel_with(serde_json::from_value(env).unwrap()).await;
        let listed = with_token(fixture, "GET", "/api/cluster/kernels", "").await.body;
        let notebook = |id: KernelId| {
            let kernels = listed.as_array().unwrap();
            let kernel = kernels.iter().find(|kernel| kernel["id"] == id.to_string()).unwrap();
            kernel["notebook"].clone()
        };
        assert_eq!(
            notebook(with_session),
            json!({"path": "work/a.ipynb", "name": "a.ipynb"})
        );
        assert_eq!(
            notebook(behind_lab),
            json!({"path": "/home/user/work/a.ipynb", "name": "a.ipynb"})
        );
        fixture.session(behind_lab, "work/b.ipynb");
        for route in routes().into_iter().filter(|route| route.method == Method::GET) {
            // It never ends.
            if route.path.ends_with("/events") {
                continue;
            }
            let path = route.path.replace("{id}", &behind_lab.to_string());
            let answer = with_token(fixture, "GET", &filled(&path), "").await;
            let told = answer.head + &answer.body.to_string();
            assert!(
                !told.contains("hunter2") && !told.contains("/home/user"),
                "{path}: {told}"
            );
        }
    });
}

#[test]
fn events_tell_of_a_new_kernel() {
    run(|fixture| async {
        let mut stream = TcpStream::connect(fixture.address()).await.unwrap();
        let request = format!("GET /api/cluster/events?token={TOKEN} HTTP/1.1\r\nhost: test\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut text = String::new();
        let mut chunk = [0; 4_096];
        while !text.contains("\r\n\r\n") {
            let count = stream.read(&mut chunk).await.unwrap();
            text.push_str(&String::from_utf8_lossy(&chunk[..count]));
        }
        assert!(text.contains("text/event-stream"), "{text}");
        let (id, _) = fixture.kernel().await;
        let wanted = format!("\"kernel\":\"{id}\"");
        while !text.contains(&wanted) {
            let count = stream.read(&mut chunk).await.unwrap();
            assert!(count > 0, "the stream goes on");
            text.push_str(&String::from_utf8_lossy(&chunk[..count]));
        }
        assert!(text.contains("event: kernel_created"), "{text}");
    });
}
