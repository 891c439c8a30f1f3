//! The long poll of a share fetch: acquires records for a member, and waits if there are none.

use super::{Place, ShareSession};
use crate::partitions::find::{PartitionError, find_led};
use crate::partitions::read::read_batches;
use crate::quotas::Bill;
use crate::shares::isolation::blocked_until;
use crate::shares::{
    AcknowledgeType, Acknowledgement, Acquired, AcquiredRange, Appetite, COMMITTED_WITHIN,
    Committed, Given, InLine, Queue, ShareError, Shares, Unwritten, Waiting,
};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The parameters of a fetch, across all its partitions.
pub struct Terms<'a> {
    /// How long to wait for `min_bytes`.
    pub wait: Duration,
    pub bytes_min: usize,
    pub bytes_max: usize,
    pub records_max: usize,
    /// Never exceed `max_records`, even if that splits a batch.
    pub strictly: bool,
    /// A client that has exceeded its quota acquires nothing, because the records could not be
    /// sent.
    pub bill: Option<&'a Bill>,
    /// Acknowledgements from the same request. The response waits for their commit too.
    pub unwritten: &'a [Unwritten],
    /// Partitions of the session that the member is not authorized to read.
    pub refused: BTreeSet<Place>,
}

impl Terms<'_> {
    fn appetite(&self) -> Appetite {
        Appetite {
            records: self.records_max,
            strictly: self.strictly,
            bytes: self.bytes_max,
            at_least_one: true,
        }
    }
}

/// The result for a partition that has records or an error.
pub type Handed = (Place, Result<Acquired, ShareError>);

type Opened = (Place, Result<Arc<Queue>, ShareError>);

impl Shares {
    /// Acquires records from `partitions`, in that order. Waits until there are records, there is a
    /// new error, or the time is up. While waiting, the member holds no records that it has not
    /// been sent. Also returns the time spent waiting.
    pub async fn poll(
        self: &Arc<Self>,
        session: &ShareSession,
        places: &[Place],
        terms: &Terms<'_>,
    ) -> (Vec<Handed>, Duration) {
        let deadline = Instant::now() + terms.wait;
        let mut waited = Duration::ZERO;
        // The registration through which the member was last woken.
        let mut called: Option<InLine> = None;
        loop {
            let opened = places.iter().map(|place| self.open_for(session, *place));
            let opened = join_all(opened).await;
            let queues = opened.iter().filter_map(|(_, queue)| queue.as_ref().ok());
            let waiting = Waiting {
                member: session.member().clone(),
                reach: session.reach(),
                appetite: terms.appetite(),
                unwritten: terms.unwritten.to_vec(),
            };
            let blocked = blocked_until(&self.cluster, session, queues.clone(), deadline);
            let is_choosy = terms.bytes_min > 1 || blocked.is_some();
            let in_line = InLine::join(queues, waiting, is_choosy);
            if terms.bill.is_some_and(|bill| !bill.may_fetch()) {
                return (Vec::new(), waited);
            }
            let is_late = Instant::now() >= deadline;
            let acquires =
                blocked.is_none() && (is_late || self.has_enough(&opened, terms.bytes_min));
            let handed = match acquires {
                true => self.hand_out(session, opened, terms).await,
                false => opened.into_iter().filter_map(failed).collect(),
            };
            let failed = handed.iter().filter(|(_, acquired)| acquired.is_err());
            let mut failed: BTreeSet<Place> = failed.map(|(place, _)| *place).collect();
            let gave = handed.len() > failed.len();
            failed.extend(&terms.refused);
            if session.hears_of_failed(failed) || gave || is_late {
                return (handed, waited);
            }
            if let Some(called) = called.take() {
                called.leave();
            }
            let began = Instant::now();
            let given = tokio::select! {
                given = in_line.called(blocked.unwrap_or(deadline)) => given,
                () = session.ended() => return (Vec::new(), waited),
            };
            waited += began.elapsed();
            if let Some(given) = given
                && let Some(handed) = receive(session, given).await
            {
                return (handed, waited);
            }
            called = Some(in_line);
        }
    }

    async fn open_for(self: &Arc<Self>, session: &ShareSession, place: Place) -> Opened {
        let (topic, partition) = place;
        let image = self.cluster.metadata.load_full();
        let queue = match image.topic_by_id(topic) {
            Some(topic) => self.open_soon(topic, partition, session.group()).await,
            None => Err(PartitionError::UnknownTopicId.into()),
        };
        (place, queue)
    }

