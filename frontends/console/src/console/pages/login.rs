//! Login and logout.

use crate::console::guard::is_by_https;
use crate::console::{Console, Frame, Notice, Result, Trouble, cookie};
use crate::{Caller, Person};
use askama::Template;
use axum::Router;
use axum::extract::{DefaultBodyLimit, Extension, Form, Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use serde::Deserialize;
use std::sync::Arc;

/// Maximum request body size for unauthenticated clients.
const BYTES_MAX: usize = 16 * 1024;

/// The error for a password submitted over an insecure connection.
pub const NOT_PRIVATE: &str = "The password would be sent in plain text. Connect over HTTPS, which the broker setting \
     http.tls enables.";

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/ui/login", get(ask).post(log_in))
        .route("/ui/logout", post(log_out))
        .layer(DefaultBodyLimit::max(BYTES_MAX))
}

#[derive(Template)]
#[template(path = "login.html")]
struct Page {
    frame: Frame,
    next: String,
    name: String,
    has_users: bool,
}

#[derive(Deserialize)]
struct Place {
    #[serde(default)]
    next: String,
}

#[derive(Deserialize)]
struct Given {
    name: String,
    password: String,
    #[serde(default)]
    next: String,
}

async fn ask(
    State(console): State<Arc<Console>>,
    Query(Place { next }): Query<Place>,
) -> Result<Response> {
    page(&console, None, next, String::new())
}

fn page(console: &Console, refusal: Option<&str>, next: String, name: String) -> Result<Response> {
    let status = match refusal {
        Some(_) => StatusCode::FORBIDDEN,
        None => StatusCode::OK,
    };
    let mut frame = Frame::of_nobody("Log in");
    frame.notice = refusal.map(|text| Notice {
        is_good: false,
        text: text.to_owned(),
    });
    let page = Page {
        frame,
        next,
        name,
        has_users: console.house.has_users(),
    };
    let text = page.render();
    let text = text.map_err(|error| Trouble::Failed(error.to_string()))?;
    Ok((status, Html(text)).into_response())
}

async fn log_in(
    State(console): State<Arc<Console>>,
    Extension(caller): Extension<Caller>,
    asked: HeaderMap,
    Form(given): Form<Given>,
) -> Result<Response> {
    let refused = |reason, given: Given| page(&console, Some(reason), given.next, given.name);
    if !caller.is_private() {
        return refused(NOT_PRIVATE, given);
    }
    if !console.house.can_authenticate() {
        let reason = "This broker has not caught up with the cluster yet. Try again later.";
        return refused(reason, given);
    }
    let person = Person {
        name: given.name.clone(),
        address: caller.address,
    };
    // Read the credentials before checking the password, so that a concurrent password change
    // invalidates the session.
    let credentials = console.house.credentials(&given.name);
    let is_right = console.house.log_in(&person, &given.password).await;
    let Some(credentials) = credentials.filter(|_| is_right) else {
        return refused("Invalid user name or password.", given);
    };
    // The new cookie replaces the old one, whose session could then no longer be logged out.
    end_sessions(&console, &asked);
    let secret = console.sessions.begin(&given.name, credentials);
    let secret =
        secret.ok_or_else(|| Trouble::Failed("cannot generate a session secret".to_owned()))?;
    let cookie = cookie::keep(&asked, &secret, is_by_https(&asked, &caller));
    let next = Redirect::to(inside(&given.next));
    Ok(([(header::SET_COOKIE, cookie)], next).into_response())
}

async fn log_out(State(console): State<Arc<Console>>, asked: HeaderMap) -> Response {
    end_sessions(&console, &asked);
    let cookie = cookie::forget(&asked);
    ([(header::SET_COOKIE, cookie)], Redirect::to("/ui/")).into_response()
}

fn end_sessions(console: &Console, asked: &HeaderMap) {
    let secrets = cookie::secrets(asked).into_iter();
    secrets.for_each(|secret| console.sessions.end(secret));
}

/// Restricts the redirect target to the console, to prevent open redirects.
fn inside(next: &str) -> &str {
    let is_ours = next.starts_with("/ui/") && !next.contains(['\\', '\r', '\n']);
    if is_ours { next } else { "/ui/" }
}

#[cfg(test)]
mod tests;
