//! Lets URLs name a group, queue or user that is called `.` or `..`.
//!
//! Browsers resolve these path segments, even if they are percent-encoded. Outside the console they
//! therefore have the prefix `!`, which percent-encoding leaves in no other name.

use axum::extract::Request;
use axum::http::{HeaderValue, header};
use axum::middleware::Next;
use axum::response::Response;

/// How an attribute with a console URL begins. User text cannot contain it, because quotes are escaped.
const ATTRIBUTE: &str = "=\"/ui/";

fn map_segments(url: &str, map: fn(&str) -> &str) -> String {
    let (path, query) = url.split_at(url.find('?').unwrap_or(url.len()));
    Vec::from_iter(path.split('/').map(map)).join("/") + query
}

/// The URL for a browser.
pub fn escape(url: &str) -> String {
    map_segments(url, |segment| match segment {
        "." => "!.",
        ".." => "!..",
        other => other,
    })
}

fn unescape(url: &str) -> String {
    map_segments(url, |segment| match segment {
        "!." | "!.." => &segment[1..],
        other => other,
    })
}

/// Escapes the links and form actions of a page.
pub fn escape_links(html: String) -> String {
    if !html.contains("/.") {
        return html;
    }
    let mut parts = html.split(ATTRIBUTE);
    let mut escaped = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (url, rest) = part.split_at(part.find('"').unwrap_or(0));
        escaped.extend([ATTRIBUTE, &escape(url), rest]);
    }
    escaped
}

/// Middleware that unescapes the URL of a request, and escapes that of a redirect.
pub async fn translate(mut request: Request, next: Next) -> Response {
    if request.uri().path().contains("/!.")
        && let Ok(uri) = unescape(&request.uri().to_string()).parse()
    {
        *request.uri_mut() = uri;
    }
    let mut response = next.run(request).await;
    if let Some(location) = response.headers_mut().get_mut(header::LOCATION)
        && let Ok(url) = location.to_str()
        && let Ok(escaped) = HeaderValue::try_from(escape(url))
    {
        *location = escaped;
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_segments_of_links_are_escaped() {
        let page =
            r#"<a href="/ui/groups/../reset?to=/..">/ui/groups/..</a><a href="/ui/groups/.a">"#;
        let expected = page.replacen("/../", "/!../", 1);
        assert_eq!(escape_links(page.to_owned()), expected);
        assert_eq!(
            unescape("/ui/groups/!./reset?a=/!."),
            "/ui/groups/./reset?a=/!."
        );
    }
}
