//! Sends one Produce request with batches of several partitions, and maps the response to each
//! batch.

use super::ProducerConfig;
use super::outcome::{BatchError, Written};
use super::partition_state::Batch;
use super::transactional::Transactional;
use crate::attempt::PRODUCE;
use crate::connection::Connection;
use crate::error::{Error, ErrorCode, Result};
use crate::record_limit;
use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The first version that identifies topics by ID.
const FIRST_VERSION_BY_ID: i16 = 13;
/// Later versions implicitly add the partition to the transaction (transaction version 2).
const LAST_TV1_VERSION: i16 = 11;
/// How long to wait for a response beyond the timeout sent to the broker.
const RESPONSE_GRACE: Duration = Duration::from_secs(5);

/// One batch in a request.
#[derive(Debug)]
pub(super) struct Part {
    pub topic: Arc<str>,
    pub topic_id: Uuid,
    pub partition: i32,
    pub bytes: Bytes,
    pub batch: Batch,
}

/// Each batch of a request with its result.
pub(super) type BatchResults = Vec<(Batch, Result<Written, BatchError>)>;

/// Queues the request immediately. The future resolves to the result of each batch.
pub(super) fn send(
    connection: &Connection,
    parts: Vec<Part>,
    config: &ProducerConfig,
    transactional: Option<&Transactional>,
    limit: Duration,
) -> impl Future<Output = BatchResults> + Send + use<> {
    let submitted = submit(connection, &parts, config, transactional, limit);
    let connection = connection.clone();
    async move {
        match submitted {
            Err(error) => all_failed(parts, &error),
            Ok(Submitted::NoResponse(written)) => {
                match tokio::time::timeout(limit, written).await {
                    Ok(Ok(())) => parts
                        .into_iter()
                        .map(|part| (part.batch, Ok(Written::default())))
                        .collect(),
                    _ => all_failed(parts, &connection.closed()),
                }
            }
            Ok(Submitted::AwaitingResponse(reply)) => {
                match reply.wait(limit + RESPONSE_GRACE).await {
                    Ok(response) => match_responses(parts, response, &connection),
                    Err(error) => all_failed(parts, &error),
                }
            }
        }
    }
}

enum Submitted {
    NoResponse(tokio::sync::oneshot::Receiver<()>),
    AwaitingResponse(crate::connection::Reply<ProduceRequest>),
}

fn submit(
    connection: &Connection,
    parts: &[Part],
    config: &ProducerConfig,
    transactional: Option<&Transactional>,
    limit: Duration,
) -> Result<Submitted> {
    let has_ids = parts.iter().all(|part| !part.topic_id.is_nil());
    let highest = if has_ids {
        i16::MAX
    } else {
        FIRST_VERSION_BY_ID - 1
    };
    let highest = match transactional {
        Some(transactional) if !transactional.uses_tv2() => highest.min(LAST_TV1_VERSION),
        _ => highest,
    };
    let version = connection.version::<ProduceRequest>(highest)?;
    let mut topics: HashMap<&Arc<str>, TopicProduceData> = HashMap::new();
    for part in parts {
        let topic = topics.entry(&part.topic).or_insert_with(|| {
            if version >= FIRST_VERSION_BY_ID {
                TopicProduceData::default().with_topic_id(part.topic_id)
            } else {
                let name = StrBytes::from_string(part.topic.to_string());
                TopicProduceData::default().with_name(TopicName(name))
            }
        });
        topic.partition_data.push(
            PartitionProduceData::default()
                .with_index(part.partition)
                .with_records(Some(part.bytes.clone())),
        );
    }
    let request = ProduceRequest::default()
        .with_transactional_id(transactional.map(Transactional::wire_id))
        .with_acks(config.acks.code())
        .with_timeout_ms(limit.as_millis().try_into().unwrap_or(i32::MAX))
        .with_topic_data(topics.into_values().collect());
    if config.acks == super::Acks::None {
        let written = connection.submit_without_response(version, &request)?;
        return Ok(Submitted::NoResponse(written));
    }
    Ok(Submitted::AwaitingResponse(
        connection.submit(version, &request)?,
    ))
}

fn all_failed(parts: Vec<Part>, error: &Error) -> BatchResults {
    let failed = parts.into_iter();
    failed
        .map(|part| (part.batch, Err(error.clone().into())))
        .collect()
}

fn match_responses(
    parts: Vec<Part>,
    response: ProduceResponse,
    connection: &Connection,
) -> BatchResults {
    let mut by_id = HashMap::new();
    let mut by_name = HashMap::new();
    for topic in response.responses {
        for partition_response in topic.partition_responses {
            if topic.topic_id.is_nil() {
                let name = topic.name.0.to_string();
                by_name.insert((name, partition_response.index), partition_response);
            } else {
                by_id.insert(
                    (topic.topic_id, partition_response.index),
                    partition_response,
                );
            }
        }
    }
    let mut results = Vec::with_capacity(parts.len());
    for part in parts {
        let partition_response = by_id.remove(&(part.topic_id, part.partition));
        let partition_response = partition_response
            .map(|partition_response| (part.topic_id, partition_response))
            .or_else(|| {
                let named = by_name.remove(&(part.topic.to_string(), part.partition));
                named.map(|partition_response| (Uuid::nil(), partition_response))
            });
        let result = match partition_response {
            Some((topic_id, partition_response)) => {
                read_response(&part, topic_id, &partition_response)
            }
            None => Err(Error::Connection {
                address: connection.address().clone(),
                reason: format!("no response for {}-{}", part.topic, part.partition),
                kind: None,
            }
            .into()),
        };
        results.push((part.batch, result));
    }
    results
}

fn read_response(
    part: &Part,
    topic_id: Uuid,
    partition_response: &PartitionProduceResponse,
) -> Result<Written, BatchError> {
    match ErrorCode::of(partition_response.error_code) {
        None => Ok(Written {
            topic_id,
            base_offset: (partition_response.base_offset >= 0)
                .then_some(partition_response.base_offset),
        }),
        // An earlier attempt wrote the batch, too long ago for the broker to know its offset.
        Some(ErrorCode::DUPLICATE_SEQUENCE_NUMBER) => Ok(Written {
            topic_id,
            base_offset: None,
        }),
        Some(code) => Err(read_error(part, code, partition_response)),
    }
}

fn read_error(
    part: &Part,
    code: ErrorCode,
    partition_response: &PartitionProduceResponse,
) -> BatchError {
    let operation = format!("{PRODUCE} to {}-{}", part.topic, part.partition);
    let error = |operation: String, message: &Option<StrBytes>| Error::Broker {
        what: operation,
        code,
        message: message.as_ref().map(ToString::to_string),
    };
    let is_single_record = part.batch.count == 1;
    let of_batch = match code.size_limit() {
        Some(limit) if is_single_record => {
            record_limit::describe(&part.topic, part.partition, part.bytes.len(), limit)
        }
        _ if is_single_record || partition_response.record_errors.is_empty() => operation.clone(),
        _ => record_limit::describe_same_batch(&part.topic, part.partition),
    };
    let record_errors = partition_response.record_errors.iter().map(|record| {
        let message = record.batch_index_error_message.as_ref();
        let message = message
            .or(partition_response.error_message.as_ref())
            .cloned();
        (record.batch_index, error(operation.clone(), &message))
    });
    let record_errors: BTreeMap<i32, Error> = record_errors.collect();
    BatchError::with_record_errors(
        error(of_batch, &partition_response.error_message),
        record_errors,
    )
}
