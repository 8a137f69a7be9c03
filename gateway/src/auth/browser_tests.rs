use actix_web::HttpRequest;
use actix_web::test::TestRequest;

use super::*;

type Headers<'a> = &'a [(&'static str, &'a str)];

const HTML: (&str, &str) = ("accept", "text/html,*/*;q=0.8");

fn token() -> Token {
    Token::new("s3cret+/=")
}

fn request(method: Method, uri: &str, headers: Headers<'_>) -> HttpRequest {
    let mut request = TestRequest::with_uri(uri)
        .method(method)
        .insert_header(("host", "gw:8888"));
    for (name, value) in headers {
        request = request.insert_header((*name, *value));
    }
    request.to_http_request()
}

/// A request of a browser that has logged in.
fn with_cookie(method: Method, headers: Headers<'_>) -> Result<(), Error> {
    let cookie = format!("theme=dark; nbos-9999={}", token().cookie_value());
    let headers = [headers, &[("cookie", cookie.as_str())]].concat();
    let request = request(method, "/api/kernels", &headers);
    token().check(request.method(), request.uri(), request.headers())
}

fn entrance(uri: &str, headers: Headers<'_>) -> Entrance {
    let request = request(Method::GET, uri, headers);
    let proven = token().check(request.method(), request.uri(), request.headers());
    Entrance::of(&proven, request.method(), request.uri(), request.headers())
}

#[test]
fn the_cookie_is_no_token_and_ends_with_it() {
    let headers = request(Method::GET, "/", &[]).headers().clone();
    let cookie = token().cookie("s3cret+/=", &headers);
    assert!(
        cookie.starts_with("nbos-8888=") && !cookie.contains("s3cret"),
        "{cookie}"
    );
    assert!(cookie.contains("HttpOnly; SameSite=Strict"), "{cookie}");
    let other = format!("nbos-8888={}", Token::new("another").cookie_value());
    let other = request(Method::GET, "/api", &[("cookie", other.as_str())]);
    assert!(token().of_browser(other.headers()).is_none());
    let empty = format!("nbos-8888={}", Token::new("").cookie_value());
    let empty = request(Method::GET, "/api", &[("cookie", empty.as_str())]);
    assert!(Token::new("").of_browser(empty.headers()).is_none());
}

#[test]
fn with_the_cookie_alone_only_own_pages_change_anything() {
    let websocket = ("upgrade", "websocket");
    let nothing: Headers<'_> = &[];
    let own: Headers<'_> = &[("sec-fetch-site", "same-origin")];
    let own_without_tls: Headers<'_> = &[("origin", "http://gw:8888")];
    let typed: Headers<'_> = &[("sec-fetch-site", "none")];
    let link: Headers<'_> = &[("sec-fetch-site", "same-site"), ("sec-fetch-dest", "document")];
    let other_port: Headers<'_> = &[("sec-fetch-site", "same-site"), ("origin", "http://gw:9999")];
    let script_of_other_port: Headers<'_> = &[("sec-fetch-site", "same-site"), ("sec-fetch-dest", "script")];
    let old_browser: Headers<'_> = &[("origin", "http://gw:9999")];
    let cases = [
        (own, true, true),
        (own_without_tls, true, true),
        (typed, true, false),
        (link, true, false),
        (nothing, true, false),
        (other_port, false, false),
        (script_of_other_port, false, false),
        (old_browser, false, false),
    ];
    for (headers, reads, changes) in cases {
        assert_eq!(with_cookie(Method::GET, headers).is_ok(), reads, "{headers:?}");
        for method in [Method::POST, Method::PUT, Method::PATCH, Method::DELETE] {
            assert_eq!(with_cookie(method, headers).is_ok(), changes, "{headers:?}");
        }
        let websocket = [headers, &[websocket]].concat();
        assert_eq!(with_cookie(Method::GET, &websocket).is_ok(), changes, "{headers:?}");
    }
}

#[test]
fn a_page_is_asked_for_with_the_token_the_cookie_or_after_a_login() {
    let then = "/lab/tree/a%20b.ipynb?reset".to_owned();
    let with_token = "/lab/tree/a%20b.ipynb?token=s3cret%2B%2F%3D&reset";
    assert_eq!(
        entrance(with_token, &[HTML]),
        Entrance::Token {
            token: "s3cret+/=".to_owned(),
            then
        }
    );
    assert_eq!(
        entrance("//evil.example?token=s3cret%2B%2F%3D", &[HTML]),
        Entrance::Usual
    );
    let at = "/login?next=%2Flab".to_owned();
    assert_eq!(
        entrance("/lab?token=wrong", &[HTML]),
        Entrance::LogIn { at: at.clone() }
    );
    assert_eq!(entrance("/lab", &[HTML]), Entrance::LogIn { at });
    let cookie = format!("nbos-8888={}", token().cookie_value());
    assert_eq!(entrance("/lab", &[HTML, ("cookie", cookie.as_str())]), Entrance::Usual);
    let link = entrance("/lab?x=1", &[HTML, ("sec-fetch-site", "cross-site")]);
    assert_eq!(link, Entrance::Again);
    for api in [
        "/api/kernels",
        "/lab/api/settings",
        "/lab/extensions/x.js",
        "/labyrinth",
    ] {
        assert_eq!(entrance(api, &[HTML]), Entrance::Usual, "{api}");
    }
    assert_eq!(
        entrance("/lab", &[("accept", "*/*")]),
        Entrance::Usual,
        "programs are told 401"
    );
}

#[test]
fn a_login_redirects_only_to_paths_of_the_gateway() {
    assert_eq!(local("/lab/tree/a?b=c"), "/lab/tree/a?b=c");
    for foreign in [
        "//evil.example",
        "https://evil.example",
        "/\\evil.example",
        "",
        "/a\r\nset-cookie: x",
    ] {
        assert_eq!(local(foreign), "/", "{foreign:?}");
    }
}
