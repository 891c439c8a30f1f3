//! Compares the base offsets of compacted batches with those of the other replicas.
//!
//! No checksum covers a base offset, and between gaps its neighbours do not confirm it either. A replica
//! that has the same batch, which its checksum identifies, is a witness.

use super::Partition;
use crate::catch_up::{blocking, read_batches};
use crate::ids::BrokerId;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tidelog_storage::batch::BatchHeader;
use tidelog_storage::log::scrub::LooseBatch;
use tokio::time::timeout;

const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// What one replica says about a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Witness {
    Agrees,
    /// It has the batch at this base offset. That is certain if it has no gaps there.
    Differs {
        offset: i64,
        is_certain: bool,
    },
}

/// The right offset, if the local one is wrong. One uncertain witness may itself be the corrupt one.
fn verdict(witnesses: &[Witness]) -> Option<i64> {
    let is_confirmed = |witness: &&Witness| match witness {
        Witness::Agrees => false,
        Witness::Differs { is_certain, .. } => {
            *is_certain || witnesses.iter().filter(|w| w == witness).count() > 1
        }
    };
    match witnesses.iter().find(is_confirmed)? {
        Witness::Differs { offset, .. } if !witnesses.contains(&Witness::Agrees) => Some(*offset),
        _ => None,
    }
}

impl Partition {
    /// Corrects those of the ordered `batches` that the other replicas have at another offset.
    pub async fn confirm_offsets(self: &Arc<Self>, batches: Vec<LooseBatch>) {
        let mut open = Vec::from_iter(batches.into_iter().map(|batch| (batch, Vec::new())));
        let me = self.transport.identity.broker;
        for &other in self.group.replicas().iter() {
            if other != me && self.transport.is_alive(other) {
                self.ask_witness(other, &mut open).await;
                open.retain(|(_, witnesses)| !witnesses.contains(&Witness::Agrees));
            }
        }
        let name = format!("{}-{}", self.spec.topic, self.spec.partition);
        for (batch, witnesses) in open.into_iter().filter(|(_, all)| !all.is_empty()) {
            let stored = batch.base_offset;
            let Some(offset) = verdict(&witnesses) else {
                tracing::warn!(
                    "{name}: another replica has the batch of offset {stored} at another offset, and \
                     no third one shows which is right"
                );
                continue;
            };
            let log = self.log.clone();
            let correct = move || log.correct_base_offset(&batch, offset);
            match blocking(&self.transport.host, correct).await {
                Ok(()) => {
                    tracing::warn!("{name}: the corrupt offset {stored} was corrected to {offset}");
                    self.repair_indexes(offset).await;
                }
                Err(error) => tracing::error!("{name}: cannot correct offset {stored}: {error}"),
            }
        }
    }

    async fn ask_witness(&self, other: BrokerId, open: &mut [(LooseBatch, Vec<Witness>)]) {
        let (Some((first, _)), Some((last, _))) = (open.first(), open.last()) else {
            return;
        };
        let mut offsets = first.room.start.max(self.log.log_start_offset())..last.room.end;
        let mut by_crc: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
        for (index, (batch, _)) in open.iter().enumerate() {
            by_crc.entry(batch.crc).or_default().push(index);
        }
        while !offsets.is_empty()
            && let Some((headers, is_sparse)) = self.read_headers(other, &mut offsets).await
        {
            for header in headers {
                for &index in by_crc.get(&header.crc).into_iter().flatten() {
                    let (batch, witnesses) = &mut open[index];
                    let (offset, is_certain) = (header.base_offset, !is_sparse);
                    if offset == batch.base_offset {
                        witnesses.push(Witness::Agrees);
                    } else if batch.room.contains(&offset) && header.last_offset() < batch.room.end
                    {
                        witnesses.push(Witness::Differs { offset, is_certain });
                    }
                }
            }
        }
    }

    /// The headers of the first batches of `offsets`, which then begin after them, and whether there may be
    /// gaps between them.
    async fn read_headers(
        &self,
        other: BrokerId,
        offsets: &mut Range<i64>,
    ) -> Option<(Vec<BatchHeader>, bool)> {
        let transport = Arc::downgrade(&self.transport);
        let read = read_batches(&transport, other, self.spec.group, offsets.clone());
        let batches = timeout(READ_TIMEOUT, read).await.ok()?.ok()?;
        offsets.start = batches.until;
        let (mut rest, mut headers) = (&batches.bytes[..], Vec::new());
        while let Ok(header) = BatchHeader::parse(rest) {
            rest = rest.get(header.size_in_bytes()..).unwrap_or_default();
            headers.extend((!header.is_filler()).then_some(header));
        }
        Some((headers, batches.is_sparse))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_corrected_only_by_a_certain_witness_or_by_two() {
        let differs = |offset, is_certain| Witness::Differs { offset, is_certain };
        assert_eq!(verdict(&[differs(7, true)]), Some(7));
        assert_eq!(verdict(&[differs(7, false), differs(7, false)]), Some(7));
        assert_eq!(verdict(&[differs(7, false)]), None);
        assert_eq!(verdict(&[differs(7, false), differs(8, false)]), None);
        assert_eq!(verdict(&[differs(7, true), Witness::Agrees]), None);
    }
}
