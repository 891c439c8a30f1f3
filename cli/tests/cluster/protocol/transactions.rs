//! Transaction requests, in every version.

use anyhow::{Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::*;
use tidelog_proto_kafka::txn_offset_commit::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use tidelog_proto_kafka::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic};
use tidelog_proto_kafka::{TxnOffsetCommitRequest, WriteTxnMarkersRequest};
use tidelog_tests::batch::Batch;
use tidelog_tests::read::topic_name;
use tidelog_tests::wait;
use tidelog_tests::wire::Wire;
use uuid::Uuid;

use super::calls::{LEADER_LIMIT, MISSING, TIMEOUT_MS, code, ensure_codes, text, topic_id};
use super::groups::wait_for_coordinator;
use super::topics::create_topic;

/// A separate topic, because transaction markers consume offsets.
const TOPIC: &str = "transactions";
/// The batch attribute bit that marks a transactional batch.
const TRANSACTIONAL: i16 = 0x10;

/// Sends the request for `api` and checks the response. Passes other APIs on to `security`.
pub async fn call(wire: &mut Wire, api: ApiKey, version: i16) -> Result<()> {
    // The topic already exists on all but the first call.
    let _ = create_topic(wire, TOPIC, 1).await;
    match api {
        ApiKey::AddPartitionsToTxn => add_partitions(wire, version).await,
        ApiKey::AddOffsetsToTxn => add_offsets(wire, version).await,
        ApiKey::EndTxn => end(wire, version).await,
        ApiKey::TxnOffsetCommit => offset_commit(wire, version).await,
        ApiKey::WriteTxnMarkers => write_markers(wire, version).await,
        ApiKey::DescribeProducers => describe_producers(wire, version).await,
        ApiKey::DescribeTransactions => describe_transactions(wire, version).await,
        ApiKey::ListTransactions => list_transactions(wire, version).await,
        other => super::security::call(wire, other, version).await,
    }
}

struct Producer {
    id: TransactionalId,
    producer_id: ProducerId,
    epoch: i16,
}

/// Initializes a producer with a unique transactional ID. The first call waits for the coordinator.
async fn producer(wire: &mut Wire, name: &str, version: i16) -> Result<Producer> {
    let id = TransactionalId(text(format!("{name}-{version}")));
    let find = FindCoordinatorRequest::default()
        .with_key_type(1)
        .with_coordinator_keys(vec![id.0.clone()]);
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(id.clone()))
        .with_transaction_timeout_ms(60_000);
    let response = wait::until("a transaction coordinator", LEADER_LIMIT, async || {
        let found = wire.call(&find, 4).await?;
        if found.coordinators[0].error_code != 0 {
            return Ok(None);
        }
        let response = wire.call(&init, 4).await?;
        Ok((response.error_code == 0).then_some(response))
    })
    .await?;
    Ok(Producer {
        id,
        producer_id: response.producer_id,
        epoch: response.producer_epoch,
    })
}

fn topic(name: &str) -> AddPartitionsToTxnTopic {
    AddPartitionsToTxnTopic::default()
        .with_name(topic_name(name))
        .with_partitions(vec![0])
}

/// Builds the request with the producer's epoch plus `epoch_delta`.
fn add_request(
    producer: &Producer,
    epoch_delta: i16,
    verify_only: bool,
    topics: &[&str],
    version: i16,
) -> AddPartitionsToTxnRequest {
    let topics: Vec<_> = topics.iter().map(|t| topic(t)).collect();
    let epoch = producer.epoch + epoch_delta;
    if version < 4 {
        return AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(producer.id.clone())
            .with_v3_and_below_producer_id(producer.producer_id)
            .with_v3_and_below_producer_epoch(epoch)
            .with_v3_and_below_topics(topics);
    }
    let transaction = AddPartitionsToTxnTransaction::default()
        .with_transactional_id(producer.id.clone())
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(epoch)
        .with_verify_only(verify_only)
        .with_topics(topics);
    AddPartitionsToTxnRequest::default().with_transactions(vec![transaction])
}

async fn add(
    wire: &mut Wire,
    request: &AddPartitionsToTxnRequest,
    version: i16,
) -> Result<Vec<i16>> {
    let response = wire.call(request, version).await?;
    let batched = response.results_by_transaction;
    let topics = batched.into_iter().flat_map(|t| t.topic_results);
    let topics = topics.chain(response.results_by_topic_v3_and_below);
    Ok(topics
        .flat_map(|t| t.results_by_partition)
        .map(|p| p.partition_error_code)
        .collect())
}

