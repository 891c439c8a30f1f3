//! Reads a range of offsets from one source, with as many requests in flight as the scheduler allows.
//!
//! Only the source knows where a reply ends, so each further request continues the one before it.

use super::request::{READ_BYTES_MAX, Request, end_of};
use super::scheduler::{CopyNeed, Permit, Rank, Scheduler, Ticket, Urgency};
use crate::ids::BrokerId;
use crate::raft::types::{LogId, log_id_to_proto};
use crate::transport::Transport;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tidelog_proto_peer::peer as wire;
use tidelog_storage::ids::GroupId;
use tidelog_storage::journal::Journal;
use tokio::time::{Instant, sleep, timeout};

/// A waiting replica checks its urgency and the free space at this interval.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const SPACE_INTERVAL: Duration = Duration::from_secs(1);
/// It asks for the size of its backlog at this interval, which grows while the size stays the same.
const MEASURE_INTERVAL: Duration = Duration::from_secs(4);
const MEASURE_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// A replica that copies. It counts in the broker's progress until it is dropped.
pub struct Recipient {
    pub scheduler: Arc<Scheduler>,
    pub transport: Weak<Transport>,
    pub group: GroupId,
    /// The last entry of the snapshot. A source applies the entries up to it if it has not yet.
    pub last: LogId,
    /// A term in or before which that entry was committed.
    pub term: u64,
    /// The replica is a voter that has lost its data.
    pub is_rebuild: bool,
    pub urgency: Box<dyn Fn() -> Urgency + Send + Sync>,
    /// Counts the failed writes.
    pub journal: Journal,
}

impl Drop for Recipient {
    fn drop(&mut self) {
        self.scheduler.backlogs.lock().remove(self.group);
    }
}

impl Recipient {
    /// `None` while the disk has no room for the copy.
    fn rank(&self, remaining_bytes: u64, needs_space: bool) -> Option<Rank> {
        let (group, urgency) = (self.group, (self.urgency)());
        let need = CopyNeed {
            group,
            remaining_bytes,
            is_learner: urgency == Urgency::Learner,
            is_rebuild: self.is_rebuild,
            is_urgent: urgency == Urgency::Majority,
        };
        let fits = !needs_space
            || self
                .scheduler
                .space_check
                .get()
                .is_none_or(|fits| fits(&need));
        let mut backlogs = self.scheduler.backlogs.lock();
        let backlog = backlogs.of(group, Instant::now());
        if !fits && !backlog.waits_for_space {
            tracing::info!(
                group = group.0,
                "the copy waits for the disk: too little space is free"
            );
        }
        (backlog.waits_for_space, backlog.is_voter) = (!fits, !need.is_learner);
        fits.then_some(Rank {
            urgency,
            remaining_bytes,
            group,
        })
    }
}

pub struct Reader<'a> {
    recipient: &'a Recipient,
    source: BrokerId,
    /// The offsets that have not been received yet.
    offsets: Range<i64>,
    /// From the last reply; `None` before the first.
    extent: Option<wire::ReadExtent>,
    /// Declared before the permits, so that it leaves the queue before they are returned.
    ticket: Option<Ticket>,
    in_flight: VecDeque<(Request, Permit)>,
    /// The expected size of the replies that have not been received.
    requested_bytes: usize,
    /// False if the batches replace those that the replica has.
    pub needs_space: bool,
}

impl<'a> Reader<'a> {
    pub fn new(recipient: &'a Recipient, source: BrokerId, offsets: Range<i64>) -> Reader<'a> {
        recipient
            .scheduler
            .backlogs
            .lock()
            .of(recipient.group, Instant::now());
        Reader {
            recipient,
            source,
            offsets,
            extent: None,
            ticket: None,
            in_flight: VecDeque::new(),
            requested_bytes: 0,
            needs_space: true,
        }
    }

    /// The next batches, with the permit to drop once they are written. `None` at the end of the range.
    /// The reader must not be used after an error.
    pub async fn next(&mut self) -> io::Result<Option<(wire::ReadLogReply, Permit)>> {
        while !self.offsets.is_empty() {
            let Some((request, mut permit)) = self.in_flight.pop_front() else {
                let permit = self.wait_for_turn().await?;
                self.request(permit)?;
                continue;
            };
            let from = self.offsets.start;
            let reply = self.while_requesting(request.reply(from)).await?;
            self.requested_bytes -= permit.expected_bytes;
            permit.received_bytes = reply.batches.len();
            self.record(&reply)?;
            if let Some(extent) = reply.extent.filter(|extent| extent.pause_ms > 0) {
                let pause = Duration::from_millis(extent.pause_ms.into());
                self.recipient.scheduler.pause_learners(self.source, pause);
                continue;
            }
            self.offsets.start = end_of(&reply, from)?;
            return Ok(Some((reply, permit)));
        }
        Ok(None)
    }

    /// Keeps the window full during `work`.
    pub async fn while_requesting<T>(&mut self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            never = self.request_ahead() => match never {},
            done = work => done,
        }
    }

