//! Non-idempotent producers with several requests in flight, as many applications use.
//!
//! Only the broker keeps their records in order. Without idempotence, Tidelog's client sends one
//! request per partition at a time, so these producers speak the protocol directly.

use std::collections::VecDeque;
use std::pin::pin;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, Stream, StreamExt};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::{
    Compression, NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, Record,
    RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use tidelog_client::{Admin, ErrorCode};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::clients::Client;
use super::key_of;
use super::random::Random;
use super::recorder::TimedOp;
use super::wire;
use super::writers::next_value;
use crate::history::{Kind, Op, Value};

/// The last version that identifies topics by name.
const VERSION: i16 = 12;
/// The default number of in-flight requests of Kafka's producers.
const MAX_IN_FLIGHT: usize = 5;
/// A connection without a response for this long is dropped.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The backoff before resending a rejected batch.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// Pauses between batches in milliseconds. Most batches follow immediately.
const PAUSES_MS: [u64; 4] = [0, 0, 0, 60];

/// A non-idempotent, pipelining producer.
pub struct PlainWriter(pub Client);

/// The unacknowledged contents of one request.
struct Batch {
    values: Vec<Value>,
    bytes: Bytes,
    sent_ms: u64,
}

/// In the intended log order.
type Batches = VecDeque<Batch>;

impl PlainWriter {
    /// Appends to one partition until stopped and everything is acknowledged.
    pub async fn append(self, partition: i32) {
        let mut random = Random::new(u64::from(self.0.process));
        let mut unsent = Batches::new();
        while self.0.is_running() || !unsent.is_empty() {
            let mut in_flight = Batches::new();
            let ended = self.run_connection(partition, &mut unsent, &mut in_flight, &mut random);
            if let Err(error) = ended.await {
                self.0.recorder.error(&format!("{error:#}"));
            }
            unsent.append(&mut in_flight);
            let in_order = unsent.make_contiguous();
            in_order.sort_by_key(|batch| batch.values.first().copied());
            sleep(RETRY_BACKOFF).await;
        }
    }

    /// Appends over one connection until there is nothing left to send, or the broker has rejected
    /// a batch and responded to the rest.
    async fn run_connection(
        &self,
        partition: i32,
        unsent: &mut Batches,
        in_flight: &mut Batches,
        random: &mut Random,
    ) -> Result<()> {
        let stream = timeout(RESPONSE_TIMEOUT, self.connect(partition)).await;
        let (reader, mut writer) = stream.context("timed out connecting")??.into_split();
        // A stream keeps a partially read response across `select!` iterations.
        let responses = stream::unfold((reader, 0), |(mut reader, id)| async move {
            let response = wire::read_response::<ProduceRequest>(&mut reader, VERSION, id).await;
            Some((response, (reader, id + 1)))
        });
        let mut responses = pin!(responses);
        let (mut next_id, mut next_at) = (0, Instant::now());
        let mut rejected = false;
        loop {
            let keeps_sending = !rejected && (self.0.is_running() || !unsent.is_empty());
            if !keeps_sending && in_flight.is_empty() {
                return Ok(());
            }
            tokio::select! {
                response = next_response(&mut responses), if !in_flight.is_empty() => {
                    let response = response?;
                    let Some(batch) = in_flight.pop_front() else { continue };
                    if !self.is_acknowledged(partition, &batch, response)? {
                        rejected = true;
                        unsent.push_back(batch);
                    }
                }
                () = sleep_until(next_at), if keeps_sending && in_flight.len() < MAX_IN_FLIGHT => {
                    let batch = match unsent.pop_front() {
                        Some(batch) => batch,
                        None => new_batch(random)?,
                    };
                    self.send(&mut writer, partition, next_id, batch, in_flight).await?;
                    next_id += 1;
                    next_at = Instant::now() + Duration::from_millis(random.pick(&PAUSES_MS));
                }
            }
        }
    }

    /// Connects to the partition's leader.
    async fn connect(&self, partition: i32) -> Result<TcpStream> {
        let admin = Admin::new(self.0.config()).await?;
        let topic = admin.describe_topic(&self.0.topic).await?;
        let leader = topic.partition(partition).and_then(|known| known.leader);
        let brokers = admin.describe_cluster().await?.brokers;
        let leader = brokers.iter().find(|broker| Some(broker.id) == leader);
        let address = leader.context("no leader")?.address();
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        // Reset on close, so that abandoned requests, which are resent, do not also arrive late.
        stream.set_zero_linger()?;
        Ok(stream)
    }

    async fn send(
        &self,
        writer: &mut (impl AsyncWrite + Unpin),
        partition: i32,
        id: i32,
        mut batch: Batch,
        in_flight: &mut Batches,
    ) -> Result<()> {
        let data = PartitionProduceData::default()
            .with_index(partition)
            .with_records(Some(batch.bytes.clone()));
        let topic = TopicProduceData::default()
            .with_name(TopicName(StrBytes::from_string(self.0.topic.clone())))
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(RESPONSE_TIMEOUT.as_millis() as i32)
            .with_topic_data(vec![topic]);
        let frame = wire::frame(&request, VERSION, id)?;
        batch.sent_ms = self.0.recorder.now_ms();
        self.event(Kind::Invoke, partition, &batch, Vec::new());
        // Record the batch before writing it, because it may arrive even if the write fails.
        in_flight.push_back(batch);
        Ok(writer.write_all(&frame).await?)
    }

    /// Whether the batch was appended. If not, it must be resent.
    fn is_acknowledged(
        &self,
        partition: i32,
        batch: &Batch,
        mut response: ProduceResponse,
    ) -> Result<bool> {
        let mut topic = response
            .responses
            .pop()
            .context("the response has no topic")?;
        let result = topic.partition_responses.pop();
        let result = result.context("the response has no partition")?;
        if result.error_code != 0 {
            let code = ErrorCode(result.error_code);
            let error = format!("without idempotence: {code}");
            self.0.recorder.error(&error);
            return Ok(false);
        }
        let count = batch.values.len();
        let offsets = (result.base_offset..).take(count).map(Some).collect();
        self.event(Kind::Ok, partition, batch, offsets);
        self.0.recorder.timed(TimedOp {
            process: self.0.process,
            f: "send",
            kind: Kind::Ok,
            partition: None,
            began_ms: batch.sent_ms,
            ended_ms: 0,
            records: count,
        });
        Ok(true)
    }

    fn event(&self, kind: Kind, partition: i32, batch: &Batch, offsets: Vec<Option<i64>>) {
        let op = Op::Send {
            key: key_of(&self.0.topic, partition),
            values: batch.values.clone(),
            offsets,
        };
        self.0.event(kind, op);
    }
}

async fn next_response(
    responses: &mut (impl Stream<Item = Result<ProduceResponse>> + Unpin),
) -> Result<ProduceResponse> {
    let response = timeout(RESPONSE_TIMEOUT, responses.next()).await;
    response
        .context("timed out waiting for a response")?
        .context("no response")?
}

fn new_batch(random: &mut Random) -> Result<Batch> {
    let values: Vec<Value> = (0..random.between(1, 4)).map(|_| next_value()).collect();
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    let records = (0_i32..).zip(&values).map(|(n, value)| Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
        producer_id: NO_PRODUCER_ID,
        producer_epoch: NO_PRODUCER_EPOCH,
        timestamp_type: TimestampType::Creation,
        offset: i64::from(n),
        // The encoder starts a new batch unless the sequence advances with the offset.
        sequence: NO_SEQUENCE + n,
        timestamp: now.as_millis() as i64,
        key: None,
        value: Some(Bytes::from(format!("{value:<100}"))),
        headers: Default::default(),
    });
    let records: Vec<Record> = records.collect();
    let options = RecordEncodeOptions {
        version: 2,
        compression: Compression::None,
    };
    let mut bytes = BytesMut::new();
    RecordBatchEncoder::encode(&mut bytes, &records, &options)?;
    Ok(Batch {
        values,
        bytes: bytes.freeze(),
        sent_ms: 0,
    })
}
