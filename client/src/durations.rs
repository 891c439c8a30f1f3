//! Bounds the durations that callers pass, so that no sum with an instant overflows.

use std::time::Duration;

/// Thirty years stand for "never".
const DURATION_MAX: Duration = Duration::from_secs(30 * 365 * 86_400);

pub(crate) fn capped(time: Duration) -> Duration {
    time.min(DURATION_MAX)
}

pub(crate) fn cap_all<'a>(times: impl IntoIterator<Item = &'a mut Duration>) {
    for time in times {
        *time = capped(*time);
    }
}
