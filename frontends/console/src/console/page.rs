//! What pages have in common.

use super::{Result, Trouble, Visit, assets};
use askama::Template;
use axum::http::header;
use axum::response::{Html, IntoResponse, Response};

/// Parts of the console, as the menu has them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Section {
    Overview,
    Topics,
    Groups,
    Queues,
    Brokers,
    Access,
    /// Pages that are in none.
    None,
}

impl Section {
    /// Those of the menu: address, word.
    pub const MENU: [(Section, &'static str, &'static str); 6] = [
        (Section::Overview, "/ui/", "Overview"),
        (Section::Topics, "/ui/topics", "Topics"),
        (Section::Groups, "/ui/groups", "Groups"),
        (Section::Queues, "/ui/queues", "Queues"),
        (Section::Brokers, "/ui/brokers", "Brokers"),
        (Section::Access, "/ui/access", "Access"),
    ];
}

/// What was done, or could not be, at the head of a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    pub is_good: bool,
    pub text: String,
}

/// Head, menu and foot of a page. A page's template extends `layout.html`, and its struct has one
/// in the field `frame`.
#[derive(Debug)]
pub struct Frame {
    pub title: String,
    pub section: Section,
    /// Who has logged in.
    pub person: Option<String>,
    /// Whether somebody could who has not.
    pub may_log_in: bool,
    pub notice: Option<Notice>,
    pub version: &'static str,
}

impl Frame {
    /// Of a page that knows nobody.
    #[must_use]
    pub fn of_nobody(title: impl Into<String>) -> Frame {
        Frame {
            title: title.into(),
            section: Section::None,
            person: None,
            may_log_in: false,
            notice: None,
            version: &assets::VERSION,
        }
    }

    /// For the template, which sees nothing but its page.
    #[must_use]
    pub fn menu(&self) -> [(Section, &'static str, &'static str); 6] {
        Section::MENU
    }
}

/// As part of an address.
#[must_use]
pub fn encoded(text: &str) -> String {
    let encoded = askama::filters::urlencode_strict(text);
    encoded.map_or_else(|_| String::new(), |encoded| encoded.to_string())
}

/// A page as an answer.
///
/// # Errors
/// When its template fails.
pub fn render(visit: &Visit, page: &impl Template) -> Result<Response> {
    let text = page
        .render()
        .map_err(|error| Trouble::Failed(error.to_string()))?;
    if !visit.takes_gzip {
        return Ok(Html(text).into_response());
    }
    let encoding = [(header::CONTENT_ENCODING, "gzip")];
    let compressed = assets::compressed(text.as_bytes());
    Ok((encoding, Html(compressed)).into_response())
}
