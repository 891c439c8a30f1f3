//! Decides which producer states must go. The same rule applies to a partition and to a broker.

use std::collections::BTreeMap;
use tidelog_broker_cluster::rpc::ProducerPressure;

/// An active partition gets a small command at least this often, which advances its expiry clock.
const TICK_MAX_MS: i64 = 600_000;

/// The pressure of `count` states on `limit`. `evictable` lists how many states became idle at each
/// time, and is called only if some of them must go.
pub fn pressure(
    count: u64,
    limit: u64,
    evictable: impl FnOnce() -> Vec<(i64, u64)>,
) -> ProducerPressure {
    // The last tenth admits new producers while the leaders evict old ones.
    let excess = count.saturating_sub(limit - limit.div_ceil(10));
    let is_full = count >= limit;
    ProducerPressure {
        is_crowded: count > limit / 2,
        is_full,
        evict_until_ms: match excess {
            0 => None,
            // The oldest states may be in a partition that has no leader to evict them.
            _ if is_full => Some(i64::MAX),
            _ => Some(time_of_oldest(excess, evictable())),
        },
    }
}

/// The earliest time by which `wanted` states had become idle.
fn time_of_oldest(wanted: u64, evictable: Vec<(i64, u64)>) -> i64 {
    let mut by_time = BTreeMap::<i64, u64>::new();
    for (since_ms, count) in evictable {
        *by_time.entry(since_ms).or_default() += count;
    }
    let mut found = 0;
    for (since_ms, count) in by_time {
        found += count;
        if found >= wanted {
            return since_ms;
        }
    }
    i64::MAX
}

/// The pressure that satisfies two limits at once.
pub fn strictest(a: ProducerPressure, b: ProducerPressure) -> ProducerPressure {
    ProducerPressure {
        is_crowded: a.is_crowded || b.is_crowded,
        is_full: a.is_full || b.is_full,
        evict_until_ms: a.evict_until_ms.max(b.evict_until_ms),
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Periods {
    /// `producer.id.expiration.ms`
    pub expiration_ms: i64,
    /// `producer.id.retry.period.ms`
    pub retry_ms: i64,
}

impl Periods {
    /// The idle time after which a state is removed at `now_ms`.
    pub fn idle_max_ms(self, pressure: ProducerPressure, now_ms: i64) -> i64 {
        let until_ms = pressure.evict_until_ms;
        let wanted_ms = until_ms.map_or(i64::MAX, |ms| now_ms.saturating_sub(ms));
        wanted_ms.max(self.retry_ms).min(self.expiration_ms)
    }

    /// The shortest interval between two commands for one partition. An idle time begins only with a
    /// command, so commands become frequent well before states must be evicted.
    pub fn tick_ms(self, is_crowded: bool) -> i64 {
        let tick_ms = match is_crowded {
            true => (self.expiration_ms / 4).min(self.retry_ms / 10),
            false => self.expiration_ms / 4,
        };
        tick_ms.clamp(1, TICK_MAX_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIODS: Periods = Periods {
        expiration_ms: 10_000,
        retry_ms: 100,
    };

    #[test]
    fn states_are_not_examined_below_nine_tenths_of_the_limit() {
        let at = |count| pressure(count, 100, || panic!("the states were examined"));
        assert_eq!(at(50), ProducerPressure::default());
        assert!(at(90).is_crowded && !at(90).is_full);
        assert_eq!(PERIODS.idle_max_ms(at(90), 1_000), 10_000);
        assert_eq!((PERIODS.tick_ms(false), PERIODS.tick_ms(true)), (2_500, 10));
    }

    #[test]
    fn the_longest_idle_states_go_first_but_none_within_the_retry_period() {
        let at = |count| pressure(count, 100, || vec![(500, 2), (200, 1), (990, 3), (200, 1)]);
        let idle_max_ms = |count| PERIODS.idle_max_ms(at(count), 1_000);
        assert_eq!([91, 92, 93, 94].map(idle_max_ms), [800, 800, 500, 500]);
        assert_eq!([95, 99, 100, 500].map(idle_max_ms), [100; 4]);
        assert!(at(100).is_full && !at(99).is_full);
        assert_eq!(strictest(at(93), at(91)), at(93));
        assert_eq!(strictest(at(0), at(100)), at(100));
        // Pressure never extends the life of a state.
        assert_eq!(PERIODS.idle_max_ms(at(91), 50_000), 10_000);
    }
}
