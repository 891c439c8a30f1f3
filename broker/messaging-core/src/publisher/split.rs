//! Halves a batch that its leader has rejected. A batch mixes the messages of all connections, and
//! one that the topic cannot accept must not fail the others.

use super::{Completion, Offsets, stopped, stored_at};
use bytes::Bytes;
use futures_util::FutureExt as _;
use tidelog_broker_queues::{cut, redriven};
use tidelog_storage::batch::BatchBuilder;
use tokio::sync::oneshot;

/// Splits a batch. Returns the halves, and the task that completes the whole batch after them.
pub fn split(
    batch: &Bytes,
    whole: Completion,
) -> (Vec<(Bytes, Completion)>, impl Future<Output = ()> + use<>) {
    let mut records = Vec::new();
    cut(batch, &mut records);
    let (mut halves, mut outcomes) = (Vec::new(), Vec::new());
    for half in records.chunks(records.len().div_ceil(2).max(1)) {
        let mut builder = BatchBuilder::new(0, -1, half[0].timestamp_ms, None);
        for record in half {
            builder.push_fields(&record.fields, record.timestamp_ms);
        }
        let (sender, outcome) = oneshot::channel();
        let completion = Completion {
            sender,
            outcome: outcome.shared(),
            permits: None,
            created: whole.created,
            has_ids: whole.has_ids,
            is_atomic: false,
            addressee: whole.addressee,
            series: whole.series.clone(),
            fails_without_space: whole.fails_without_space,
        };
        outcomes.push((half.len(), completion.outcome.clone()));
        halves.push((
            redriven::finish(builder, whole.addressee.is_some()),
            completion,
        ));
    }
    let join = async move {
        let mut all = Vec::new();
        for (count, outcome) in outcomes {
            let outcome = outcome.await.map_err(stopped).flatten();
            all.extend((0..count).map(|index| stored_at(&outcome, index)));
        }
        let _ = whole.sender.send(Ok(Offsets::Each(all.into())));
        drop(whole.permits);
    };
    (halves, join)
}
