//! The headers that make the pages of a web app another site, and the script that lets usual apps work as one.

use std::pin::Pin;

use actix_web::HttpResponse;
use actix_web::body::{BodyStream, MessageBody};
use actix_web::http::StatusCode;
use actix_web::http::header::{self, HeaderMap, HeaderValue};
use actix_web::web::Bytes;
use futures_util::{TryStreamExt, stream};

/// The script's path below an app's root.
pub(super) const SCRIPT_PATH: &str = "/.nbos-sandbox.js";

/// `allow-same-origin` must never be here: with it, a page would act as the user.
const POLICY: &str = "sandbox allow-scripts allow-forms allow-modals allow-downloads allow-pointer-lock allow-popups \
    allow-popups-to-escape-sandbox";

/// The app's own policy is replaced, because it would refuse the script, and frames inside of a page without an origin.
pub(super) fn enclose(headers: &mut HeaderMap) {
    let all = [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        // The address has the ticket.
        (header::REFERRER_POLICY, "no-referrer"),
        // The app's own requests come from the origin `null`. The ticket alone lets them in, and no cookie does.
        (header::ACCESS_CONTROL_ALLOW_ORIGIN, "null"),
        (header::ACCESS_CONTROL_ALLOW_CREDENTIALS, "true"),
        (header::CROSS_ORIGIN_RESOURCE_POLICY, "cross-origin"),
    ];
    headers.remove(header::X_FRAME_OPTIONS);
    let names: Vec<&str> = headers.keys().map(|name| name.as_str()).collect();
    if let Ok(names) = HeaderValue::from_str(&names.join(", ")) {
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, names);
    }
    for (name, value) in all {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

/// The answer to a browser that asks whether an app's page may send a request.
pub(super) fn preflight(asked: &HeaderMap) -> HttpResponse {
    let mut response = HttpResponse::Ok();
    response.insert_header((header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST, PATCH, PUT, DELETE"));
    response.insert_header((header::ACCESS_CONTROL_MAX_AGE, "600"));
    if let Some(names) = asked.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        response.insert_header((header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone()));
    }
    let mut response = response.finish();
    enclose(response.headers_mut());
    response
}

pub(super) fn script() -> HttpResponse {
    let mut response = HttpResponse::Ok()
        .content_type("text/javascript; charset=utf-8")
        .body(include_str!("sandbox.js"));
    enclose(response.headers_mut());
    response
}

/// Makes the script the first one of a page. Other answers stay as they are.
pub(super) fn furnish(response: HttpResponse, root: &str) -> HttpResponse {
    let begins = |name, with: &str| {
        let value = response.headers().get(name);
        value.is_some_and(|value| value.as_bytes().starts_with(with.as_bytes()))
    };
    let is_page = response.status() == StatusCode::OK && begins(header::CONTENT_TYPE, "text/html");
    let is_coded = begins(header::CONTENT_ENCODING, "") && !begins(header::CONTENT_ENCODING, "identity");
    if !is_page || is_coded || begins(header::CONTENT_DISPOSITION, "attachment") {
        return response;
    }
    let mut tag = Some(format!("<script src=\"{root}{SCRIPT_PATH}\"></script>"));
    let (head, mut body) = response.into_parts();
    let parts = stream::poll_fn(move |context| Pin::new(&mut body).poll_next(context));
    let parts = parts.map_ok(move |part| match tag.take() {
        Some(tag) => {
            let (before, after) = part.split_at(after_doctype(&part));
            Bytes::from([before, tag.as_bytes(), after].concat())
        }
        None => part,
    });
    head.set_body(BodyStream::new(parts)).map_into_boxed_body()
}

/// A script in front of the doctype or the byte order mark would change how the page is read.
fn after_doctype(page: &[u8]) -> usize {
    let (doctype, mark) = (b"<!doctype", "\u{feff}".as_bytes());
    let mut starts = page.windows(doctype.len()).take(4_096);
    let start = starts.position(|text| text.eq_ignore_ascii_case(doctype));
    let end = start.and_then(|start| Some(start + page[start..].iter().position(|byte| *byte == b'>')? + 1));
    end.unwrap_or_else(|| if page.starts_with(mark) { mark.len() } else { 0 })
}
