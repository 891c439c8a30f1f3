//! Counts only the absence of a client that the cluster has observed.
//!
//! A released session is claimed again after each step of its expiry interval. A claim that comes
//! too late, or before the release, shows that the cluster was down or that a clock has jumped. That
//! step does not count.

use super::state::Lifetime;

/// The number of steps in an expiry interval, and the shortest step.
const STEPS: i64 = 16;
const STEP_MIN_MS: i64 = 10_000;
/// How late a claim may come, and how much the brokers' clocks may differ.
const TOLERANCE_MS: i64 = 10_000;

/// The time for which a session is released.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Step {
    #[prost(int64, tag = "1")]
    began_ms: i64,
    #[prost(int64, tag = "2")]
    ends_ms: i64,
}

impl Lifetime {
    /// Begins a step, and returns its end, which is `due_ms` at the latest.
    pub fn begin_step(&mut self, now_ms: i64, due_ms: i64) -> i64 {
        let step_ms = (i64::from(self.expiry_seconds) * 1000 / STEPS).max(STEP_MIN_MS);
        let ends_ms = due_ms.min(now_ms + step_ms);
        self.step = Some(Step {
            began_ms: now_ms,
            ends_ms,
        });
        ends_ms
    }

    /// Ends the step at a claim. If the previous owner has failed, its connection ends now.
    pub fn end_step(&mut self, now_ms: i64) {
        let disconnected_ms = self.disconnected_ms.get_or_insert(now_ms);
        if let Some(Step { began_ms, ends_ms }) = self.step.take()
            && !(began_ms - TOLERANCE_MS..=ends_ms + TOLERANCE_MS).contains(&now_ms)
        {
            *disconnected_ms += now_ms - began_ms;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXPIRY_MS: i64 = 1_600_000;

    /// The number of steps until the session expires, if the given one ends `error_ms` late.
    fn steps(faulty: usize, error_ms: i64) -> usize {
        let mut lifetime = Lifetime {
            expiry_seconds: 1600,
            ..Lifetime::default()
        };
        let mut now_ms = 0;
        let has_expired = |step: &usize| {
            lifetime.end_step(now_ms);
            let due_ms = lifetime.disconnected_ms.expect("a disconnection") + EXPIRY_MS;
            let has_expired = due_ms <= now_ms;
            now_ms = lifetime.begin_step(now_ms, due_ms);
            now_ms += if *step == faulty { error_ms } else { 0 };
            has_expired
        };
        (0..100).find(has_expired).expect("an expiry")
    }

    #[test]
    fn an_outage_or_a_jump_of_the_clock_costs_one_step() {
        for faulty in [0, 7, 15] {
            assert_eq!(steps(faulty, TOLERANCE_MS), 16, "a change of the leader");
            assert_eq!(steps(faulty, 100 * EXPIRY_MS), 17);
            assert_eq!(steps(faulty, -100 * EXPIRY_MS), 17);
        }
    }
}
