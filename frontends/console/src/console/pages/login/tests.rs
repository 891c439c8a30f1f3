//! Login tests that pass through all middleware.

use super::inside;
use crate::routes;
use crate::{Caller, House, Listed, Person};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode, header};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use tower::ServiceExt as _;

const HOST: &str = "127.0.0.1:9292";

/// A secured cluster. Each user sees one topic, named after the user.
#[derive(Default)]
struct Shut(Mutex<HashMap<String, String>>);

impl House for Shut {
    fn needs_login(&self, _: IpAddr) -> bool {
        true
    }

    fn anybody(&self) -> String {
        "ANONYMOUS".to_owned()
    }

    fn log_in<'a>(&'a self, person: &'a Person, password: &'a str) -> BoxFuture<'a, bool> {
        let is_right = self
            .0
            .lock()
            .get(&person.name)
            .is_some_and(|own| own == password);
        async move { is_right }.boxed()
    }

    fn credentials(&self, name: &str) -> Option<u64> {
        self.0.lock().get(name).map(|own| own.len() as u64)
    }

    fn address(&self) -> String {
        "localhost:0".to_owned()
    }

    fn connect(&self, _: &Person, _: &str) -> io::Result<tokio::io::DuplexStream> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn topics(&self, person: &Person) -> Vec<Listed> {
        vec![Listed {
            name: format!("of-{}", person.name),
            partitions: 1,
            replicas: 1,
            is_internal: false,
        }]
    }
}

struct Browser {
    routes: Router,
    caller: Caller,
    cookie: String,
}

struct Answer {
    status: StatusCode,
    location: String,
    cookie: String,
    text: String,
}

impl Browser {
    fn new(house: &Arc<Shut>, address: [u8; 4], has_tls: bool) -> Browser {
        Browser {
            routes: routes(house.clone()),
            caller: Caller {
                address: (address, 1).into(),
                has_tls,
            },
            cookie: String::new(),
        }
    }

    async fn ask(&mut self, request: Request<Body>) -> Answer {
        let (mut parts, body) = request.into_parts();
        parts.extensions.insert(self.caller);
        let cookie = self.cookie.parse().expect("a cookie");
        parts.headers.insert(header::COOKIE, cookie);
        parts
            .headers
            .insert(header::HOST, HOST.parse().expect("a host"));
        let answered = self
            .routes
            .clone()
            .oneshot(Request::from_parts(parts, body));
        let answer = answered.await.expect("a response");
        let text = |name| {
            let value = answer.headers().get(name).map(|value| value.to_str());
            value.map_or_else(String::new, |value| value.expect("text").to_owned())
        };
        let (location, cookie) = (text(header::LOCATION), text(header::SET_COOKIE));
        if let Some((kept, _)) = cookie.split_once(';') {
            kept.clone_into(&mut self.cookie);
        }
        let status = answer.status();
        let body = to_bytes(answer.into_body(), 1 << 20).await.expect("a page");
        let text = String::from_utf8(body.to_vec()).expect("text");
        Answer {
            status,
            location,
            cookie,
            text,
        }
    }

    async fn get(&mut self, place: &str) -> Answer {
        let request = Request::get(place).body(Body::empty());
        self.ask(request.expect("a request")).await
    }

    async fn post(&mut self, place: &str, form: &str) -> Answer {
        let request = Request::post(place)
            .header(header::ORIGIN, format!("http://{HOST}"))
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(Body::from(form.to_owned()));
        self.ask(request.expect("a request")).await
    }
}

fn shut() -> Arc<Shut> {
    let house = Shut::default();
    house.0.lock().insert("ann".to_owned(), "secret".to_owned());
    Arc::new(house)
}

