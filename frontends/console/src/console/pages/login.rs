//! The way in and out.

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

/// Strangers have so much read.
const BYTES_MAX: usize = 16 * 1024;

/// Why a page takes no password.
pub const NOT_PRIVATE: &str = "A password would cross the network in plain text: come by https, for \
                               which the broker has the setting http.tls.";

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
    // Before the password is checked: one that changes meanwhile is not what was checked.
    let credentials = console.house.credentials(&given.name);
    let is_right = console.house.log_in(&person, &given.password).await;
    let Some(credentials) = credentials.filter(|_| is_right) else {
        return refused("No user has this name and password.", given);
    };
    // The new cookie replaces the old one, whose session no logout could reach any more.
    end_sessions(&console, &asked);
    let secret = console.sessions.begin(&given.name, credentials);
    let secret = secret.ok_or_else(|| Trouble::Failed("no random numbers".to_owned()))?;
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

/// A page of ours: an address that somebody has sent leads nowhere else.
fn inside(next: &str) -> &str {
    let is_ours = next.starts_with("/ui/") && !next.contains(['\\', '\r', '\n']);
    if is_ours { next } else { "/ui/" }
}

#[cfg(test)]
mod tests;
