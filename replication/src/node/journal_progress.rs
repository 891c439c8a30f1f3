//! Records in the data directory how far a journal on another volume has come, so that an older copy
//! of either is refused at a start.

use crate::config::NodeConfig;
use crate::error::ReplicationError;
use crate::host::Host;
use crate::journal_volume::JournalVolume;
use crate::registry::NodeShared;
use std::sync::Arc;
use std::time::Duration;
use tidelog_storage::journal::Journal;

/// After a crash, a copy of the journal from this last stretch of the run passes for the original.
const INTERVAL: Duration = Duration::from_secs(5);

/// Records the start, before the journal acknowledges anything.
pub async fn begin_run(
    host: &Host,
    config: &NodeConfig,
    journal: &Journal,
) -> Result<(), ReplicationError> {
    let Some(volume) = config.journal_volume.clone() else {
        return Ok(());
    };
    let journal = journal.clone();
    let recorded = host
        .spawn_blocking(move || volume.begin_run(&journal))
        .await;
    let recorded = recorded.map_err(|e| ReplicationError::Rejected(e.to_string()))?;
    recorded.map_err(|e| ReplicationError::Rejected(e.to_string()))
}

/// Records the progress whenever the journal has advanced.
pub async fn run(shared: Arc<NodeShared>, volume: Arc<JournalVolume>) {
    loop {
        tokio::time::sleep_until(shared.transport.next_tick(INTERVAL)).await;
        if volume.is_behind(&shared.journal) {
            let work = {
                let (shared, volume) = (shared.clone(), volume.clone());
                move || record(&shared, &volume)
            };
            let _ = shared.transport.host.spawn_blocking(work).await;
        }
    }
}

/// Blocks on both disks. A failure loses no record, so the broker continues.
pub fn record(shared: &NodeShared, volume: &JournalVolume) {
    if let Err(error) = volume.record(&shared.journal, &shared.transport.cluster()) {
        tracing::warn!(
            "cannot record the progress of the journal, so an older copy of its volume may go \
             unnoticed: {error}"
        );
    }
}
