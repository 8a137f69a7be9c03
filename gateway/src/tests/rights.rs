//! Every row of the route table, asked by every kind of caller. What is expected follows from the path here, not from the table's own column.

use actix_web::http::Method;
use futures_util::future::join_all;
use nbos_control::{Command, PeopleCommand, SessionRecord, TokenRecord};
use nbos_protocol::users::{Access, UserRole};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::fixture::{Fixture, TOKEN, run};
use super::http::{ask, filled};
use crate::auth::new_token;
use crate::rest::routes;

/// The handler has got the request, whatever it made of it.
const IN: u16 = 0;

fn token(fixture: &Fixture, user: &str, role: UserRole) -> String {
    let (secret, hash) = new_token().unwrap();
    let record = TokenRecord {
        user: user.to_owned(),
        role,
        created_us: 1,
    };
    fixture.commit(Command::People(PeopleCommand::AddToken { hash, record }));
    secret
}

fn header(token: &str) -> String {
    format!("authorization: token {token}\r\n")
}

/// For no token, another user, a reader, a user who may run cells, the owner, a named admin and the cluster's token.
fn expected(method: &Method, path: &str) -> [u16; 7] {
    let of_kernel = path.split_once("/kernels/{id}").map(|(_, rest)| rest);
    let for_all = [
        "hosts",
        "kernels",
        "usage",
        "usage/records",
        "limits",
        "status",
        "overview",
        "timeline",
    ];
    let of_cluster = path
        .strip_prefix("/api/cluster/")
        .filter(|rest| method != Method::GET || !for_all.contains(rest));
    let [other, reader, runner, owner] = match of_kernel {
        _ if path == "/login/callback" => return [401; 7],
        _ if path.starts_with("/login") || path.ends_with('z') => return [IN; 7],
        // A login does not take the place of a ticket.
        _ if path.starts_with("/proxied/") => return [404; 7],
        _ if path.starts_with("/proxy/{id}") => [404, 403, IN, IN],
        // This address leads to the caller's own kernels alone, also for admins.
        _ if path.starts_with("/proxy/") => return [401, 404, 404, 404, 404, 404, 404],
        _ if path == "/api/terminals" && method == Method::GET => [IN; 4],
        // A backup has the files of all users, which other admins do not see.
        _ if path.contains("/terminals") || path.starts_with("/api/cluster/backup/") => {
            return [401, 403, 403, 403, 403, 403, IN];
        }
        _ if path.contains("/get_usage/") => [404, IN, IN, IN],
        Some("" | "/cells" | "/channels") if method == Method::GET => [404, IN, IN, IN],
        Some("/history") if method == Method::GET => [404, 403, IN, IN],
        Some("/interrupt" | "/variables" | "/gaps" | "/checkout") => [404, 403, IN, IN],
        Some("/migrate" | "/holds") => [403; 4],
        None if path == "/api/cluster/imports" => [IN; 4],
        Some(_) => [404, 403, 403, IN],
        None if path.starts_with("/api/sessions/") => [404, 404, 404, IN],
        None if of_cluster.is_some() || path == "/metrics" => [403; 4],
        None => [IN; 4],
    };
    [401, other, reader, runner, owner, IN, IN]
}

/// Reads the first line alone, because some answers never end.
async fn status(fixture: &Fixture, method: &Method, path: &str, header: &str) -> u16 {
    let mut stream = BufReader::new(TcpStream::connect(fixture.address()).await.unwrap());
    let request = format!("{method} {path} HTTP/1.1\r\nhost: test\r\ncontent-length: 1\r\n{header}\r\n[");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut line = String::new();
    stream.read_line(&mut line).await.unwrap();
    line.split(' ').nth(1).unwrap().parse().unwrap()
}

