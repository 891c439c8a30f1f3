//! A limit on the bytes per second of several transfers together.
//!
//! It counts bytes instead of time, so a new rate also applies to the transfers that are waiting.

use parking_lot::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// A transfer may be this far ahead of the rate without being delayed.
const BURST: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
struct Account {
    /// Bytes per second; `None` means unlimited.
    rate: Option<f64>,
    charged_bytes: f64,
    /// The part of `charged_bytes` that the rate has covered by `updated`.
    paid_bytes: f64,
    updated: Option<Instant>,
}

impl Account {
    /// The time until the rate covers the first `charged_bytes`.
    fn delay(&self, charged_bytes: f64) -> Duration {
        let debt = (charged_bytes - self.paid_bytes).max(0.0);
        let seconds = self.rate.map_or(0.0, |rate| debt / rate);
        Duration::from_secs_f64(seconds).saturating_sub(BURST)
    }
}

#[derive(Debug, Default)]
pub struct Throttle {
    account: Mutex<Account>,
    rate_changed: Notify,
}

impl Throttle {
    /// Idle time earns no credit.
    fn account(&self) -> MutexGuard<'_, Account> {
        let (mut account, now) = (self.account.lock(), Instant::now());
        let elapsed = now - account.updated.replace(now).unwrap_or(now);
        let earned = account
            .rate
            .map_or(f64::INFINITY, |rate| rate * elapsed.as_secs_f64());
        account.paid_bytes = account.charged_bytes.min(account.paid_bytes + earned);
        account
    }

    /// `None` and 0 mean unlimited.
    pub fn set_rate(&self, bytes_per_second: Option<u64>) {
        let rate = bytes_per_second
            .filter(|rate| *rate > 0)
            .map(|rate| rate as f64);
        if std::mem::replace(&mut self.account().rate, rate) != rate {
            self.rate_changed.notify_waiters();
        }
    }

    pub fn is_enabled(&self) -> bool {
        self.account.lock().rate.is_some()
    }

    /// Accounts for `bytes`, and waits until they and all earlier ones conform to the rate.
    pub async fn acquire(&self, bytes: usize) {
        self.charge(bytes);
        let charged_bytes = self.account.lock().charged_bytes;
        loop {
            let changed = self.rate_changed.notified();
            let delay = self.account().delay(charged_bytes);
            if delay.is_zero() || timeout(delay, changed).await.is_err() {
                return;
            }
        }
    }

    pub(crate) fn charge(&self, bytes: usize) {
        self.account().charged_bytes += bytes as f64;
    }

    /// Corrects a charge for `expected_bytes`.
    pub(crate) fn correct(&self, expected_bytes: usize, bytes: usize) {
        let mut account = self.account();
        account.charged_bytes += bytes.saturating_sub(expected_bytes) as f64;
        account.paid_bytes += expected_bytes.saturating_sub(bytes) as f64;
    }

    /// The time until the next transfer may begin.
    pub(crate) fn delay(&self) -> Duration {
        let account = self.account();
        account.delay(account.charged_bytes)
    }

    /// The size of a transfer that keeps the flow even.
    pub(crate) fn burst_bytes(&self) -> usize {
        let rate = self.account.lock().rate;
        rate.map_or(usize::MAX, |rate| {
            (2.0 * rate * BURST.as_secs_f64()).ceil() as usize
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn transfers_share_the_rate_and_idle_time_earns_nothing() {
        let throttle = Throttle::default();
        throttle.charge(1 << 30);
        throttle.set_rate(Some(1_000_000));
        for _ in 0..2 {
            for (bytes, delay_ms) in [(100_000, 0), (100_000, 100), (1_000_000, 1_100)] {
                throttle.charge(bytes);
                assert_eq!(throttle.delay().as_millis(), delay_ms);
            }
            sleep(Duration::from_secs(60)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_rate_applies_to_a_waiting_transfer() {
        for (rate, seconds) in [(None, 1), (Some(100_000), 10), (Some(100), 9_990)] {
            let (throttle, began) = (Throttle::default(), Instant::now());
            throttle.set_rate(Some(1_000));
            tokio::join!(throttle.acquire(1_000_000), async {
                sleep(Duration::from_secs(1)).await;
                throttle.set_rate(rate);
            });
            assert_eq!(began.elapsed().as_secs(), seconds);
        }
    }
}
