//! The session cookie.

use super::guard::Place;
use axum::http::{HeaderMap, header};

/// The cookie name includes the port, if the request has one: browsers send a host's cookies to all
/// its ports, and several brokers may share a machine.
fn name(asked: &HeaderMap) -> String {
    let host = asked.get(header::HOST).and_then(|host| host.to_str().ok());
    match host.and_then(Place::read).and_then(|place| place.port) {
        Some(port) => format!("tidelog-{port}"),
        None => "tidelog".to_owned(),
    }
}

/// All values of the session cookie in the request; another site may have set one of them.
pub fn secrets(asked: &HeaderMap) -> Vec<&str> {
    let name = name(asked);
    let cookies = asked.get_all(header::COOKIE).into_iter();
    let cookies = cookies.filter_map(|cookies| cookies.to_str().ok());
    let cookies = cookies.flat_map(|cookies| cookies.split(';'));
    let own = cookies.filter_map(|cookie| cookie.trim().strip_prefix(&*name)?.strip_prefix('='));
    own.collect()
}

/// The `Set-Cookie` value that stores a secret until the browser closes. The cookie is hidden from
/// scripts and not sent on cross-site requests; with `is_secure`, it is not sent over plain HTTP
/// either.
pub fn keep(asked: &HeaderMap, secret: &str, is_secret: bool) -> String {
    let secure = if is_secret { "; Secure" } else { "" };
    let name = name(asked);
    format!("{name}={secret}; HttpOnly; SameSite=Strict; Path=/ui{secure}")
}

/// The `Set-Cookie` value that deletes the cookie.
pub fn forget(asked: &HeaderMap) -> String {
    format!("{}; Max-Age=0", keep(asked, "", false))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderName;

    fn asked(headers: &[(HeaderName, &'static str)]) -> HeaderMap {
        let headers = headers.iter().cloned();
        headers
            .map(|(name, value)| (name, value.parse().expect("a value")))
            .collect()
    }

    #[test]
    fn brokers_on_one_machine_have_cookies_of_their_own() {
        const ALL: &str = "a=b; tidelog-9292=one;tidelog-92=x; tidelog=two; tidelog-9292=three";
        let at = |host| asked(&[(header::HOST, host), (header::COOKIE, ALL)]);
        assert_eq!(secrets(&at("127.0.0.1:9292")), ["one", "three"]);
        assert_eq!(secrets(&at("console.example")), ["two"]);
        assert_eq!(secrets(&at("[::1]:9293")), [""; 0]);
    }

    #[test]
    fn scripts_and_other_sites_do_not_get_it() {
        let asked = asked(&[(header::HOST, "[::1]:9292")]);
        let kept = keep(&asked, "abc", true);
        let expected = "tidelog-9292=abc; HttpOnly; SameSite=Strict; Path=/ui; Secure";
        assert_eq!(kept, expected);
        assert!(!keep(&asked, "abc", false).contains("Secure"));
        let gone = forget(&asked);
        assert!(gone.starts_with("tidelog-9292=; ") && gone.ends_with("; Path=/ui; Max-Age=0"));
    }
}