#[tokio::test]
async fn who_has_logged_in_sees_their_own_until_the_end() {
    let house = shut();
    let mut browser = Browser::new(&house, [127, 0, 0, 1], false);
    let stranger = browser.get("/ui/topics?find=o").await;
    assert_eq!(stranger.status, StatusCode::SEE_OTHER);
    assert_eq!(
        stranger.location,
        "/ui/login?next=%2Fui%2Ftopics%3Ffind%3Do"
    );
    assert!(!stranger.text.contains("of-"));

    let wrong = browser.post("/ui/login", "name=ann&password=Secret").await;
    assert_eq!((wrong.status, &*wrong.cookie), (StatusCode::FORBIDDEN, ""));
    assert!(wrong.text.contains("Invalid user name or password"));
    let nobody = browser.post("/ui/login", "name=bob&password=secret").await;
    let alike = nobody.text.replace("\"bob\"", "\"ann\"");
    assert_eq!(
        alike, wrong.text,
        "the response does not reveal whether the user exists"
    );

    const RIGHT: &str = "name=ann&password=secret&next=/ui/topics";
    let right = browser.post("/ui/login", RIGHT).await;
    assert_eq!(
        (right.status, &*right.location),
        (StatusCode::SEE_OTHER, "/ui/topics")
    );
    let page = browser.get("/ui/topics").await;
    assert!(page.text.contains("of-ann") && page.text.contains("Log out"));

    let kept = browser.cookie.clone();
    browser.post("/ui/logout", "").await;
    assert_eq!(browser.cookie, "tidelog-9292=");
    browser.cookie = kept;
    let after = browser.get("/ui/topics").await;
    assert_eq!(after.status, StatusCode::SEE_OTHER, "the session has ended");

    browser.post("/ui/login", RIGHT).await;
    assert_eq!(browser.get("/ui/topics").await.status, StatusCode::OK);
    house
        .0
        .lock()
        .insert("ann".to_owned(), "another".to_owned());
    let changed = browser.get("/ui/topics").await;
    assert_eq!(
        changed.status,
        StatusCode::SEE_OTHER,
        "a password change ends the session"
    );
}

#[tokio::test]
async fn passwords_cross_no_network_in_plain_text() {
    const LOGIN: &str = "name=ann&password=secret";
    let house = shut();
    let mut plain = Browser::new(&house, [10, 0, 0, 7], false);
    let refused = plain.post("/ui/login", LOGIN).await;
    assert_eq!(
        (refused.status, &*refused.cookie),
        (StatusCode::FORBIDDEN, "")
    );
    assert!(refused.text.contains("http.tls"));
    let mut secret = Browser::new(&house, [10, 0, 0, 7], true);
    let taken = secret.post("/ui/login", LOGIN).await;
    assert_eq!(taken.status, StatusCode::SEE_OTHER);
    assert!(taken.cookie.ends_with("; Secure"), "{}", taken.cookie);
}

#[tokio::test]
async fn other_sites_change_nothing_and_their_links_lead_on() {
    let mut browser = Browser::new(&shut(), [127, 0, 0, 1], false);
    let post = Request::post("/ui/login").header(header::ORIGIN, "http://evil.example");
    let post = post.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    let post = post.body(Body::from("name=ann&password=secret"));
    let refused = browser.ask(post.expect("a request")).await;
    assert_eq!(
        (refused.status, &*refused.cookie),
        (StatusCode::FORBIDDEN, "")
    );
    // The browser withholds the cookie, and sends it when the console's own page reloads.
    let link = Request::get("/ui/topics?a=%22&b").header("sec-fetch-site", "cross-site");
    let link = link.body(Body::empty());
    let again = browser.ask(link.expect("a request")).await;
    assert_eq!(again.status, StatusCode::OK);
    assert!(
        again
            .text
            .contains("content=\"0; url=/ui/topics?a=%22&#38;b\""),
        "{}",
        again.text
    );
}

#[tokio::test]
async fn strangers_cannot_send_much() {
    let mut browser = Browser::new(&shut(), [127, 0, 0, 1], false);
    let long = format!("name=ann&password={}", "x".repeat(20_000));
    let refused = browser.post("/ui/login", &long).await;
    assert_eq!(refused.status, StatusCode::PAYLOAD_TOO_LARGE);
}

#[test]
fn a_login_leads_to_our_own_pages_only() {
    assert_eq!(inside("/ui/topics?find=a"), "/ui/topics?find=a");
    for elsewhere in [
        "//evil.example/ui/",
        "https://evil.example",
        "",
        "/ui/\\a",
        "/uix",
    ] {
        assert_eq!(inside(elsewhere), "/ui/", "{elsewhere}");
    }
}
