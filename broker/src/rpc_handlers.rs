//! Handles RPCs from other brokers.

use crate::broker::Broker;
use crate::controller::quorum;
use crate::coordinator::group::share;
use crate::coordinator::transaction::{markers, remote};
use crate::dead_letters::send;
use crate::figures;
use crate::peer_calls::{PeerCall, PeerReply, PeerRequest};
use crate::protocols::kafka::in_name::{self, Unfetched};
use crate::shares::leaders;
use crate::upkeep::{balance, preferred};
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use prost::Message as _;
use std::sync::{Arc, Weak};
use tidelog_replication::{BrokerId, Calls};

/// The RPC handler of a broker.
pub struct Answers {
    broker: Weak<Broker>,
    unfetched: Arc<Unfetched>,
}

impl Answers {
    pub fn new(broker: &Arc<Broker>) -> Answers {
        Answers {
            broker: Arc::downgrade(broker),
            unfetched: Arc::default(),
        }
    }
}

impl Calls for Answers {
    fn handle(&self, _from: BrokerId, request: Bytes) -> BoxFuture<'static, Bytes> {
        let (broker, unfetched) = (self.broker.upgrade(), self.unfetched.clone());
        async move {
            let reply = match (broker, PeerRequest::decode(request)) {
                (Some(broker), Ok(PeerRequest { call: Some(call) })) => {
                    answer(&broker, &unfetched, call).await
                }
                // The request is from another version, or this broker is stopping. The caller
                // treats the empty reply as an error.
                _ => PeerReply::default(),
            };
            Bytes::from(reply.encode_to_vec())
        }
        .boxed()
    }
}

async fn answer(broker: &Arc<Broker>, unfetched: &Unfetched, call: PeerCall) -> PeerReply {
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
                told: Some(in_name::answer(broker, unfetched, asked).await),
                ..PeerReply::default()
            };
        }
        PeerCall::AskRest(asked) => {
            return PeerReply {
                told: Some(in_name::answer_rest(unfetched, &asked)),
                ..PeerReply::default()
            };
        }
        PeerCall::AskQueues(asked) => {
            return PeerReply {
                queues: leaders::answer(&broker.shares, asked).await,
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
                told: Some(send::append_here(&broker.appender, letters).await),
                ..PeerReply::default()
            };
        }
        PeerCall::AskFigures(asked) => {
            return PeerReply {
                figures: Some(figures::told::answer(&broker.figures, asked)),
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
            markers::write(&broker.markers, marker, partitions).await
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
