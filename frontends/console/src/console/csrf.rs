//! Protection against cross-site requests: another site's page can make a logged-in browser send
//! requests to the console.

use super::{Console, PageError};
use crate::Caller;
use axum::extract::{Request, State};
use axum::http::header::{self, HeaderName};
use axum::http::{HeaderMap, HeaderValue};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use std::net::Ipv4Addr;
use std::sync::Arc;
use tidelog_broker_api::origin::{SEC_FETCH_SITE, check_host, check_origin, host};

/// The content security policy: no third-party resources, and no inline scripts or styles.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
                       img-src 'self' data:; connect-src 'self'; form-action 'self'; \
                       frame-ancestors 'none'; base-uri 'none'; require-trusted-types-for 'script'";

/// Middleware that validates a request's host and origin, and adds security headers to every
/// response.
pub async fn check(State(console): State<Arc<Console>>, request: Request, next: Next) -> Response {
    let broker = &console.broker;
    let caller = request.extensions().get::<Caller>();
    let from = caller.map_or(Ipv4Addr::LOCALHOST.into(), |caller| caller.address.ip());
    let checked = host(&request).and_then(|host| {
        if !broker.needs_login(from) {
            check_host(&host, broker.hosts())?;
        }
        check_origin(request.method(), request.headers(), &host, broker.hosts())
    });
    let mut response = match checked {
        Ok(()) => next.run(request).await,
        Err(reason) => PageError::Rejected(reason.to_owned()).into_response(),
    };
    let headers = response.headers_mut();
    let mut set = |name: HeaderName, value| {
        headers
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    };
    set(header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY);
    set(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    set(header::REFERRER_POLICY, "same-origin");
    set(header::CACHE_CONTROL, "no-store");
    response
}

/// Whether the browser used HTTPS, possibly only to a proxy.
pub fn is_https(request_headers: &HeaderMap, caller: &Caller) -> bool {
    let origin = request_headers.get(header::ORIGIN);
    caller.has_tls || origin.is_some_and(|origin| origin.as_bytes().starts_with(b"https://"))
}

/// Whether the request was initiated by another site, in which case the browser withholds the
/// session cookie.
pub fn is_cross_site(request_headers: &HeaderMap) -> bool {
    let site = request_headers.get(SEC_FETCH_SITE);
    site.is_some_and(|site| site == "cross-site" || site == "same-site")
}
