//! What goes wrong, as a page that says what and what to do.

use super::{Frame, encoded};
use askama::Template;
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Redirect, Response};
use tidelog_client::{Error, ErrorCode};

pub type Result<T, E = Trouble> = std::result::Result<T, E>;

/// Why there is no page.
#[derive(Debug)]
pub enum Trouble {
    /// To be asked again after a login: the page.
    NeedsLogin(String),
    /// To be asked again by the browser itself, which keeps back who has logged in while another
    /// site leads here: the page.
    Again(String),
    /// Something that is not there, in words such as `topic orders`.
    Missing(String),
    /// What was asked for makes no sense, or may not be; in words.
    Refused(String),
    /// The cluster has refused it, or does not answer.
    Cluster(Error),
    Failed(String),
}

impl From<Error> for Trouble {
    fn from(error: Error) -> Trouble {
        Trouble::Cluster(error)
    }
}

#[derive(Template)]
#[template(path = "trouble.html")]
struct Page {
    frame: Frame,
    text: String,
}

/// Leads on to a page of ours.
#[derive(Template)]
#[template(path = "again.html")]
struct Again {
    place: String,
}

impl Trouble {
    fn told(self) -> (StatusCode, &'static str, String) {
        match self {
            Trouble::Missing(what) => {
                let text = format!("There is no {what}, or you may not see it.");
                (StatusCode::NOT_FOUND, "Not found", text)
            }
            Trouble::Refused(reason) => (StatusCode::FORBIDDEN, "Refused", reason),
            Trouble::Cluster(error) if error.code().is_some_and(is_about_rights) => (
                StatusCode::FORBIDDEN,
                "You may not do that",
                error.to_string(),
            ),
            Trouble::Cluster(error) => {
                let text = error.to_string();
                (StatusCode::BAD_GATEWAY, "The cluster says no", text)
            }
            Trouble::NeedsLogin(text) | Trouble::Again(text) | Trouble::Failed(text) => {
                let status = StatusCode::INTERNAL_SERVER_ERROR;
                (status, "Something is broken", text)
            }
        }
    }
}

fn is_about_rights(code: ErrorCode) -> bool {
    [
        ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        ErrorCode::GROUP_AUTHORIZATION_FAILED,
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    ]
    .contains(&code)
}

impl IntoResponse for Trouble {
    fn into_response(self) -> Response {
        if let Trouble::NeedsLogin(place) = &self {
            let login = format!("/ui/login?next={}", encoded(place));
            return Redirect::to(&login).into_response();
        }
        if let Trouble::Again(place) = self {
            let page = Again { place };
            return Html(page.render().unwrap_or_default()).into_response();
        }
        let (status, title, text) = self.told();
        let frame = Frame::of_nobody(title);
        let page = Page { frame, text };
        let text = page.render().unwrap_or(page.text);
        (status, Html(text)).into_response()
    }
}
