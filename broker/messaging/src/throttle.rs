//! Enforces quotas per user, because an HTTP client could evade a delay with another connection.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The longest throttle that a request waits for. During a longer one, the request is rejected.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// The time for which the user's requests are still rejected.
#[derive(Debug, thiserror::Error)]
#[error("The user's quota is exceeded for another {} ms.", .0.as_millis())]
pub struct Throttled(pub Duration);

#[derive(Default)]
pub struct Throttles {
    pub send: Throttle,
    pub receive: Throttle,
}

/// The time at which the throttle of each user ends.
#[derive(Default)]
pub struct Throttle(Mutex<HashMap<String, Instant>>);

impl Throttle {
    pub async fn admit(&self, user: &str) -> Result<(), Throttled> {
        let end = self.0.lock().get(user).copied();
        let left = end.map_or(Duration::ZERO, |end| end - Instant::now());
        if left > DELAY_MAX {
            return Err(Throttled(left));
        }
        if !left.is_zero() {
            sleep(left).await;
        }
        Ok(())
    }

    pub fn record(&self, user: &str, throttle: Duration) {
        if !throttle.is_zero() {
            let (mut ends, now) = (self.0.lock(), Instant::now());
            ends.retain(|_, end| *end > now);
            ends.insert(user.to_owned(), now + throttle);
        }
    }
}