async fn add_partitions(wire: &mut Wire, version: i16) -> Result<()> {
    let producer = producer(wire, "add", version).await?;
    let request = |epoch_delta, verify, topics: &[&str]| {
        add_request(&producer, epoch_delta, verify, topics, version)
    };
    let fenced = if version < 2 {
        ResponseError::InvalidProducerEpoch
    } else {
        ResponseError::ProducerFenced
    };
    ensure_codes(
        add(wire, &request(1, false, &[TOPIC]), version).await?,
        &[code(fenced)],
    )?;
    let none = [
        code(ResponseError::OperationNotAttempted),
        code(ResponseError::UnknownTopicOrPartition),
    ];
    ensure_codes(
        add(wire, &request(0, false, &[TOPIC, MISSING]), version).await?,
        &none,
    )?;
    if version >= 4 {
        let absent = if version < 5 {
            ResponseError::InvalidTxnState
        } else {
            ResponseError::TransactionAbortable
        };
        ensure_codes(
            add(wire, &request(0, true, &[TOPIC]), version).await?,
            &[code(absent)],
        )?;
    }
    // Adding a partition is idempotent.
    for _ in 0..2 {
        ensure_codes(
            add(wire, &request(0, false, &[TOPIC]), version).await?,
            &[0],
        )?;
    }
    if version >= 4 {
        ensure_codes(add(wire, &request(0, true, &[TOPIC]), version).await?, &[0])?;
    }
    abort(wire, &producer).await
}

/// Aborts the transaction, so that the test leaves none open.
async fn abort(wire: &mut Wire, producer: &Producer) -> Result<()> {
    let request = end_request(producer, 0, false);
    wait::until("the abort", LEADER_LIMIT, async || {
        let response = wire.call(&request, 3).await?;
        Ok((response.error_code == 0).then_some(()))
    })
    .await
}

fn end_request(producer: &Producer, epoch_delta: i16, commit: bool) -> EndTxnRequest {
    EndTxnRequest::default()
        .with_transactional_id(producer.id.clone())
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.epoch + epoch_delta)
        .with_committed(commit)
}

async fn end(wire: &mut Wire, version: i16) -> Result<()> {
    let producer = producer(wire, "end", version).await?;
    let fenced = if version < 2 {
        ResponseError::InvalidProducerEpoch
    } else {
        ResponseError::ProducerFenced
    };
    let nothing = wire.call(&end_request(&producer, 0, true), version).await?;
    ensure_codes(
        [nothing.error_code],
        &[code(ResponseError::InvalidTxnState)],
    )?;
    let stale = wire.call(&end_request(&producer, 1, true), version).await?;
    ensure_codes([stale.error_code], &[code(fenced)])?;
    let request = add_request(&producer, 0, false, &[TOPIC], 3);
    ensure_codes(add(wire, &request, 3).await?, &[0])?;
    let request = end_request(&producer, 0, true);
    let committed = wire.call(&request, version).await?;
    ensure_codes([committed.error_code], &[0])?;
    // A retry succeeds once the markers are written.
    let again = wait::until("the transaction completes", LEADER_LIMIT, async || {
        let again = wire.call(&request, version).await?;
        let ending = again.error_code == code(ResponseError::ConcurrentTransactions);
        Ok((!ending).then_some(again))
    })
    .await?;
    ensure_codes([again.error_code], &[0])?;
    if version >= 5 {
        for response in [&committed, &again] {
            ensure!(response.producer_id == producer.producer_id, "{response:?}");
            ensure!(
                response.producer_epoch == producer.epoch + 1,
                "{response:?}"
            );
        }
    }
    Ok(())
}

async fn add_offsets(wire: &mut Wire, version: i16) -> Result<()> {
    wait_for_coordinator(wire, "txn-group").await?;
    let producer = producer(wire, "offsets", version).await?;
    let request = |epoch| {
        AddOffsetsToTxnRequest::default()
            .with_transactional_id(producer.id.clone())
            .with_producer_id(producer.producer_id)
            .with_producer_epoch(epoch)
            .with_group_id(GroupId(text("txn-group")))
    };
    let added = wire.call(&request(producer.epoch), version).await?;
    let fenced = if version < 2 {
        ResponseError::InvalidProducerEpoch
    } else {
        ResponseError::ProducerFenced
    };
    let stale = wire.call(&request(producer.epoch + 1), version).await?;
    ensure_codes([added.error_code, stale.error_code], &[0, code(fenced)])?;
    abort(wire, &producer).await
}

