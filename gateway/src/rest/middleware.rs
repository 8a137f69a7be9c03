//! The checks that every request passes on its way to a handler, and the headers that every answer gets.

use actix_web::body::{BoxBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::Method;
use actix_web::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, CONTENT_SECURITY_POLICY, HOST, HeaderMap, HeaderValue,
    REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use actix_web::middleware::Next;
use actix_web::{HttpMessage, HttpRequest, HttpResponse, ResponseError, web};
use nbos_web::Error;

use super::login::enter;
use super::permission::Permission;
use super::proxy::PROXIED;
use super::routes::is_public;
use super::{lapsing, sandbox};
use crate::app::App;
use crate::auth::check_page;

/// jupyter_server's policy for answers of the API: a browser that shows one loads and runs nothing.
const API_POLICY: &str = "frame-ancestors 'self'; report-uri /api/security/csp-report; default-src 'none'";

/// Stands before every route, the unknown ones too: answers `OPTIONS`, refuses all other requests without a valid token, and adds
/// the CORS headers.
pub(crate) async fn authenticate(
    request: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse<impl MessageBody>, actix_web::Error> {
    let app = app(request.request());
    app.metrics.requests.count();
    // The answers of web apps have headers of their own, and the audit log has a line for the way in instead.
    if request.path().starts_with(PROXIED) {
        if request.method() == Method::OPTIONS {
            let response = sandbox::preflight(request.headers());
            return Ok(request.into_response(response));
        }
        return Ok(next.call(request).await?.map_into_boxed_body());
    }
    let mut response = if request.method() == Method::OPTIONS {
        request.into_response(HttpResponse::Ok().finish()).map_into_boxed_body()
    } else {
        admit(request, &app, next).await?
    };
    if response.status().as_u16() >= 400 {
        app.metrics.refused_requests.count();
    }
    app.audit.request(response.request(), response.status());
    cors(response.headers_mut(), &app.options.allow_origin);
    if response.request().path().starts_with("/api/") {
        response
            .headers_mut()
            .insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(API_POLICY));
    }
    protect(response.headers_mut());
    Ok(response)
}

async fn admit(
    mut request: ServiceRequest,
    app: &App,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse<BoxBody>, actix_web::Error> {
    // HTTP/2 has the host in the address.
    if let Some(host) = request.uri().authority().and_then(|host| host.as_str().parse().ok()) {
        request.headers_mut().insert(HOST, host);
    }
    if !is_public(request.path()) {
        let proven = app.authenticators.caller(request.request()).await;
        if let Some(response) = enter(request.request(), &proven, app).await {
            return Ok(request.into_response(response));
        }
        match proven.and_then(|caller| check_page(caller.name(), request.uri(), request.headers()).map(|()| caller)) {
            Ok(caller) => request.extensions_mut().insert(caller),
            Err(error) => return Ok(request.into_response(error.error_response())),
        };
    }
    Ok(lapsing::guard(next.call(request).await?.map_into_boxed_body()))
}

/// Stands before one route's handler.
pub(super) async fn authorize(
    permission: Permission,
    request: ServiceRequest,
    next: Next<BoxBody>,
) -> Result<ServiceResponse<BoxBody>, actix_web::Error> {
    match permission.check(request.request(), &app(request.request())).await {
        Ok(()) => next.call(request).await,
        Err(error) => Ok(request.into_response(error.error_response())),
    }
}

pub(crate) fn app(request: &HttpRequest) -> web::Data<App> {
    request
        .app_data::<web::Data<App>>()
        .cloned()
        .expect("invariant: the server is built with its app data")
}

fn cors(headers: &mut HeaderMap, allow_origin: &str) {
    if let Ok(origin) = HeaderValue::from_str(allow_origin)
        && !origin.is_empty()
    {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
    headers.insert(
        ACCESS_CONTROL_ALLOW_METHODS,
        HeaderValue::from_static("GET, POST, PATCH, PUT, DELETE, OPTIONS"),
    );
    headers.insert(
        ACCESS_CONTROL_ALLOW_HEADERS,
        HeaderValue::from_static("Authorization, Content-Type, Accept, X-XSRFToken"),
    );
    headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("Location"));
    headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("600"));
}

/// Keeps other sites from showing these pages inside their own, and browsers from guessing types.
fn protect(headers: &mut HeaderMap) {
    let all = [
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (CONTENT_SECURITY_POLICY, "frame-ancestors 'self'"),
        (REFERRER_POLICY, "same-origin"),
    ];
    for (name, value) in all {
        if !headers.contains_key(&name) {
            headers.insert(name, HeaderValue::from_static(value));
        }
    }
}

/// A query, path or form that does not parse gets the same shape of answer as everything else.
pub(crate) fn unreadable(error: impl std::fmt::Display) -> actix_web::Error {
    Error::BadRequest(format!("the request cannot be read: {error}")).into()
}
