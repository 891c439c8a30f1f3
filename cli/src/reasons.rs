//! Notices printed while waiting for a broker.

use std::time::Duration;

/// Shorter waits print nothing.
const SILENCE: Duration = Duration::from_secs(3);

/// Reports why a broker is not healthy yet, without repeating the previous reason.
#[derive(Debug, Default)]
pub struct Reasons {
    told: String,
}

impl Reasons {
    /// Prints the reason for waiting to standard error, if it is new.
    pub fn tell(&mut self, waited: Duration, reason: &str) {
        if self.is_news(waited, reason) {
            eprintln!("still waiting: {reason}");
        }
    }

    fn is_news(&mut self, waited: Duration, reason: &str) -> bool {
        let is_news = waited >= SILENCE && reason != self.told;
        if is_news {
            reason.clone_into(&mut self.told);
        }
        is_news
    }
}

/// Joins the lines of a `/readyz` response, omitting the first, which only states that the broker
/// is not ready.
pub fn of_answer(body: &str) -> String {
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
    fn a_reason_is_told_once_and_only_to_who_waits_long() {
        let mut reasons = Reasons::default();
        let mut is_news = |seconds, reason| reasons.is_news(Duration::from_secs(seconds), reason);
        assert!(!is_news(1, "alone"));
        assert!(is_news(3, "alone"));
        assert!(!is_news(4, "alone"));
        assert!(is_news(5, "full"));
        assert!(is_news(6, "alone"));
    }

    #[test]
    fn an_answer_is_one_line() {
        assert_eq!(of_answer("not ready\nalone\nfull\n"), "alone; full");
        assert_eq!(of_answer("not ready\n"), "not ready");
        assert_eq!(of_answer(""), "");
    }
}
