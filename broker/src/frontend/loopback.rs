//! In-process connections, and the forwarding of their requests to other brokers.

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesOrdered, unfold};
use futures_util::{FutureExt as _, StreamExt as _};
use kafka_protocol::messages::{ApiKey, ProduceRequest, RequestHeader, TopicName};
use kafka_protocol::protocol::{Decodable as _, HeaderVersion as _};
use std::collections::{HashSet, VecDeque};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use tidelog_broker_kafka::forwarding::{
    ForwardedClient, MESSAGE_BYTES_MAX, ResponseParts, WAIT_MAX,
};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_services::broker::Broker;
use tidelog_net::{SimulatedStream, Stream};
use tidelog_replication::BrokerId;
use tokio::io::{
    AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, DuplexStream,
    ReadBuf,
};
use uuid::Uuid;

/// The most requests of one connection that are forwarded at a time, which is as many as a producer
/// sends.
const IN_FLIGHT_MAX: usize = 5;

/// Forwards the requests on `stream` to another broker.
pub async fn forward(
    broker: Arc<Broker>,
    client: ForwardedClient,
    to: BrokerId,
    stream: DuplexStream,
) {
    let (client, cluster) = (&client, &*broker.cluster);
    let send = move |frame: Bytes| client.send_streaming(cluster, to, frame, WAIT_MAX);
    if let Err(error) = forward_with(stream, send).await {
        tracing::debug!("cannot forward front end request: {error}");
    }
}

/// Passes the requests to `send`, and writes their responses in order, until the client disconnects.
///
/// The other broker may start forwarded requests in any order. A request therefore waits for the
/// earlier responses, unless all of these requests produce to different partitions.
async fn forward_with<'a, F>(
    stream: DuplexStream,
    mut send: impl FnMut(Bytes) -> F,
) -> io::Result<()>
where
    F: Future<Output = Result<ResponseParts<'a>, ApiError>>,
{
    let (read, mut write) = tokio::io::split(stream);
    let mut frames = pin!(unfold(read, |mut read| async move {
        let frame = read_frame(&mut read).await.transpose()?;
        Some((frame, read))
    }));
    let mut responses = FuturesOrdered::new();
    let mut in_flight: VecDeque<Option<Writes>> = VecDeque::new();
    let mut waiting: Option<(Option<Writes>, Bytes)> = None;
    loop {
        if let Some((writes, frame)) =
            waiting.take_if(|next| may_start(next.0.as_ref(), &in_flight))
        {
            in_flight.push_back(writes);
            responses.push_back(send(frame));
        }
        tokio::select! {
            frame = frames.next(), if waiting.is_none() => {
                // A closed page needs no response.
                let Some(frame) = frame.transpose()? else { return Ok(()) };
                waiting = Some((Writes::of(frame.clone()), frame));
            }
            Some(response) = responses.next() => {
                in_flight.pop_front();
                let response = response.map_err(|r| io::Error::other(r.message))?;
                write_response(&mut write, response).await?;
            }
        }
    }
}

/// The partitions that a Produce request writes.
struct Writes {
    /// Determines whether topics have their IDs or their names.
    version: i16,
    partitions: HashSet<(Uuid, TopicName, i32)>,
}

impl Writes {
    /// Returns `None` for any other request.
    fn of(mut frame: Bytes) -> Option<Writes> {
        let mut start = &frame[..];
        let (key, version) = (start.try_get_i16().ok()?, start.try_get_i16().ok()?);
        if key != ApiKey::Produce as i16 {
            return None;
        }
        RequestHeader::decode(&mut frame, ProduceRequest::header_version(version)).ok()?;
        let mut partitions = HashSet::new();
        for topic in ProduceRequest::decode(&mut frame, version).ok()?.topic_data {
            for partition in &topic.partition_data {
                partitions.insert((topic.topic_id, topic.name.clone(), partition.index));
            }
        }
        Some(Writes {
            version,
            partitions,
        })
    }
}

fn may_start(next: Option<&Writes>, in_flight: &VecDeque<Option<Writes>>) -> bool {
    let is_independent = |earlier: &Option<Writes>| {
        next.zip(earlier.as_ref())
            .is_some_and(|(a, b)| a.version == b.version && a.partitions.is_disjoint(&b.partitions))
    };
    in_flight.len() < IN_FLIGHT_MAX && in_flight.iter().all(is_independent)
}

/// Writes the length prefix, then the parts of the response as they arrive.
async fn write_response(
    stream: &mut (impl AsyncWrite + Unpin),
    mut response: ResponseParts<'_>,
) -> io::Result<()> {
    if response.is_empty() {
        return Ok(());
    }
    stream.write_u32(response.len() as u32).await?;
    while let Some(part) = response
        .next()
        .await
        .map_err(|r| io::Error::other(r.message))?
    {
        stream.write_all(&part).await?;
    }
    Ok(())
}

