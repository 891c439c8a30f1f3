//! ShareFetch and ShareAcknowledge in every version. `share_fetch` tests their semantics.

use anyhow::{Result, bail, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ApiKey;
use tidelog_proto_kafka::share_fetch::{FetchPartition, FetchTopic};
use tidelog_proto_kafka::{ShareAcknowledgeRequest, ShareFetchRequest};
use tidelog_tests::wire::Wire;

use super::calls::{TOPIC, ensure_codes, text};
use crate::share_fetch::member::topic_id;

pub async fn call(wire: &mut Wire, api: ApiKey, version: i16) -> Result<()> {
    match api {
        ApiKey::ShareFetch => fetch(wire, version).await,
        ApiKey::ShareAcknowledge => acknowledge(wire, version).await,
        other => bail!("{other:?} is neither ShareFetch nor ShareAcknowledge"),
    }
}

async fn fetch(wire: &mut Wire, version: i16) -> Result<()> {
    let partition = FetchPartition {
        partition_index: 0,
        acknowledgement_batches: Vec::new(),
    };
    let topic = FetchTopic {
        topic_id: topic_id(wire, TOPIC).await?,
        partitions: vec![partition],
    };
    let request = |share_session_epoch| ShareFetchRequest {
        group_id: Some(text("share")),
        member_id: Some(text("me")),
        share_session_epoch,
        max_records: 1,
        topics: vec![topic.clone()],
        ..ShareFetchRequest::default()
    };
    let wrong_epoch = ResponseError::InvalidShareSessionEpoch.code();
    for (epoch, expected) in [(0, 0), (1, 0), (1, wrong_epoch), (-1, 0)] {
        let response = wire.call(&request(epoch), version).await?;
        ensure_codes([response.error_code], &[expected])?;
        let has_lock_timeout = response.acquisition_lock_timeout_ms == 30_000;
        ensure!(has_lock_timeout == (expected == 0), "{response:?}");
    }
    Ok(())
}

async fn acknowledge(wire: &mut Wire, version: i16) -> Result<()> {
    let not_found = ResponseError::ShareSessionNotFound.code();
    let wrong_epoch = ResponseError::InvalidShareSessionEpoch.code();
    for (share_session_epoch, expected) in [(0, wrong_epoch), (1, not_found), (-1, not_found)] {
        let request = ShareAcknowledgeRequest {
            group_id: Some(text("share")),
            member_id: Some(text("nobody")),
            share_session_epoch,
            ..ShareAcknowledgeRequest::default()
        };
        let response = wire.call(&request, version).await?;
        ensure_codes([response.error_code], &[expected])?;
    }
    Ok(())
}