    /// May be cancelled and repeated.
    async fn request_ahead(&mut self) -> Infallible {
        while self.extent.is_some()
            && self.unrequested_bytes() > 0
            && let Some(ticket) = self.ticket()
        {
            let permit = ticket.permit().await;
            if self.request(permit).is_err() {
                break;
            }
        }
        self.ticket = None;
        std::future::pending().await
    }

    fn unrequested_bytes(&self) -> usize {
        let bytes = self
            .extent
            .map_or(usize::MAX, |extent| extent.range_bytes as usize);
        bytes.saturating_sub(self.requested_bytes)
    }

    /// `None` while the disk has no room for the copy.
    fn ticket(&mut self) -> Option<&mut Ticket> {
        if self.ticket.is_none() {
            let rank = self.recipient.rank(
                self.extent.map_or(0, |extent| extent.log_bytes),
                self.needs_space,
            )?;
            let wanted_bytes = self.unrequested_bytes().max(1);
            self.ticket = Some(
                self.recipient
                    .scheduler
                    .enqueue(self.source, rank, wanted_bytes),
            );
        }
        self.ticket.as_mut()
    }

    async fn wait_for_turn(&mut self) -> io::Result<Permit> {
        if self.extent.is_none() {
            self.measure().await?;
        }
        let (mut measured, mut interval) = (Instant::now(), MEASURE_INTERVAL);
        loop {
            match self.ticket() {
                Some(ticket) => match timeout(CHECK_INTERVAL, ticket.permit()).await {
                    Ok(permit) => return Ok(permit),
                    Err(_) => self.ticket = None,
                },
                None => sleep(SPACE_INTERVAL).await,
            }
            if measured.elapsed() >= interval {
                let before = self.extent;
                self.measure().await?;
                measured = Instant::now();
                interval = match self.extent == before {
                    true => MEASURE_INTERVAL_MAX.min(4 * interval),
                    false => MEASURE_INTERVAL,
                };
            }
        }
    }

    /// Asks for the size of the backlog.
    async fn measure(&mut self) -> io::Result<()> {
        let (read, sent) = (
            wire::ReadLog {
                omits_batches: true,
                ..self.read()
            },
            Instant::now(),
        );
        let reply = self.send(read)?.reply(self.offsets.start).await?;
        self.recipient
            .scheduler
            .record_round_trip(self.source, sent.elapsed());
        self.record(&reply)
    }

    fn record(&mut self, reply: &wire::ReadLogReply) -> io::Result<()> {
        // In a compacted log, nothing else would reveal a gap.
        let is_misplaced = match reply.extent {
            Some(extent) => extent.from_offset != self.offsets.start,
            None => self.extent.is_some(),
        };
        if is_misplaced {
            return Err(io::Error::other(
                "the reply does not continue the previous one",
            ));
        }
        self.extent = reply.extent;
        let remaining_bytes = reply.extent.map(|extent| extent.log_bytes);
        let mut backlogs = self.recipient.scheduler.backlogs.lock();
        backlogs.record(
            self.recipient.group,
            reply.batches.len() as u64,
            remaining_bytes,
            Instant::now(),
        );
        Ok(())
    }

    fn request(&mut self, permit: Permit) -> io::Result<()> {
        self.ticket = None;
        let request = self.send(wire::ReadLog {
            max_bytes: permit.max_bytes.min(READ_BYTES_MAX) as u32,
            continues: self.requested_bytes > 0,
            is_throttled: permit.is_throttled,
            ..self.read()
        })?;
        self.requested_bytes += permit.expected_bytes;
        self.in_flight.push_back((request, permit));
        Ok(())
    }

    fn read(&self) -> wire::ReadLog {
        wire::ReadLog {
            from_offset: self.offsets.start,
            end_offset: self.offsets.end,
            committed: Some(log_id_to_proto(&self.recipient.last)),
            term: self.recipient.term,
            ..Default::default()
        }
    }

    fn send(&self, read: wire::ReadLog) -> io::Result<Request> {
        Request::send(
            &self.recipient.transport,
            self.source,
            self.recipient.group,
            read,
        )
    }
}
