//! The history of a queue's time to live.
//!
//! In RabbitMQ, a message keeps the time to live that its queue had when the message arrived. A
//! queue therefore remembers the values that changes of its policy have replaced.

use super::QueueDefinition;
use crate::value::Value;

/// The attribute that stores the history as a list of the periods' ends, each followed by the
/// period's time to live or by null.
const ATTRIBUTE: &str = "ttl-history";
/// The most periods in the history. Beyond that number, the two oldest periods become one with the
/// longer time to live.
const PERIODS_MAX: usize = 8;

/// The end of each earlier period and its time to live, both in milliseconds, the oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TtlHistory(Vec<(i64, Option<u64>)>);

impl TtlHistory {
    pub fn of(definition: &QueueDefinition) -> TtlHistory {
        let Some(Value::List(values)) = definition.attribute(ATTRIBUTE) else {
            return TtlHistory::default();
        };
        let period = |pair: &[Value]| {
            let ttl_ms = pair.get(1)?.as_integer().and_then(|ms| ms.try_into().ok());
            Some((pair[0].as_integer()?, ttl_ms))
        };
        TtlHistory(values.chunks(2).filter_map(period).collect())
    }

    /// Records that the messages which have arrived until `now_ms` had `ttl_ms`.
    pub fn end_period(definition: &mut QueueDefinition, now_ms: i64, ttl_ms: Option<u64>) {
        let TtlHistory(mut periods) = TtlHistory::of(definition);
        let last_end_ms = periods.last().map_or(now_ms, |(end_ms, _)| *end_ms);
        periods.push((now_ms.max(last_end_ms), ttl_ms));
        if periods.len() > PERIODS_MAX {
            let (_, oldest) = periods.remove(0);
            periods[0].1 = oldest.zip(periods[0].1).map(|(a, b)| a.max(b));
        }
        let number = |ms: u64| Value::I64(ms.try_into().unwrap_or(i64::MAX));
        let values = (periods.into_iter())
            .flat_map(|(end_ms, ttl_ms)| [Value::I64(end_ms), ttl_ms.map_or(Value::Null, number)]);
        let attributes = &mut definition.attributes;
        attributes.retain(|(name, _)| name != ATTRIBUTE);
        attributes.push((ATTRIBUTE.to_owned(), Value::List(values.collect())));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the time to live of a message that arrived at `arrived_ms`, if the queue has
    /// `current_ms` now.
    pub fn ttl_ms_at(&self, arrived_ms: i64, current_ms: Option<u64>) -> Option<u64> {
        let period = self.0.iter().find(|(end_ms, _)| arrived_ms <= *end_ms);
        period.map_or(current_ms, |(_, ttl_ms)| *ttl_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn no_message_gets_less_time_than_its_queue_had(
            ttls in prop::collection::vec(prop::option::of(0..100_u64), 1..20),
        ) {
            let mut definition = QueueDefinition::default();
            for (end_ms, ttl_ms) in (0..).zip(&ttls) {
                TtlHistory::end_period(&mut definition, end_ms, *ttl_ms);
            }
            let history = TtlHistory::of(&definition);
            prop_assert!(history.0.len() <= PERIODS_MAX);
            prop_assert_eq!(history.ttl_ms_at(ttls.len() as i64, Some(500)), Some(500));
            for (arrived_ms, had) in ttls.iter().enumerate() {
                let gets = history.ttl_ms_at(arrived_ms as i64, Some(0));
                prop_assert!(gets.unwrap_or(u64::MAX) >= had.unwrap_or(u64::MAX));
                prop_assert!(gets == *had || arrived_ms + PERIODS_MAX <= ttls.len());
            }
        }
    }
}