#[test]
fn every_route_lets_in_whom_it_should() {
    run(|fixture| async move {
        let (kernel, _) = fixture.kernel_of("owner").await;
        for (user, access) in [("reader", Access::Read), ("runner", Access::Run)] {
            fixture.commit(Command::People(PeopleCommand::Share {
                kernel,
                user: user.to_owned(),
                access: Some(access),
            }));
        }
        let (id, (path, name, kind)) = (kernel.to_string(), Default::default());
        let session = SessionRecord {
            id: id.clone(),
            path,
            name,
            kind,
            kernel,
        };
        fixture.commit(Command::People(PeopleCommand::PutSession {
            owner: "owner".to_owned(),
            session,
        }));
        let [other, reader, runner, owner] =
            ["other", "reader", "runner", "owner"].map(|user| header(&token(fixture, user, UserRole::User)));
        let callers = [
            String::new(),
            other,
            reader,
            runner,
            owner,
            header(&token(fixture, "boss", UserRole::Admin)),
            header(TOKEN),
        ];
        let row = async |method: Method, path: &'static str| {
            let asked = filled(&path.replace("{id}", &id));
            let statuses = join_all(callers.iter().map(|caller| status(fixture, &method, &asked, caller))).await;
            let has_owner = ["kernels/{id}", "sessions/{id}", "usage/{id}", "/prox"]
                .iter()
                .any(|part| path.contains(part));
            let got = statuses.iter().map(|status| match status {
                401 | 403 => *status,
                404 if has_owner => 404,
                _ => IN,
            });
            assert_eq!(
                got.collect::<Vec<_>>(),
                expected(&method, path),
                "{method} {path}: {statuses:?}"
            );
        };
        // Handlers that write wait in vain for this fixture's control group, so rows are asked side by side.
        let rows = futures_util::stream::iter(routes());
        futures_util::StreamExt::for_each_concurrent(rows, 16, |route| row(route.method, route.path)).await;
    });
}

#[test]
fn a_token_for_metrics_opens_nothing_else() {
    run(|fixture| async move {
        let reader = header(&token(fixture, "metrics:prometheus", UserRole::User));
        for route in routes()
            .into_iter()
            .filter(|route| expected(&route.method, route.path)[0] != IN)
        {
            let got = status(fixture, &route.method, &filled(route.path), &reader).await;
            let wanted = match route.path {
                "/metrics" => 200,
                "/login/callback" => 401,
                path if path.starts_with("/proxied/") => 404,
                _ => 403,
            };
            assert_eq!(got, wanted, "{} {}", route.method, route.path);
        }
    });
}

#[test]
fn a_forwarded_name_counts_with_a_proxys_token_alone() {
    run(|fixture| async move {
        let (proxy, user) = (
            header(&token(fixture, "front", UserRole::Proxy)),
            header(&token(fixture, "bob", UserRole::User)),
        );
        for (token, names, answer) in [
            (&proxy, "x-forwarded-user: ada\r\n", "ada"),
            (&user, "x-forwarded-user: ada\r\n", "bob"),
            (&String::new(), "x-forwarded-user: ada\r\n", "NB0502"),
            (&proxy, "", "NB0550"),
            (&proxy, "x-forwarded-user: admin\r\n", "NB0550"),
            (&proxy, "x-forwarded-user: ../ada\r\n", "NB0550"),
            (&proxy, "x-forwarded-user: ada\r\nx-forwarded-user: bob\r\n", "NB0550"),
            (
                &proxy,
                "x-forwarded-user: ada\r\norigin: http://elsewhere\r\n",
                "NB0503",
            ),
        ] {
            let body = ask(fixture, "GET", "/api/me", &format!("{token}{names}"), "")
                .await
                .body;
            assert_eq!(
                body.get("code").unwrap_or_else(|| &body["identity"]["username"]),
                answer,
                "{names}"
            );
        }
    });
}

#[test]
fn a_users_login_ends_with_their_token() {
    run(|fixture| async move {
        let secret = token(fixture, "carl", UserRole::User);
        let cookie = crate::auth::Token::new(TOKEN).cookie(&secret, &actix_web::http::header::HeaderMap::new());
        let form = "content-type: application/x-www-form-urlencoded\r\n";
        let login = ask(fixture, "POST", "/login", form, &format!("token={secret}")).await;
        assert!(login.head.contains(&cookie.to_lowercase()), "{}", login.head);
        let cookie = format!("cookie: {cookie}\r\n");
        assert_eq!(
            ask(fixture, "GET", "/api/me", &cookie, "").await.body["identity"]["username"],
            "carl"
        );
        fixture.commit(Command::People(PeopleCommand::RemoveTokens(vec![
            blake3::hash(secret.as_bytes()).into(),
        ])));
        assert_eq!(ask(fixture, "GET", "/api/me", &cookie, "").await.status, 401);
    });
}
