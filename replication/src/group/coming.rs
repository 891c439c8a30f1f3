//! Where the batches will be that are on their way into a partition's log.
//!
//! The log decides that when it applies them. But a leader that has applied all of earlier epochs
//! knows what comes before a batch: what it has proposed itself. As long as each of those will be
//! appended for certain, it can tell the offset of the next one, and propose what depends on it
//! without waiting.
//!
//! It may still be wrong: a batch that waited for too long is not written, and what was proposed
//! behind it may be.

use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tidelog_storage::batch::{BatchHeader, sequence_add};
use tidelog_storage::ids::{Offset, ProducerId};
use tidelog_storage::log::PartitionLog;

/// Producers with batches on the way that are remembered. With more nobody can tell.
const PRODUCERS_MAX: usize = 16;

/// What of one partition is proposed and not decided.
#[derive(Default)]
pub struct Coming {
    on_the_way: Arc<OnTheWay>,
    end: Mutex<End>,
}

#[derive(Default)]
struct OnTheWay {
    batches: AtomicUsize,
    /// One of them was not appended.
    is_one_lost: AtomicBool,
}

/// One batch that is on the way, until it is dropped.
pub struct Underway {
    on_the_way: Arc<OnTheWay>,
    is_appended: bool,
}

/// Where the log will end.
#[derive(Default)]
pub struct End {
    /// `None` until all that is on the way is decided.
    next: Option<Offset>,
    /// Who has batches on the way, in which epoch, and the sequence number of the next one.
    producers: Vec<(ProducerId, i16, i32)>,
}

impl Coming {
    /// To be held until the next batch is proposed, so that it is the next one.
    pub fn hold(&self) -> MutexGuard<'_, End> {
        self.end.lock()
    }

    /// Counts one more; where it will be, if that is certain. `header` is that of a client's batch
    /// outside of transactions.
    pub fn add(
        &self,
        end: &mut End,
        log: &PartitionLog,
        header: Option<&BatchHeader>,
    ) -> (Underway, Option<Offset>) {
        let way = &self.on_the_way;
        if way.batches.fetch_add(1, Ordering::AcqRel) == 0 {
            way.is_one_lost.store(false, Ordering::Release);
            end.producers.clear();
            end.next = Some(log.log_end_offset());
        }
        let next = end
            .next
            .filter(|_| !way.is_one_lost.load(Ordering::Acquire));
        let known = next
            .zip(header)
            .filter(|(_, header)| end.takes(header, log));
        end.next = known.map(|(next, header)| next + i64::from(header.last_offset_delta) + 1);
        let place = known.map(|(next, _)| next);
        let underway = Underway {
            on_the_way: way.clone(),
            is_appended: false,
        };
        (underway, place)
    }
}

impl End {
    /// Whether a batch will be appended for certain, behind those that are on the way.
    fn takes(&mut self, header: &BatchHeader, log: &PartitionLog) -> bool {
        if !header.is_idempotent() {
            return true;
        }
        let (id, epoch) = (header.producer_id, header.producer_epoch);
        let next = sequence_add(header.last_sequence(), 1);
        let mut known = self.producers.iter_mut();
        if let Some(known) = known.find(|known| known.0 == id) {
            let is_next = (known.1, known.2) == (epoch, header.base_sequence);
            known.2 = next;
            return is_next;
        }
        if self.producers.len() == PRODUCERS_MAX {
            return false;
        }
        self.producers.push((id, epoch, next));
        log.would_append(header) == Some(true)
    }
}

impl Underway {
    /// It is in the log.
    pub fn appended(mut self) {
        self.is_appended = true;
    }
}

impl Drop for Underway {
    fn drop(&mut self) {
        if !self.is_appended {
            self.on_the_way.is_one_lost.store(true, Ordering::Release);
        }
        self.on_the_way.batches.fetch_sub(1, Ordering::AcqRel);
    }
}
