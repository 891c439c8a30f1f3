//! Copies of dead letters that were redriven to their topic because the originals are no longer in
//! the log. Only the group that dead-lettered them receives them, since other groups have seen the
//! originals.

use bytes::{Bytes, BytesMut};
use tidelog_messaging::catalog::Queue;
use tidelog_storage::batch::{ATTRIBUTE_FOR_ONE_GROUP, BatchBuilder, BatchHeader, for_each_record};

/// Names the target group. All records of a batch for which [`BatchHeader::is_for_one_group`] holds
/// have the same target.
pub const GROUP_HEADER: &[u8] = b"__dlq.redrive.group";
/// The same for a declared queue. Unlike the other header, it is no property of the message.
pub const QUEUE_HEADER: &[u8] = b"tl.redrive-group";

/// The attribute of a subscription that only saves the progress of another queue.
pub const SNAPSHOT: &str = "snapshot";
const PUBSUB_SNAPSHOT: &str = "pubsub.snapshots";

/// Returns the group whose copies `queue` receives. A snapshot has none, and leaves all copies
/// unfinished, because a seek to it would otherwise skip them.
pub(crate) fn group_of(queue: &Queue) -> Option<String> {
    let has = |attribute| queue.definition.attribute(attribute).is_some();
    (!has(SNAPSHOT) && !has(PUBSUB_SNAPSHOT)).then(|| queue.resource.clone())
}

/// Finishes a batch, and marks it if its records are copies for one group.
pub fn finish(builder: BatchBuilder, is_for_one_group: bool) -> Bytes {
    let batch = builder.finish();
    if !is_for_one_group {
        return batch;
    }
    let mut header = BatchHeader::parse(&batch).expect("the broker has built the batch");
    header.attributes |= ATTRIBUTE_FOR_ONE_GROUP;
    let mut marked = BytesMut::from(batch);
    header.write_to(&mut marked);
    marked.freeze()
}

/// Whether `group` must skip the records of `batch`. Ordinary batches are recognized by their
/// header alone.
pub fn is_for_other_group(header: &BatchHeader, batch: &[u8], group: &str) -> bool {
    if !header.is_for_one_group() {
        return false;
    }
    let mut is_for_other_group = false;
    // A batch that names no group or cannot be decoded is delivered to all groups.
    let _ = for_each_record(batch, |record| {
        let headers = record.headers().unwrap_or_default();
        let named = headers
            .iter()
            .rfind(|(name, _)| [GROUP_HEADER, QUEUE_HEADER].contains(name));
        is_for_other_group = named.is_some_and(|(_, value)| *value != Some(group.as_bytes()));
        false
    });
    is_for_other_group
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_storage::batch::{set_max_timestamp, validate_produced};

    /// A batch with `group` in its record headers, as the CLI writes it.
    fn copy_for(group: Option<&str>, marked: bool) -> Vec<u8> {
        let mut batch = BatchBuilder::new(0, 0, 7, None);
        let header = group.map(|group| (GROUP_HEADER, Some(group.as_bytes())));
        let headers: Vec<_> = header.into_iter().collect();
        batch.push_with_headers(None, Some(b"job"), &headers);
        let mut batch = batch.finish().to_vec();
        batch[21] |= u8::from(marked);
        set_max_timestamp(&mut batch, 7);
        batch
    }

    #[test]
    fn only_the_named_group_receives_a_copy() {
        let is_hidden = |batch: &[u8], group| {
            let header = validate_produced(batch, 1000).expect("a batch that producers may send");
            is_for_other_group(&header, batch, group)
        };
        let copy = copy_for(Some("workers"), true);
        assert!(!is_hidden(&copy, "workers"));
        assert!(is_hidden(&copy, "auditors"));
        assert!(!is_hidden(&copy_for(None, true), "auditors"));
        assert!(!is_hidden(&copy_for(Some("workers"), false), "auditors"));
    }
}
