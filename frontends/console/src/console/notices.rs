//! Flash messages: the outcome of a change is shown once on the next page, so that a reload neither
//! repeats the change nor the message.

use super::sessions::secret;
use super::{Notice, Visit};
use axum::response::{IntoResponse, Redirect, Response};
use parking_lot::Mutex;
use std::collections::VecDeque;

/// The query parameter that identifies a page's message.
const PARAMETER: &str = "said";
/// Maximum number of messages kept for pages that have not been loaded.
const KEPT_MAX: usize = 200;

/// Messages not shown yet, oldest first.
#[derive(Default)]
pub struct Notices(Mutex<VecDeque<(String, Notice)>>);

impl Notices {
    fn keep(&self, notice: Notice) -> Option<String> {
        let name = secret()?[..16].to_owned();
        let mut kept = self.0.lock();
        if kept.len() >= KEPT_MAX {
            kept.pop_front();
        }
        kept.push_back((name.clone(), notice));
        Some(name)
    }

    /// Removes and returns the message for a URL, if it has not been shown yet.
    pub fn take(&self, place: &str) -> Option<Notice> {
        let (_, query) = place.split_once('?')?;
        let mut parameters = query.split('&').filter_map(|part| part.split_once('='));
        let (_, name) = parameters.find(|(parameter, _)| *parameter == PARAMETER)?;
        let mut kept = self.0.lock();
        let at = kept.iter().position(|(kept, _)| kept == name)?;
        kept.remove(at).map(|(_, notice)| notice)
    }
}

impl Visit {
    /// Responds to a successful change by redirecting to the console page `url`, which shows
    /// `text`.
    #[must_use]
    pub fn done(&self, place: &str, text: impl Into<String>) -> Response {
        self.tell(place, true, text.into())
    }

    /// Responds to a failed change by redirecting to the console page `url`, which shows `text` as
    /// an error.
    #[must_use]
    pub fn not_done(&self, place: &str, text: impl Into<String>) -> Response {
        self.tell(place, false, text.into())
    }

    fn tell(&self, place: &str, is_good: bool, text: String) -> Response {
        let kept = self.console.notices.keep(Notice { is_good, text });
        let sign = if place.contains('?') { '&' } else { '?' };
        let told = kept.map(|name| format!("{place}{sign}{PARAMETER}={name}"));
        Redirect::to(told.as_deref().unwrap_or(place)).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_is_told_once_and_on_its_page_only() {
        let notices = Notices::default();
        let text = "deleted".to_owned();
        let name = notices.keep(Notice {
            is_good: true,
            text,
        });
        let name = name.expect("random numbers");
        assert_eq!(notices.take("/ui/topics"), None);
        assert_eq!(notices.take(&format!("/ui/topics?find={name}")), None);
        let place = format!("/ui/topics?find=a&said={name}");
        assert_eq!(notices.take(&place).expect("its notice").text, "deleted");
        assert_eq!(notices.take(&place), None);
    }

    #[test]
    fn notices_that_nobody_reads_make_room() {
        let notices = Notices::default();
        for _ in 0..=KEPT_MAX {
            let text = String::new();
            notices.keep(Notice {
                is_good: true,
                text,
            });
        }
        assert_eq!(notices.0.lock().len(), KEPT_MAX);
    }
}
