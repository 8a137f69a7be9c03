//! `[gateway] base_url`: handlers know nothing of it, because it is taken off each request and put on each redirect.

use std::str::FromStr;

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::Uri;
use actix_web::http::header::LOCATION;
use actix_web::middleware::Next;

/// The path below which browsers reach a gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BaseUrl(String);

impl BaseUrl {
    /// The text in front of every path: empty, or with a slash at its beginning and none at its end.
    pub fn prefix(&self) -> &str {
        &self.0
    }

    /// The address without the prefix. None if it does not have it.
    fn strip(&self, uri: &Uri) -> Option<Uri> {
        let rest = uri.path().strip_prefix(&self.0).filter(|_| !self.0.is_empty())?;
        let path = match rest {
            "" => "/",
            rest if rest.starts_with('/') => rest,
            _ => return None,
        };
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let mut parts = uri.clone().into_parts();
        parts.path_and_query = format!("{path}{query}").parse().ok();
        Uri::from_parts(parts).ok()
    }
}

impl FromStr for BaseUrl {
    type Err = String;

    /// Slashes at the ends may be there or not, as in Jupyter.
    fn from_str(text: &str) -> Result<Self, String> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~@".contains(&byte);
        let mut names = text.split('/').filter(|name| !name.is_empty());
        names.try_fold(Self::default(), |base, name| {
            match name.bytes().all(is_plain) && !name.starts_with('.') {
                true => Ok(Self(format!("{}/{name}", base.0))),
                false => Err(format!(
                    "{text:?} is not a path such as \"/nbos/\": use letters, digits and `-_.~@`"
                )),
            }
        })
    }
}

/// Stands before everything else.
pub(crate) async fn apply(
    mut request: ServiceRequest,
    next: Next<impl MessageBody>,
) -> Result<ServiceResponse<impl MessageBody>, actix_web::Error> {
    let app = crate::rest::app(request.request());
    let base = &app.base_url;
    if let Some(uri) = base.strip(request.uri()) {
        request.match_info_mut().get_mut().update(&uri);
        request.head_mut().uri = uri;
    }
    let mut response = next.call(request).await?;
    if let Some(location) = response.headers_mut().get_mut(LOCATION)
        && let Ok(path) = location.to_str()
        && path.starts_with('/')
        && let Ok(whole) = format!("{}{path}", base.0).parse()
    {
        *location = whole;
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prefix_is_whole_names() {
        for written in ["/a/nb/", "a/nb", "//a//nb"] {
            let base: BaseUrl = written.parse().unwrap();
            let strip = |uri: &str| base.strip(&uri.parse().unwrap()).map(|uri| uri.to_string());
            assert_eq!(strip("/a/nb/lab?x=1").as_deref(), Some("/lab?x=1"));
            assert_eq!(strip("/a/nb").as_deref(), Some("/"));
            assert_eq!((strip("/a/nbos/lab"), strip("/lab")), (None, None));
        }
        assert_eq!("/".parse(), Ok(BaseUrl::default()));
        for wrong in ["https://example.org/nb", "/a b", "/../x", "/a\"b", "/a;b"] {
            assert!(wrong.parse::<BaseUrl>().is_err(), "{wrong}");
        }
    }
}
