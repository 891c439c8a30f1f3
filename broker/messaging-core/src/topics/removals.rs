//! Counts the entries that a trim or a deletion removes, although an attempt's reply can be lost.

use crate::Core;
use std::sync::atomic::{AtomicUsize, Ordering};
use tidelog_broker_cluster::rpc::topics::TopicCall;
use tidelog_messaging::{Result, Stream};
use uuid::Uuid;

/// Returns the id under which the leader replicates a call's count.
pub(super) fn new_removal_id() -> u64 {
    Uuid::new_v4().as_u64_pair().1
}

impl Core {
    /// Returns the number of entries that the call has removed, if that is known.
    pub(super) async fn remove_entries(
        &self,
        stream: &Stream,
        call: TopicCall,
    ) -> Result<Option<i64>> {
        let is_limited = matches!(&call, TopicCall::Trim(trim) if trim.limit > 0);
        let attempts = AtomicUsize::new(0);
        let reply = self
            .request_counting(&stream.topic, stream.partition, call, &attempts)
            .await?;
        if let Some(count) = reply.offsets.first() {
            return Ok(Some(*count));
        }
        Ok(total(
            reply.next_offset,
            attempts.load(Ordering::Relaxed),
            is_limited,
        ))
    }
}

/// An attempt without a limit removes all of its entries or none. If the last one has found any,
/// the earlier ones have therefore had no effect.
fn total(last_count: i64, attempts: usize, is_limited: bool) -> Option<i64> {
    (attempts == 1 || (last_count > 0 && !is_limited)).then_some(last_count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_is_unknown_if_an_earlier_attempt_may_have_removed_entries() {
        assert_eq!(total(0, 1, false), Some(0));
        assert_eq!(total(3, 1, true), Some(3));
        assert_eq!(total(3, 2, false), Some(3));
        assert_eq!(total(0, 2, false), None);
        assert_eq!(total(3, 2, true), None);
    }
}
