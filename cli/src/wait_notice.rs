//! Notices printed while waiting for a broker.

use std::time::Duration;

/// Shorter waits print nothing.
const NOTICE_DELAY: Duration = Duration::from_secs(3);

/// Reports why a broker is not healthy yet, without repeating the previous reason.
#[derive(Debug, Default)]
pub struct WaitNotice {
    last_reason: String,
}

impl WaitNotice {
    /// Prints the reason for waiting to standard error, if it is new.
    pub fn report(&mut self, waited: Duration, reason: &str) {
        if self.is_new(waited, reason) {
            eprintln!("still waiting: {reason}");
        }
    }

    fn is_new(&mut self, waited: Duration, reason: &str) -> bool {
        let is_new = waited >= NOTICE_DELAY && reason != self.last_reason;
        if is_new {
            reason.clone_into(&mut self.last_reason);
        }
        is_new
    }
}

/// Joins the lines of a `/readyz` response, omitting the first, which only states that the broker
/// is not ready.
pub fn summarize_response(body: &str) -> String {
    let lines: Vec<&str> = body.lines().collect();
    match &lines[..] {
        [_, reasons @ ..] if !reasons.is_empty() => reasons.join("; "),
        _ => lines.join("; "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_reported_once_and_only_after_a_delay() {
        let mut reasons = WaitNotice::default();
        let mut is_new = |seconds, reason| reasons.is_new(Duration::from_secs(seconds), reason);
        assert!(!is_new(1, "alone"));
        assert!(is_new(3, "alone"));
        assert!(!is_new(4, "alone"));
        assert!(is_new(5, "full"));
        assert!(is_new(6, "alone"));
    }

    #[test]
    fn a_response_is_summarized_on_one_line() {
        assert_eq!(
            summarize_response("not ready\nalone\nfull\n"),
            "alone; full"
        );
        assert_eq!(summarize_response("not ready\n"), "not ready");
        assert_eq!(summarize_response(""), "");
    }
}
