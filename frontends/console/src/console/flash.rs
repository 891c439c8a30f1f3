//! Flash messages: the outcome of a change is shown once on the next page, so that a reload neither
//! repeats the change nor the message.

use super::sessions::secret;
use super::{Notice, PageRequest};
use axum::response::{IntoResponse, Redirect, Response};
use parking_lot::Mutex;
use std::collections::VecDeque;

/// The query parameter that identifies a page's message.
const PARAMETER: &str = "said";
/// Maximum number of messages kept for pages that have not been loaded.
const PENDING_MAX: usize = 200;

/// Messages not shown yet, oldest first.
#[derive(Default)]
pub struct FlashStore(Mutex<VecDeque<(String, Notice)>>);

impl FlashStore {
    fn insert(&self, notice: Notice) -> Option<String> {
        let name = secret()?[..16].to_owned();
        let mut pending = self.0.lock();
        if pending.len() >= PENDING_MAX {
            pending.pop_front();
        }
        pending.push_back((name.clone(), notice));
        Some(name)
    }

    /// Removes and returns the message for a URL, if it has not been shown yet.
    pub fn take(&self, url: &str) -> Option<Notice> {
        let (_, query) = url.split_once('?')?;
        let mut parameters = query.split('&').filter_map(|part| part.split_once('='));
        let (_, name) = parameters.find(|(parameter, _)| *parameter == PARAMETER)?;
        let mut pending = self.0.lock();
        let at = pending.iter().position(|(pending, _)| pending == name)?;
        pending.remove(at).map(|(_, notice)| notice)
    }
}

impl PageRequest {
    /// Responds to a successful change by redirecting to the console page `url`, which shows
    /// `text`.
    #[must_use]
    pub fn redirect_success(&self, url: &str, text: impl Into<String>) -> Response {
        self.redirect_with(url, true, text.into())
    }

    /// Responds to a failed change by redirecting to the console page `url`, which shows `text` as
    /// an error.
    #[must_use]
    pub fn redirect_failure(&self, url: &str, text: impl Into<String>) -> Response {
        self.redirect_with(url, false, text.into())
    }

    /// Responds to the error of one change, and says whether the change may have happened.
    #[must_use]
    pub fn redirect_error(&self, url: &str, error: &tidelog_client::Error) -> Response {
        let text = match error.is_outcome_unknown() {
            true => format!(
                "The outcome is unknown, and the change may still take effect. Check before you \
                 repeat it. The cause: {error}."
            ),
            false => format!("Nothing was changed: {error}."),
        };
        self.redirect_failure(url, text)
    }

    fn redirect_with(&self, url: &str, is_success: bool, text: String) -> Response {
        let pending = self.console.flash.insert(Notice { is_success, text });
        let sign = if url.contains('?') { '&' } else { '?' };
        let location = pending.map(|name| format!("{url}{sign}{PARAMETER}={name}"));
        Redirect::to(location.as_deref().unwrap_or(url)).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_shown_once_and_only_on_its_page() {
        let store = FlashStore::default();
        let text = "deleted".to_owned();
        let name = store.insert(Notice {
            is_success: true,
            text,
        });
        let name = name.expect("random numbers");
        assert_eq!(store.take("/ui/topics"), None);
        assert_eq!(store.take(&format!("/ui/topics?find={name}")), None);
        let url = format!("/ui/topics?find=a&said={name}");
        assert_eq!(store.take(&url).expect("its notice").text, "deleted");
        assert_eq!(store.take(&url), None);
    }

    #[test]
    fn unread_messages_are_evicted() {
        let store = FlashStore::default();
        for _ in 0..=PENDING_MAX {
            let text = String::new();
            store.insert(Notice {
                is_success: true,
                text,
            });
        }
        assert_eq!(store.0.lock().len(), PENDING_MAX);
    }
}
