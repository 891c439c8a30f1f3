//! Copies the set of the entries that clients have deleted singly from a partition.

use bytes::Bytes;
use tidelog_replication::Partition;
use tidelog_storage::log::{DeletedRecords, Deletion, ShareChange};

/// Returns the encoded set, which is empty if no entry was ever deleted.
pub fn export(partition: &Partition) -> Bytes {
    let deletion = partition.log().with_deleted(DeletedRecords::to_deletion);
    deletion.map_or_else(Bytes::new, |it| ShareChange::DeleteRecords(it).to_bytes())
}

/// Replaces a mirror's set with the result of [`export`].
///
/// # Errors
/// Returns the reason why the caller must try again.
pub async fn import(partition: &Partition, state: &[u8]) -> Result<(), String> {
    let mut deletion = match (!state.is_empty())
        .then(|| ShareChange::from_bytes(state))
        .transpose()?
    {
        None => Deletion::default(),
        Some(ShareChange::DeleteRecords(deletion)) => deletion,
        Some(_) => return Err("the deleted entries are malformed".to_owned()),
    };
    let (start, end) = (
        partition.log().log_start_offset(),
        partition.log().log_end_offset(),
    );
    if deletion.ranges.iter().any(|range| range.end > end) {
        return Err("the deleted entries are ahead of the mirror".to_owned());
    }
    deletion.log_start = deletion.ranges.first().map_or(0, |it| it.start.min(start));
    deletion.is_copy = true;
    let proposal = partition.propose_share(&ShareChange::DeleteRecords(deletion));
    proposal.await.map(drop).map_err(|error| error.to_string())
}