async fn offset_commit(wire: &mut Wire, version: i16) -> Result<()> {
    let group = format!("txn-group-{version}");
    wait_for_coordinator(wire, &group).await?;
    let producer = producer(wire, "commit", version).await?;
    let offset = |index, offset| TxnOffsetCommitRequestPartition {
        partition_index: index,
        committed_offset: offset,
        ..TxnOffsetCommitRequestPartition::default()
    };
    let id = topic_id(wire, TOPIC).await?;
    let topic = |topic_id, partition| TxnOffsetCommitRequestTopic {
        name: text(TOPIC),
        topic_id,
        partitions: vec![partition],
    };
    let topics = |offset| vec![topic(id, offset)];
    let request = |topics| TxnOffsetCommitRequest {
        transactional_id: producer.id.0.clone(),
        group_id: text(group.as_str()),
        producer_id: producer.producer_id.0,
        producer_epoch: producer.epoch,
        topics,
        ..TxnOffsetCommitRequest::default()
    };
    let send = async |wire: &mut Wire, request: &TxnOffsetCommitRequest| -> Result<Vec<i16>> {
        let response = wire.call(request, version).await?;
        let partitions = response.topics.into_iter().flat_map(|t| t.partitions);
        Ok(partitions.map(|p| p.error_code).collect())
    };
    let commit = async |wire: &mut Wire, topics| send(wire, &request(topics)).await;
    let unknown = code(ResponseError::UnknownTopicOrPartition);
    ensure_codes(commit(wire, topics(offset(99, 1))).await?, &[unknown])?;
    if version >= 6 {
        let absent = vec![topic(Uuid::from_u128(5), offset(0, 1))];
        let unknown = code(ResponseError::UnknownTopicId);
        ensure_codes(commit(wire, absent).await?, &[unknown])?;
    }
    if version < 5 {
        // Not part of the transaction yet.
        let absent = if version < 4 {
            ResponseError::InvalidTxnState
        } else {
            ResponseError::TransactionAbortable
        };
        ensure_codes(commit(wire, topics(offset(0, 7))).await?, &[code(absent)])?;
        let add = AddOffsetsToTxnRequest::default()
            .with_transactional_id(producer.id.clone())
            .with_producer_id(producer.producer_id)
            .with_producer_epoch(producer.epoch)
            .with_group_id(GroupId(text(group.as_str())));
        ensure_codes([wire.call(&add, 3).await?.error_code], &[0])?;
    }
    ensure_codes(commit(wire, topics(offset(0, 7))).await?, &[0])?;
    let fetch = |stable| {
        OffsetFetchRequest::default()
            .with_group_id(GroupId(text(group.as_str())))
            .with_topics(None)
            .with_require_stable(stable)
    };
    if version >= 5 {
        // A member of a group that does not exist.
        wait_for_coordinator(wire, "no-such-group").await?;
        let unknown_group = TxnOffsetCommitRequest {
            group_id: text("no-such-group"),
            generation_id_or_member_epoch: 3,
            member_id: text("m"),
            ..request(topics(offset(0, 7)))
        };
        let expected = match version {
            6.. => ResponseError::GroupIdNotFound,
            _ => ResponseError::IllegalGeneration,
        };
        ensure_codes(send(wire, &unknown_group).await?, &[code(expected)])?;
    }
    let pending = wire.call(&fetch(false), 7).await?;
    ensure!(pending.topics.is_empty(), "{pending:?}");
    let end = end_request(&producer, 0, true);
    ensure_codes([wire.call(&end, 3).await?.error_code], &[0])?;
    wait::until("the committed offset", LEADER_LIMIT, async || {
        let fetched = wire.call(&fetch(true), 7).await?;
        let mut offsets = fetched.topics.iter().flat_map(|t| &t.partitions);
        Ok(offsets.any(|p| p.committed_offset == 7).then_some(()))
    })
    .await
}

async fn write_markers(wire: &mut Wire, version: i16) -> Result<()> {
    let marker = |producer_id, producer_epoch, transaction_version, topics: &[&str]| {
        let topics = topics.iter().map(|name| WritableTxnMarkerTopic {
            name: text(*name),
            partition_indexes: vec![0],
        });
        let abort = WritableTxnMarker {
            producer_id,
            producer_epoch,
            transaction_result: false,
            topics: topics.collect(),
            coordinator_epoch: 0,
            transaction_version,
        };
        WriteTxnMarkersRequest {
            markers: vec![abort],
        }
    };
    let send = async |wire: &mut Wire, request: &WriteTxnMarkersRequest| -> Result<Vec<i16>> {
        let response = wire.call(request, version).await?;
        let topics = response.markers.into_iter().flat_map(|m| m.topics);
        let partitions = topics.flat_map(|t| t.partitions);
        Ok(partitions.map(|p| p.error_code).collect())
    };
    let unknown = code(ResponseError::UnknownTopicOrPartition);
    let codes = send(wire, &marker(1 << 40, 0, 0, &[TOPIC, MISSING])).await?;
    ensure_codes(codes, &[0, unknown])?;
    if version < 2 {
        return Ok(());
    }
    // From transaction version 2, a marker has a higher epoch than the transaction that it ends.
    let producer = producer(wire, "marked", version).await?;
    let (id, epoch) = (producer.producer_id.0, producer.epoch);
    begin(wire, &producer).await?;
    let early = send(wire, &marker(id, epoch, 2, &[TOPIC])).await?;
    ensure_codes(early, &[code(ResponseError::InvalidProducerEpoch)])?;
    let accepted = send(wire, &marker(id, epoch, 1, &[TOPIC])).await?;
    ensure_codes(accepted, &[0])?;
    abort(wire, &producer).await
}

