//! One request for the batches of another replica.

use crate::ids::BrokerId;
use crate::transport::{Peer, RequestError, Transport};
use std::io;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tidelog_proto_peer::peer::{self as wire, message::Body};
use tidelog_storage::batch::BatchHeader;
use tidelog_storage::ids::GroupId;
use tidelog_storage::log::RemoteBatches;
use tokio::sync::oneshot;

/// The most bytes that one request asks for. A reply has at least one batch.
pub const READ_BYTES_MAX: usize = 1 << 20;
/// A request fails when its connection has received nothing for this long.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The source does not have the records below an offset any more.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub enum Absent {
    #[error("the records below offset {0} are deleted")]
    Deleted(i64),
    #[error("the records below offset {0} are only in remote storage")]
    Uploaded(i64),
}

impl Absent {
    pub fn of(error: &io::Error) -> Option<Absent> {
        error.get_ref()?.downcast_ref().copied()
    }
}

/// The source has the requested batch, but it is corrupt.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct CorruptSource(String);

impl CorruptSource {
    pub fn is_cause_of(error: &io::Error) -> bool {
        error
            .get_ref()
            .is_some_and(|cause| cause.is::<CorruptSource>())
    }
}

pub struct Request {
    peer: Arc<Peer>,
    reply: oneshot::Receiver<Body>,
}

impl Request {
    pub fn send(
        transport: &Weak<Transport>,
        source: BrokerId,
        group: GroupId,
        read: wire::ReadLog,
    ) -> io::Result<Request> {
        let sent = transport.upgrade().and_then(|transport| {
            let peer = transport.peer(source)?;
            let (_, reply) = peer.start_request(group.0, Body::ReadLog(read), true)?;
            Some(Request { peer, reply })
        });
        sent.ok_or_else(|| io::Error::other(RequestError::Disconnected(source)))
    }

    /// Waits for the reply, which should begin at `from_offset`.
    pub async fn reply(mut self, from_offset: i64) -> io::Result<wire::ReadLogReply> {
        let body = self
            .peer
            .await_bulk_reply(&mut self.reply, SILENCE_MAX)
            .await;
        let Body::ReadLogReply(reply) = body.map_err(io::Error::other)? else {
            return Err(io::Error::other(RequestError::Unexpected(self.peer.id)));
        };
        if reply.error.is_empty() {
            Ok(reply)
        } else if reply.log_start_offset > from_offset {
            Err(io::Error::other(Absent::Deleted(reply.log_start_offset)))
        } else if reply.local_start_offset > from_offset {
            Err(io::Error::other(Absent::Uploaded(reply.local_start_offset)))
        } else if reply.is_corrupt {
            Err(io::Error::other(CorruptSource(reply.error)))
        } else {
            Err(io::Error::other(reply.error))
        }
    }
}

/// The offset after a reply that begins at `from`. Fails if the reply covers no offset.
pub fn end_of(reply: &wire::ReadLogReply, from: i64) -> io::Result<i64> {
    let (mut rest, mut end) = (&reply.batches[..], reply.next_offset);
    while let Ok(header) = BatchHeader::parse(rest) {
        end = end.max(header.last_offset() + 1);
        rest = rest.get(header.size_in_bytes()..).unwrap_or_default();
    }
    match end > from && (reply.sparse || !reply.batches.is_empty()) {
        true => Ok(end),
        false => Err(io::Error::other(
            "the source has not reached the requested offset",
        )),
    }
}

/// Reads the first batches of `offsets` from `source`. A consumer waits for such a repair, so it does not
/// wait for the scheduler.
pub(crate) async fn read_batches(
    transport: &Weak<Transport>,
    source: BrokerId,
    group: GroupId,
    offsets: Range<i64>,
) -> io::Result<RemoteBatches> {
    let read = wire::ReadLog {
        from_offset: offsets.start,
        end_offset: offsets.end,
        max_bytes: READ_BYTES_MAX as u32,
        ..Default::default()
    };
    let reply = Request::send(transport, source, group, read)?;
    let reply = reply.reply(offsets.start).await?;
    Ok(RemoteBatches {
        until: end_of(&reply, offsets.start)?,
        bytes: reply.batches.into(),
        is_sparse: reply.sparse,
        gone_below: reply.gone_below,
    })
}

/// Reads up to `max_bytes` of the corrupt batch that `source` has at `offset`.
pub(crate) async fn read_corrupt_bytes(
    transport: &Weak<Transport>,
    source: BrokerId,
    group: GroupId,
    (offset, max_bytes): (i64, u32),
) -> io::Result<Vec<u8>> {
    let read = wire::ReadLog {
        from_offset: offset,
        end_offset: offset + 1,
        max_bytes,
        wants_corrupt_bytes: true,
        ..Default::default()
    };
    let request = Request::send(transport, source, group, read)?;
    Ok(request.reply(offset).await?.batches.into())
}
