//! Decides what follows an attempt, without I/O.

use super::settings::{OnFailure, Settings};
use std::time::Duration;
use tidelog_messaging::{ForwardResult, Value};
use tidelog_push::{Backoff, PushError, Response};

const DELAYS_MS: [u64; 6] = [5_000, 30_000, 120_000, 600_000, 1_800_000, 3_600_000];
const DAY_MS: i64 = 86_400_000;
const EVENT_GRID_ATTEMPTS: u16 = 30;
const EVENT_GRID_FINAL_STATUSES: [u16; 4] = [400, 401, 403, 413];
const GONE: u16 = 410;

/// The status and the time, which are all that users may learn of a response.
pub fn summary(outcome: &Result<Response, PushError>) -> String {
    match outcome {
        Ok(response) => format!(
            "HTTP status {} after {} ms",
            response.status,
            response.elapsed.as_millis()
        ),
        Err(error) => error.to_string(),
    }
}

/// `age_ms` is the time since the first attempt.
pub fn forward_result(
    settings: &Settings,
    outcome: &Result<Response, PushError>,
    earlier_failures: u16,
    age_ms: i64,
) -> ForwardResult {
    let (status, retry_after) = match outcome {
        Ok(response) if response.is_success() => return ForwardResult::Done,
        Ok(response) => (response.status, response.retry_after),
        Err(_) => (0, None),
    };
    let (attempts_max, age_max_ms, final_statuses) = match settings.follows_event_grid() {
        true => (
            Some(EVENT_GRID_ATTEMPTS),
            DAY_MS,
            &EVENT_GRID_FINAL_STATUSES[..],
        ),
        false if status == GONE => {
            return ForwardResult::Pause {
                reason: "the receiver responded with 410 Gone".to_owned(),
            };
        }
        false => (None, 3 * DAY_MS, &[][..]),
    };
    let attempts = earlier_failures.saturating_add(1);
    let is_final = final_statuses.contains(&status)
        || settings
            .max_attempts
            .or(attempts_max)
            .is_some_and(|limit| attempts >= limit)
        || (earlier_failures > 0 && age_ms >= age_max_ms);
    let reason = summary(outcome);
    if is_final && settings.on_failure == OnFailure::DeadLetter {
        let annotations = vec![
            (
                tidelog_messaging::FORWARD_ERROR.to_owned(),
                Value::text(&reason),
            ),
            (
                "webhook.attempts".to_owned(),
                Value::text(attempts.to_string()),
            ),
        ];
        return ForwardResult::Reject {
            reason,
            annotations,
        };
    }
    let delays_ms = match &*settings.retry_delays_ms {
        [] => &DELAYS_MS,
        chosen => chosen,
    };
    let delays: Vec<_> = delays_ms
        .iter()
        .copied()
        .map(Duration::from_millis)
        .collect();
    let after = Backoff::new(&delays).delay(earlier_failures.into(), retry_after);
    ForwardResult::Retry { after, reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `retry N` is a retry after about N seconds.
    fn check(settings: &str, cases: &[(u16, u16, i64, &str)]) {
        let settings = serde_json::from_str(settings).unwrap();
        for &(status, failures, days, expected) in cases {
            let response = Response {
                status,
                retry_after: (status == 429).then_some(Duration::from_secs(900)),
                elapsed: Duration::ZERO,
                headers: axum::http::HeaderMap::new(),
                body: "private".into(),
            };
            let forward_result = forward_result(&settings, &Ok(response), failures, days * DAY_MS);
            let text = format!("{forward_result:?}").to_lowercase();
            let is_expected = match (&forward_result, expected.strip_prefix("retry ")) {
                (ForwardResult::Retry { after, .. }, Some(seconds)) => {
                    (0.8..=1.2).contains(&(after.as_secs_f64() / seconds.parse::<f64>().unwrap()))
                }
                _ => text.starts_with(expected),
            };
            assert!(
                is_expected && !text.contains("private"),
                "{status}, {failures}: {text}"
            );
        }
    }

    #[test]
    fn failures_are_retried_for_three_days() {
        check(
            "{}",
            &[
                (204, 0, 0, "done"),
                (307, 0, 0, "retry 5"),
                (400, 1, 0, "retry 30"),
                (429, 0, 0, "retry 900"),
                (500, 60, 2, "retry 3600"),
                (500, 70, 3, "reject"),
                (410, 0, 0, "pause"),
            ],
        );
        check(
            r#"{"on_failure": "wait"}"#,
            &[(500, u16::MAX, 9, "retry 3600")],
        );
    }

    #[test]
    fn event_grid_gives_up_sooner() {
        check(
            r#"{"format": "eventgrid"}"#,
            &[
                (400, 0, 0, "reject"),
                (413, 0, 0, "reject"),
                (404, 28, 0, "retry 3600"),
                (404, 29, 0, "reject"),
                (500, 1, 1, "reject"),
            ],
        );
    }
}