/// Adds the partition to a transaction and writes the transaction's first record.
async fn begin(wire: &mut Wire, producer: &Producer) -> Result<()> {
    let added = add(wire, &add_request(producer, 0, false, &[TOPIC], 3), 3).await?;
    ensure_codes(added, &[0])?;
    let mut batch =
        Batch::of(&[b"a record"]).with_producer(producer.producer_id.0, producer.epoch, 0);
    batch.attributes = TRANSACTIONAL;
    let data = PartitionProduceData::default().with_records(Some(batch.encode()));
    let topic = TopicProduceData::default()
        .with_name(topic_name(TOPIC))
        .with_partition_data(vec![data]);
    let request = ProduceRequest::default()
        .with_transactional_id(Some(producer.id.clone()))
        .with_acks(-1)
        .with_timeout_ms(TIMEOUT_MS)
        .with_topic_data(vec![topic]);
    let response = wire.call(&request, 10).await?;
    let written = response.responses[0].partition_responses[0].error_code;
    ensure_codes([written], &[0])
}

async fn describe_producers(wire: &mut Wire, version: i16) -> Result<()> {
    let topic = |name| {
        TopicRequest::default()
            .with_name(topic_name(name))
            .with_partition_indexes(vec![0])
    };
    let request =
        DescribeProducersRequest::default().with_topics(vec![topic(TOPIC), topic(MISSING)]);
    let response = wire.call(&request, version).await?;
    let partitions = response.topics.into_iter().flat_map(|t| t.partitions);
    let codes = partitions.map(|p| p.error_code);
    ensure_codes(codes, &[0, code(ResponseError::UnknownTopicOrPartition)])
}

async fn describe_transactions(wire: &mut Wire, version: i16) -> Result<()> {
    let producer = producer(wire, "describe", version).await?;
    let missing = TransactionalId(text("nobody"));
    let request = DescribeTransactionsRequest::default()
        .with_transactional_ids(vec![producer.id.clone(), missing]);
    let response = wire.call(&request, version).await?;
    let states = &response.transaction_states;
    ensure_codes(
        states.iter().map(|s| s.error_code),
        &[0, code(ResponseError::TransactionalIdNotFound)],
    )?;
    let known = states.iter().find(|s| s.transactional_id == producer.id);
    ensure!(
        known
            .is_some_and(|s| s.transaction_state.as_str() == "Empty"
                && s.producer_id == producer.producer_id),
        "{response:?}"
    );
    Ok(())
}

async fn list_transactions(wire: &mut Wire, version: i16) -> Result<()> {
    let matching = producer(wire, "list", version).await?;
    let other = producer(wire, "other", version).await?;
    let mut request = ListTransactionsRequest::default()
        .with_state_filters(vec![text("Empty")])
        .with_producer_id_filters(vec![matching.producer_id, other.producer_id]);
    let mut expected = vec![matching.id.clone(), other.id];
    if version >= 1 {
        request.duration_filter = -1;
    }
    if version >= 2 {
        request.transactional_id_pattern = Some(text("list-.*"));
        expected.truncate(1);
    }
    // Coordinators other than those of the two producers may still be loading.
    let response = wait::until("all coordinators", LEADER_LIMIT, async || {
        let response = wire.call(&request, version).await?;
        Ok((response.error_code == 0).then_some(response))
    });
    let mut listed: Vec<_> = response
        .await?
        .transaction_states
        .into_iter()
        .map(|t| t.transactional_id)
        .collect();
    listed.sort();
    ensure!(listed == expected, "{listed:?}");
    let unknown = ListTransactionsRequest::default().with_state_filters(vec![text("Sleeping")]);
    let response = wire.call(&unknown, version).await?;
    ensure!(
        response.unknown_state_filters == [text("Sleeping")],
        "{response:?}"
    );
    Ok(())
}