/// Returns `None` at the end of the stream.
async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Bytes>> {
    let length = match stream.read_u32().await {
        Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        length => length?,
    };
    if length as usize > MESSAGE_BYTES_MAX {
        let reason = format!(
            "request of {length} bytes exceeds the forwarding limit of {MESSAGE_BYTES_MAX} bytes"
        );
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    let mut frame = BytesMut::with_capacity(length as usize);
    while frame.len() < length as usize {
        let remaining = u64::from(length) - frame.len() as u64;
        if (&mut *stream).take(remaining).read_buf(&mut frame).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(Some(frame.freeze()))
}

/// Wraps the broker's end of an in-process connection.
pub fn stream(broker_end: DuplexStream) -> Stream {
    Stream::Simulated(Box::new(LoopbackStream(BufReader::new(broker_end))))
}

struct LoopbackStream(BufReader<DuplexStream>);

impl SimulatedStream for LoopbackStream {
    fn peek(&mut self) -> BoxFuture<'_, io::Result<Option<u8>>> {
        async { Ok(self.0.fill_buf().await?.first().copied()) }.boxed()
    }
}

impl AsyncRead for LoopbackStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, into)
    }
}

impl AsyncWrite for LoopbackStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
    use kafka_protocol::protocol::Encodable as _;
    use tokio::io::duplex;
    use tokio::task::coop::unconstrained;

    #[tokio::test]
    async fn a_request_is_read_whole_or_rejected_by_its_length() {
        let (mut client_end, mut broker_end) = duplex(64);
        client_end
            .write_all(&[0, 0, 0, 2, 7, 8])
            .await
            .expect("buffer space");
        let frame = read_frame(&mut broker_end).await.expect("a request");
        assert_eq!(frame.as_deref(), Some(&[7, 8][..]));
        let capacity = frame.map(|frame| BytesMut::from(frame).capacity());
        assert_eq!(capacity, Some(2), "the buffer has not grown in steps");
        let too_long = (MESSAGE_BYTES_MAX as u32 + 1).to_be_bytes();
        client_end.write_all(&too_long).await.expect("buffer space");
        let rejected = read_frame(&mut broker_end).now_or_never();
        let rejected = rejected.expect("rejected without reading the body");
        assert_eq!(
            rejected.expect_err("length").kind(),
            io::ErrorKind::InvalidData
        );
        drop(client_end);
        assert_eq!(read_frame(&mut broker_end).await.expect("the end"), None);
    }

    /// A Produce request for these partitions, or a Metadata request if there are none.
    fn request(partitions: &[i32]) -> BytesMut {
        const VERSION: i16 = 12;
        let key = match partitions {
            [] => ApiKey::Metadata,
            _ => ApiKey::Produce,
        };
        let header = RequestHeader::default()
            .with_request_api_key(key as i16)
            .with_request_api_version(VERSION);
        let partition = |index: &i32| PartitionProduceData::default().with_index(*index);
        let topic = TopicProduceData::default()
            .with_partition_data(partitions.iter().map(partition).collect());
        let body = ProduceRequest::default().with_topic_data(vec![topic]);
        let mut frame = BytesMut::new();
        header
            .encode(&mut frame, ProduceRequest::header_version(VERSION))
            .expect("a valid header");
        body.encode(&mut frame, VERSION).expect("a valid request");
        frame
    }

    /// Forwards the requests to a broker that never responds. Returns how many were sent, and whether
    /// the forwarding has ended.
    async fn forward_unanswered(requests: &[&[i32]], disconnects: bool) -> (usize, bool) {
        let (mut client_end, broker_end) = duplex(4096);
        for partitions in requests {
            let frame = request(partitions);
            client_end
                .write_u32(frame.len() as u32)
                .await
                .expect("buffer space");
            client_end.write_all(&frame).await.expect("buffer space");
        }
        if disconnects {
            drop(client_end);
        }
        let mut sent = 0;
        let send = |_: Bytes| {
            sent += 1;
            std::future::pending::<Result<ResponseParts<'static>, ApiError>>()
        };
        let ended = unconstrained(forward_with(broker_end, send)).now_or_never();
        (sent, ended.is_some())
    }

    #[tokio::test]
    async fn only_writes_to_different_partitions_overlap() {
        let cases: [(&[&[i32]], usize); 5] = [
            (&[&[0], &[1, 2], &[3]], 3),
            (&[&[0], &[1], &[2, 0], &[3]], 2),
            (&[&[0], &[], &[1]], 1),
            (&[&[], &[0]], 1),
            (&[&[0], &[1], &[2], &[3], &[4], &[5]], IN_FLIGHT_MAX),
        ];
        for (requests, sent) in cases {
            let outcome = forward_unanswered(requests, false).await;
            assert_eq!(outcome, (sent, false), "{requests:?}");
        }
    }

    #[tokio::test]
    async fn a_disconnect_is_detected_while_a_request_is_pending() {
        assert_eq!(forward_unanswered(&[&[]], true).await, (1, true));
    }
}
