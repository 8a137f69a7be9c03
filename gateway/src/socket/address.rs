//! WebSocket addresses that have the token before the path: `/?token=T&path=/api/kernels/ID/channels`.
//!
//! jupyter_server's `GatewayKernelClient`, which nbclient, papermill and nbconvert use, opens its WebSocket without any header, at
//! `JUPYTER_GATEWAY_WS_URL` with the kernel's path appended. That variable is the only place for a token. The address is put in order before
//! the request is checked, so that it is checked like every other.

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::Uri;
use actix_web::middleware::Next;

/// Stands before the authentication of all requests.
pub(crate) async fn reorder(
    mut request: ServiceRequest,
    next: Next<impl MessageBody>,
) -> Result<ServiceResponse<impl MessageBody>, actix_web::Error> {
    if let Some(uri) = in_order(request.uri()) {
        request.match_info_mut().get_mut().update(&uri);
        request.head_mut().uri = uri;
    }
    next.call(request).await
}

fn in_order(uri: &Uri) -> Option<Uri> {
    let query = uri.query().filter(|_| uri.path() == "/")?;
    let (token, rest) = query.strip_prefix("token=")?.split_once("&path=/api/kernels/")?;
    let (kernel, more) = rest.split_once("/channels")?;
    let is_id = kernel.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    if !is_id || !(more.is_empty() || more.starts_with('?')) {
        return None;
    }
    let more = more.replacen('?', "&", 1);
    format!("/api/kernels/{kernel}/channels?token={token}{more}")
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_channels_of_a_kernel_are_reached_in_this_way() {
        let of = |uri: &str| in_order(&uri.parse().unwrap()).map(|uri| uri.to_string());
        assert_eq!(
            of("/?token=t&path=/api/kernels/a-1/channels").unwrap(),
            "/api/kernels/a-1/channels?token=t"
        );
        assert_eq!(
            of("/?token=t&path=/api/kernels/a/channels?session_id=s").unwrap(),
            "/api/kernels/a/channels?token=t&session_id=s"
        );
        for other in [
            "/?token=t",
            "/?path=/api/kernels/a/channels",
            "/lab?token=t&path=/api/kernels/a/channels",
            "/?token=t&path=/api/kernels/../contents/channels",
            "/?token=t&path=/api/kernels/a/channels/more",
        ] {
            assert_eq!(of(other), None, "{other}");
        }
    }
}