    /// Makes one acquisition pass over all partitions.
    async fn hand_out(
        &self,
        session: &ShareSession,
        opened: Vec<Opened>,
        terms: &Terms<'_>,
    ) -> Vec<Handed> {
        let Some(mut hands) = session.hands().await else {
            return Vec::new();
        };
        let (mut records, mut bytes) = (terms.records_max, terms.bytes_max);
        let mut decided = Vec::new();
        let mut handed = Vec::new();
        for (place, queue) in opened {
            let queue = match queue {
                Ok(queue) => queue,
                Err(error) => {
                    handed.push((place, Err(error)));
                    continue;
                }
            };
            if hands.reach_into(place) {
                // Release the records that the member acquired from a previous leader, because it
                // no longer has them. This takes effect at once.
                drop(queue.release(session.member()));
            }
            if records == 0 || bytes == 0 {
                continue;
            }
            let appetite = Appetite {
                records,
                strictly: terms.strictly,
                bytes,
                at_least_one: decided.is_empty(),
            };
            match queue.hand_out(session.member(), appetite).await {
                Ok(Some((acquired, committed))) => {
                    records = match acquired.is_isolated {
                        true => 0,
                        false => records.saturating_sub(acquired.count()),
                    };
                    bytes = bytes.saturating_sub(acquired.bytes());
                    decided.push((place, queue, acquired, committed));
                }
                Ok(None) => {}
                Err(error) => handed.push((place, Err(error))),
            }
        }
        drop(hands);
        if !decided.is_empty() {
            terms.unwritten.iter().for_each(Unwritten::write);
        }
        // All proposals are already in flight, so this takes as long as one.
        let deadline = Instant::now() + COMMITTED_WITHIN;
        for (place, queue, acquired, committed) in decided {
            let committed = in_time(session, &queue, &acquired.ranges, committed, deadline).await;
            handed.push((place, committed.map(|()| acquired)));
        }
        // If the session has ended, its records have been released.
        if session.is_over() {
            Vec::new()
        } else {
            handed
        }
    }

    /// Whether `min_bytes` may be available. Released records satisfy any minimum, because they
    /// have waited already.
    fn has_enough(&self, opened: &[Opened], bytes_min: usize) -> bool {
        if bytes_min <= 1 {
            return true;
        }
        let image = self.cluster.metadata.load();
        let mut bytes = 0;
        for ((topic, partition), queue) in opened {
            let (Some(topic), Ok(queue)) = (image.topic_by_id(*topic), queue) else {
                continue;
            };
            let Ok(found) = find_led(&self.cluster, topic, *partition, -1) else {
                continue;
            };
            let (log, (has_tried, next)) = (found.partition.log(), queue.next());
            if has_tried {
                return true;
            }
            let end = log.log_end_offset();
            if next < end {
                let left = bytes_min - bytes;
                let (read, _) = read_batches(log, next, end, left, true);
                // On an error, proceed: the acquisition will report it.
                bytes += read.map_or(left, |read| read.bytes);
            }
            if bytes >= bytes_min {
                return true;
            }
        }
        false
    }
}

/// Completes an early acquisition. Returns `None` if the records did not reach the log.
async fn receive(session: &ShareSession, given: Given) -> Option<Vec<Handed>> {
    let Given {
        queue,
        ranges,
        committed,
    } = given;
    let source = queue.source();
    let place = (source.topic, source.partition);
    let deadline = Instant::now() + COMMITTED_WITHIN;
    let acquired = match in_time(session, &queue, &ranges, committed, deadline).await {
        Ok(()) => queue.look_up(session.member(), ranges).await.transpose()?,
        Err(error) => Err(error),
    };
    // If the session has ended, its records have been released.
    Some(match session.is_over() {
        true => Vec::new(),
        false => vec![(place, acquired)],
    })
}

/// Waits until an acquisition is committed. Releases the records if that misses the deadline.
async fn in_time(
    session: &ShareSession,
    queue: &Arc<Queue>,
    ranges: &[AcquiredRange],
    committed: Committed,
    deadline: Instant,
) -> Result<(), ShareError> {
    let committed = tokio::time::timeout_at(deadline, committed).await;
    committed.unwrap_or_else(|_| {
        // The locks on these and the other acquired records are already running.
        drop(queue.acknowledge(session.member(), &released(ranges)));
        Err(ShareError::Lost)
    })
}

/// Acknowledgements that release all of `ranges`.
fn released(ranges: &[AcquiredRange]) -> Vec<Acknowledgement> {
    let released = ranges.iter().map(|range| Acknowledgement {
        first: range.first,
        last: range.last,
        types: vec![AcknowledgeType::Release],
    });
    released.collect()
}

fn failed((place, queue): Opened) -> Option<Handed> {
    queue.err().map(|error| (place, Err(error)))
}

impl Acquired {
    /// The number of acquired records.
    pub fn count(&self) -> usize {
        let counts = self.ranges.iter().map(|range| range.last - range.first + 1);
        counts.sum::<i64>() as usize
    }

    pub fn bytes(&self) -> usize {
        self.records.iter().map(|slice| slice.len()).sum()
    }
}
