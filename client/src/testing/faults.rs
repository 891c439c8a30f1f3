//! The faults that a test injects.

use crate::ErrorCode;
use kafka_protocol::messages::ApiKey;
use std::collections::VecDeque;
use std::time::Duration;

/// The requests to which a [`Fault`] applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Api {
    /// Looks up brokers and topics. An error applies to each topic.
    Metadata,
    /// Writes batches.
    Produce,
    /// Reads records or jobs. A fetch that already waits for records is not affected.
    Fetch,
    /// Looks up the start or the end of a partition, or the offset of a time.
    ListOffsets,
    /// Joins a group of the classic protocol.
    JoinGroup,
    /// Joins or stays in a group of the consumer protocol or a share group, or stays in a classic one.
    Heartbeat,
    /// Commits a group's offsets, also in a transaction.
    Commit,
    /// Gets the ID of an idempotent or transactional producer.
    InitProducerId,
    /// Commits or aborts a transaction.
    EndTransaction,
    /// Acknowledges jobs, in a request of its own or within a fetch.
    Acknowledge,
}

/// A failure or a delay that a broker applies to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The broker responds with this error, and changes nothing.
    Error(ErrorCode),
    /// The broker closes the connection, and changes nothing.
    Disconnect,
    /// The broker carries out the request, and closes the connection instead of responding.
    LostResponse,
    /// The broker waits before it carries out the request.
    Delay(Duration),
}

impl Api {
    pub(super) fn of(key: ApiKey) -> Option<Api> {
        Some(match key {
            ApiKey::Metadata => Api::Metadata,
            ApiKey::Produce => Api::Produce,
            ApiKey::Fetch | ApiKey::ShareFetch => Api::Fetch,
            ApiKey::ListOffsets => Api::ListOffsets,
            ApiKey::JoinGroup => Api::JoinGroup,
            ApiKey::Heartbeat | ApiKey::ConsumerGroupHeartbeat | ApiKey::ShareGroupHeartbeat => {
                Api::Heartbeat
            }
            ApiKey::OffsetCommit | ApiKey::TxnOffsetCommit => Api::Commit,
            ApiKey::InitProducerId => Api::InitProducerId,
            ApiKey::EndTxn => Api::EndTransaction,
            _ => return None,
        })
    }
}

#[derive(Default)]
pub(super) struct Faults(VecDeque<(Api, Fault, usize)>);

impl Faults {
    pub(super) fn add(&mut self, api: Api, fault: Fault, requests: usize) {
        if requests > 0 {
            self.0.push_back((api, fault, requests));
        }
    }

    pub(super) fn take(&mut self, api: Api) -> Option<Fault> {
        let index = self.0.iter().position(|(of, ..)| *of == api)?;
        let (_, fault, requests) = &mut self.0[index];
        let fault = *fault;
        *requests -= 1;
        if *requests == 0 {
            self.0.remove(index);
        }
        Some(fault)
    }

    pub(super) fn pending(&self) -> usize {
        self.0
            .iter()
            .fold(0, |sum, (.., requests)| sum.saturating_add(*requests))
    }
}
