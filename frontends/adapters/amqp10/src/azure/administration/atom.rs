//! Writes the Atom entries and feeds (RFC 4287) in which the API wraps its descriptions.

use super::xml::{escape, leaf};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tidelog_values::clock::now_ms;
use tidelog_values::date_time::rfc3339;

const ATOM: &str = "http://www.w3.org/2005/Atom";
const NAMESPACES: &str = r#"xmlns="http://schemas.microsoft.com/netservices/2010/10/servicebus/connect" xmlns:i="http://www.w3.org/2001/XMLSchema-instance""#;
/// The characters that are percent-encoded in paths. The usual characters of names are exempt,
/// because the SDK for JavaScript takes an entity's name from its URL, and does not decode it.
const ENCODED_IN_PATHS: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'$')
    .remove(b'.')
    .remove(b'-')
    .remove(b'_')
    .remove(b'~');

/// An Atom entry that describes a queue, a topic, a subscription, a rule or the namespace.
pub struct Entry {
    pub path: String,
    pub title: String,
    pub updated_ms: i64,
    /// The name of the description's element.
    pub element: &'static str,
    /// The XML within the description's element.
    pub content: String,
}

/// The part of a list that a request asks for.
#[derive(Debug, Clone, Copy)]
pub struct Page {
    pub skip: usize,
    pub top: usize,
}

impl Page {
    /// Returns the page's items, and the next page if there are more.
    pub fn of<T>(self, all: Vec<T>) -> (Vec<T>, Option<Page>) {
        let next = Page {
            skip: self.skip.saturating_add(self.top),
            ..self
        };
        let has_more = next.skip < all.len();
        (
            all.into_iter().skip(self.skip).take(self.top).collect(),
            has_more.then_some(next),
        )
    }
}

/// Returns the URL of a path. `origin` is the scheme and the host by which the client has reached
/// the broker.
pub fn url(origin: &str, path: &str) -> String {
    format!("{origin}/{}", utf8_percent_encode(path, ENCODED_IN_PATHS))
}

pub fn time(name: &str, ms: i64) -> String {
    leaf(name, rfc3339(ms).unwrap_or_default())
}

fn head(url: &str, title: &str, updated_ms: i64) -> String {
    let (url, title, updated) = (escape(url), escape(title), time("updated", updated_ms));
    format!(
        r#"<id>{url}</id><title type="text">{title}</title>{updated}<link rel="self" href="{url}"/>"#
    )
}

pub fn entry(origin: &str, entry: &Entry) -> String {
    let head = head(&url(origin, &entry.path), &entry.title, entry.updated_ms);
    let Entry {
        element, content, ..
    } = entry;
    let description = format!("<{element} {NAMESPACES}>{content}</{element}>");
    format!(
        r#"<entry xmlns="{ATOM}">{head}<content type="application/xml">{description}</content></entry>"#
    )
}

pub fn feed(origin: &str, path: &str, entries: &[Entry], next: Option<Page>) -> String {
    let url = url(origin, path);
    let mut xml = head(&url, path.rsplit('/').next().unwrap_or_default(), now_ms());
    if let Some(Page { skip, top }) = next {
        let next = escape(&format!("{url}?%24skip={skip}&%24top={top}"));
        xml += &format!(r#"<link rel="next" href="{next}"/>"#);
    }
    xml.extend(entries.iter().map(|each| entry(origin, each)));
    format!(r#"<feed xmlns="{ATOM}">{xml}</feed>"#)
}
