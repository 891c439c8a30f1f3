//! Detects that this process did not run for a while: it was paused, or its machine was suspended.
//!
//! The monotonic clock stops during a suspension, so a lease would seem valid after the other
//! replicas have elected a new leader. After a pause the clock is right, but the messages that wait in
//! the sockets are old.

use crate::host::Host;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// A heartbeat that is this late counts as a pause.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Growth of the suspended time below this is the error of reading two clocks in turn.
const SUSPENSION_MIN: Duration = Duration::from_millis(20);

/// The interruptions of this process.
pub struct Interruptions {
    /// Reads the total time that the machine has been suspended.
    suspended: fn() -> Duration,
    state: Mutex<State>,
}

struct State {
    heartbeat: Duration,
    last_tick: Instant,
    suspended: Duration,
    /// When the last interruption was noticed.
    resumed: Option<Instant>,
}

impl State {
    fn observe(&mut self, now: Instant, suspended: Duration) {
        let paused = now.duration_since(self.last_tick) > self.heartbeat + PAUSE_MIN;
        if paused || suspended > self.suspended + SUSPENSION_MIN {
            self.resumed = Some(now);
            self.last_tick = now;
        }
        self.suspended = self.suspended.max(suspended);
    }
}

impl Interruptions {
    /// [`Interruptions::tick`] must be called every `heartbeat`.
    pub fn new(host: &Host, heartbeat: Duration) -> Interruptions {
        match host {
            Host::System => Interruptions::with_clock(time_suspended, heartbeat),
            Host::Simulated(_) => Interruptions::with_clock(Duration::default, heartbeat),
        }
    }

    fn with_clock(suspended: fn() -> Duration, heartbeat: Duration) -> Interruptions {
        let state = Mutex::new(State {
            heartbeat,
            last_tick: Instant::now(),
            suspended: suspended(),
            resumed: None,
        });
        Interruptions { suspended, state }
    }

    /// Records that the process is running.
    pub fn tick(&self) {
        let mut state = self.state.lock();
        let now = Instant::now();
        state.observe(now, (self.suspended)());
        state.last_tick = now;
    }

    /// When the process resumed after its last interruption; `None` if it has had none.
    pub fn resumed(&self) -> Option<Instant> {
        let mut state = self.state.lock();
        state.observe(Instant::now(), (self.suspended)());
        state.resumed
    }

    /// The time since `at`, or `Duration::MAX` if the process has been interrupted since.
    pub fn age(&self, at: Instant) -> Duration {
        match self.resumed() {
            Some(resumed) if at < resumed => Duration::MAX,
            _ => at.elapsed(),
        }
    }
}

/// Never too large: a delay between the two readings only makes the result smaller.
#[cfg(target_os = "linux")]
fn time_suspended() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    let read = |clock| Duration::try_from(clock_gettime(clock)).unwrap_or_default();
    let since_boot = read(ClockId::Boottime);
    since_boot.saturating_sub(read(ClockId::Monotonic))
}

#[cfg(not(target_os = "linux"))]
fn time_suspended() -> Duration {
    Duration::ZERO
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use tokio::time::advance;

    const HEARTBEAT: Duration = Duration::from_millis(100);

    thread_local!(static SUSPENDED: Cell<Duration> = const { Cell::new(Duration::ZERO) });

    #[tokio::test(start_paused = true)]
    async fn a_suspension_ends_leases_although_the_monotonic_clock_stood_still() {
        let interruptions = Interruptions::with_clock(|| SUSPENDED.get(), HEARTBEAT);
        let granted = Instant::now();
        advance(HEARTBEAT).await;
        SUSPENDED.set(Duration::from_millis(1));
        assert_eq!(interruptions.age(granted), HEARTBEAT);
        SUSPENDED.set(Duration::from_secs(60));
        assert_eq!(interruptions.age(granted), Duration::MAX);
        let renewed = Instant::now();
        advance(HEARTBEAT).await;
        assert_eq!(interruptions.age(renewed), HEARTBEAT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_is_noticed_before_the_next_heartbeat() {
        let interruptions = Interruptions::with_clock(Duration::default, HEARTBEAT);
        for _ in 0..50 {
            advance(HEARTBEAT).await;
            interruptions.tick();
        }
        assert_eq!(interruptions.resumed(), None);
        advance(Duration::from_secs(4)).await;
        let woken = Instant::now();
        assert_eq!(interruptions.resumed(), Some(woken));
        advance(HEARTBEAT).await;
        interruptions.tick();
        assert_eq!(interruptions.resumed(), Some(woken));
    }
}
