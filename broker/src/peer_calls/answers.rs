//! Handles RPCs from other brokers.

use super::{PeerCall, PeerReply, PeerRequest};
use crate::broker::Broker;
use crate::coordinator::group::share;
use crate::coordinator::transaction::{markers, remote};
use crate::figures;
use crate::metadata::quorum;
use crate::protocols::kafka::in_name;
use crate::shares::dead_letters::send;
use crate::upkeep::{balance, preferred};
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use prost::Message as _;
use std::sync::{Arc, Weak};
use tidelog_replication::{BrokerId, Calls};

/// The RPC handler of a broker.
pub struct Answers(pub Weak<Broker>);

impl Calls for Answers {
    fn handle(&self, _from: BrokerId, request: Bytes) -> BoxFuture<'static, Bytes> {
        let broker = self.0.upgrade();
        async move {
            let reply = match (broker, PeerRequest::decode(request)) {
                (Some(broker), Ok(PeerRequest { call: Some(call) })) => answer(&broker, call).await,
                // The request is from another version, or this broker is stopping. The caller
                // treats the empty reply as an error.
                _ => PeerReply::default(),
            };
            Bytes::from(reply.encode_to_vec())
        }
        .boxed()
    }
}

async fn answer(broker: &Arc<Broker>, call: PeerCall) -> PeerReply {
    let outcomes = match call {
        PeerCall::DescribeQuorum(_) => {
            return PeerReply {
                quorum: quorum::here(&broker.cluster).await,
                ..PeerReply::default()
            };
        }
        PeerCall::ReplicaSizes(_) => {
            return PeerReply {
                sizes: balance::sizes_here(&broker.cluster),
                ..PeerReply::default()
            };
        }
        PeerCall::AskAsClient(asked) => {
            return PeerReply {
                told: Some(in_name::answer(broker, asked).await),
                ..PeerReply::default()
            };
        }
        PeerCall::AskRest(asked) => {
            return PeerReply {
                told: Some(in_name::answer_rest(broker, &asked)),
                ..PeerReply::default()
            };
        }
        PeerCall::AskQueues(asked) => {
            return PeerReply {
                queues: share::leaders::answer(broker, asked).await,
                ..PeerReply::default()
            };
        }
        PeerCall::UseTopic(used) => {
            return PeerReply {
                topic: Some(share::remote::answer(&broker.groups, used).await),
                ..PeerReply::default()
            };
        }
        PeerCall::AppendLetters(letters) => {
            return PeerReply {
                told: Some(send::append_here(broker, letters).await),
                ..PeerReply::default()
            };
        }
        PeerCall::AskFigures(asked) => {
            return PeerReply {
                figures: Some(figures::told::answer(broker, asked)),
                ..PeerReply::default()
            };
        }
        PeerCall::ElectPreferred(elect) => preferred::hand_over_here(&broker.cluster, elect).await,
        PeerCall::AddPartitions(add) => remote::add_here(&broker.transactions, add).await,
        PeerCall::WriteMarkers(write) => {
            let marker = markers::TxnMarker {
                producer_id: write.producer_id,
                producer_epoch: write.producer_epoch as i16,
                coordinator_epoch: write.coordinator_epoch,
                commit: write.commit,
                bumped: write.bumped,
            };
            let partitions = write.partitions.into_iter();
            let partitions = partitions.map(|p| (p.topic, p.partition)).collect();
            markers::write(broker, marker, partitions).await
        }
    };
    let codes = outcomes
        .into_iter()
        .map(|o| o.err().map_or(0, |e| i32::from(e.code())));
    PeerReply {
        codes: codes.collect(),
        ..PeerReply::default()
    }
}
