//! Makes a user's new consumers wait for the throttle that its earlier deliveries have incurred.

use super::Core;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tidelog_messaging::Client;
use tokio::time::sleep;

/// The time for a consumer to get its deliveries charged before the next one is admitted. It is
/// halved after each consumer that has caused no further throttle.
const TURN: Duration = Duration::from_millis(200);
/// The longest sleep before the throttle is checked again, because a quota may be raised meanwhile.
const RECHECK_MAX: Duration = Duration::from_secs(1);

/// The lock for which one user's consumers wait. It holds the time that the next admitted consumer
/// gets.
type Line = tokio::sync::Mutex<Duration>;

/// The consumers that wait, by user.
#[derive(Default)]
pub struct Lines(Mutex<HashMap<String, Weak<Line>>>);

impl Lines {
    fn of(&self, user: &str) -> Arc<Line> {
        let mut lines = self.0.lock();
        lines.get(user).and_then(Weak::upgrade).unwrap_or_else(|| {
            lines.retain(|_, line| line.strong_count() > 0);
            let line = Arc::default();
            lines.insert(user.to_owned(), Arc::downgrade(&line));
            line
        })
    }
}

impl Core {
    /// Returns how long the user's deliveries are throttled from now on.
    pub(super) fn delivery_delay(&self, client: &Client) -> Duration {
        self.charge(&client.user.name, |usage| usage.record_fetch(0))
    }

    /// Waits until the user's quota admits a new consumer. Waiting consumers are admitted one at a
    /// time, because each may exceed the quota again.
    pub(super) async fn admit_delivery(&self, client: &Client) {
        if self.delivery_delay(client).is_zero() {
            return;
        }
        let mut turn = self.delivery_lines.of(&client.user.name).lock_owned().await;
        let mut delay = self.delivery_delay(client);
        *turn = if delay.is_zero() { *turn / 2 } else { TURN };
        // The user's running consumers may keep extending the throttle, so it applies only once.
        while !delay.is_zero() {
            sleep(delay.min(RECHECK_MAX)).await;
            delay = delay
                .saturating_sub(RECHECK_MAX)
                .min(self.delivery_delay(client));
        }
        self.tasks().on_demand("delivery-quota", async move {
            if !turn.is_zero() {
                sleep(*turn).await;
            }
            drop(turn);
        });
    }
}
