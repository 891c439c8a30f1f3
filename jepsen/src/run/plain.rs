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
use super::recorder::Timed;
use super::wire;
use super::writers::next_value;
use crate::history::{Kind, Op, Value};

/// The last version that identifies topics by name.
const VERSION: i16 = 12;
/// The default number of in-flight requests of Kafka's producers.
const UNDER_WAY_MAX: usize = 5;
/// A connection without a response for this long is dropped.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// The backoff before resending a rejected batch.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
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
        while self.0.goes_on() || !unsent.is_empty() {
            let mut under_way = Batches::new();
            let ended = self.converse(partition, &mut unsent, &mut under_way, &mut random);
            if let Err(error) = ended.await {
                self.0.recorder.error(&format!("{error:#}"));
            }
            unsent.append(&mut under_way);
            let in_order = unsent.make_contiguous();
            in_order.sort_by_key(|batch| batch.values.first().copied());
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Appends over one connection until there is nothing left to send, or the broker has rejected
    /// a batch and responded to the rest.
    async fn converse(
        &self,
        partition: i32,
        unsent: &mut Batches,
        under_way: &mut Batches,
        random: &mut Random,
    ) -> Result<()> {
        let stream = timeout(ANSWER_LIMIT, self.connect(partition)).await;
        let (reader, mut writer) = stream.context("timed out connecting")??.into_split();
        // A stream keeps a partially read response across `select!` iterations.
        let answers = stream::unfold((reader, 0), |(mut reader, id)| async move {
            let answer = wire::answer::<ProduceRequest>(&mut reader, VERSION, id).await;
            Some((answer, (reader, id + 1)))
        });
        let mut answers = pin!(answers);
        let (mut next_id, mut next_at) = (0, Instant::now());
        let mut refused = false;
        loop {
            let goes_on = !refused && (self.0.goes_on() || !unsent.is_empty());
            if !goes_on && under_way.is_empty() {
                return Ok(());
            }
            tokio::select! {
                answer = next_answer(&mut answers), if !under_way.is_empty() => {
                    let answer = answer?;
                    let Some(batch) = under_way.pop_front() else { continue };
                    if !self.is_acknowledged(partition, &batch, answer)? {
                        refused = true;
                        unsent.push_back(batch);
                    }
                }
                () = sleep_until(next_at), if goes_on && under_way.len() < UNDER_WAY_MAX => {
                    let batch = match unsent.pop_front() {
                        Some(batch) => batch,
                        None => new_batch(random)?,
                    };
                    self.send(&mut writer, partition, next_id, batch, under_way).await?;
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
        under_way: &mut Batches,
    ) -> Result<()> {
        let data = PartitionProduceData::default()
            .with_index(partition)
            .with_records(Some(batch.bytes.clone()));
        let topic = TopicProduceData::default()
            .with_name(TopicName(StrBytes::from_string(self.0.topic.clone())))
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(ANSWER_LIMIT.as_millis() as i32)
            .with_topic_data(vec![topic]);
        let frame = wire::frame(&request, VERSION, id)?;
        batch.sent_ms = self.0.recorder.now_ms();
        self.event(Kind::Invoke, partition, &batch, Vec::new());
        // Record the batch before writing it, because it may arrive even if the write fails.
        under_way.push_back(batch);
        Ok(writer.write_all(&frame).await?)
    }

    /// Whether the batch was appended. If not, it must be resent.
    fn is_acknowledged(
        &self,
        partition: i32,
        batch: &Batch,
        mut answer: ProduceResponse,
    ) -> Result<bool> {
        let mut topic = answer
            .responses
            .pop()
            .context("the response has no topic")?;
        let told = topic.partition_responses.pop();
        let told = told.context("the response has no partition")?;
        if told.error_code != 0 {
            let code = ErrorCode(told.error_code);
            let error = format!("without idempotence: {code}");
            self.0.recorder.error(&error);
            return Ok(false);
        }
        let count = batch.values.len();
        let offsets = (told.base_offset..).take(count).map(Some).collect();
        self.event(Kind::Ok, partition, batch, offsets);
        self.0.recorder.timed(Timed {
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

async fn next_answer(
    answers: &mut (impl Stream<Item = Result<ProduceResponse>> + Unpin),
) -> Result<ProduceResponse> {
    let answer = timeout(ANSWER_LIMIT, answers.next()).await;
    answer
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
        // The encoder begins a new batch where this is not in step with the offset.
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
