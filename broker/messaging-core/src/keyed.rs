//! Implements [`KeyedStore`]: sends each call to the shard of its key. All calls can be repeated.

use super::Core;
use super::charged_read::read_charged;
use super::leader::CALL_TIMEOUT;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use prost::Message as _;
use std::sync::Arc;
use tidelog_broker_cluster::rpc::keyed::{
    ClaimCall, Field, ImportCall, KeyedCall, KeyedReply, KeyedRequest, Origin, Owner, ReadCall,
    UpdateCall, WriteCall,
};
use tidelog_broker_cluster::rpc::{PeerCall, PeerReply, PeerRequest};
use tidelog_broker_coordinator::keyed::PARTITIONS;
use tidelog_broker_coordinator::topic::{create_compacted, partition_for};
use tidelog_broker_metadata::metadata::Topic;
use tidelog_broker_metadata::topic_name::KEYED_STATE;
use tidelog_budget::Charge;
use tidelog_messaging::catalog::{BrokerSessionId, ConnectionId};
use tidelog_messaging::{
    Claim, Claimed, DeletedEntry, EntryKey, Error, FieldChange, KeyedStore, OwnedWrite,
    OwnershipChange, Result, ViewPage, ViewUpdate,
};
use tidelog_proto_link::KeyedRecord;
use tidelog_replication::BrokerId;
use tokio::sync::mpsc;

/// The number of partitions of the store's topic, and its highest replication factor.
const LAYOUT: (i32, usize) = (PARTITIONS as i32, 3);
/// The settings of the store's topic. A new leader replays the active segment, which is not
/// compacted.
const SETTINGS: [(&str, &str); 2] = [
    ("segment.bytes", "33554432"),
    ("delete.retention.ms", "3600000"),
];
const REQUEST_BYTES_MAX: usize = 8 << 20;

impl Core {
    async fn keyed_topic(&self) -> Result<Arc<Topic>> {
        let cluster = &self.broker.cluster;
        let find = || cluster.metadata.load().topic(KEYED_STATE).cloned();
        if let Some(topic) = find() {
            return Ok(topic);
        }
        self.image().await?;
        let _creating = self.broker.keyed.creating.lock().await;
        if let Some(topic) = find() {
            return Ok(topic);
        }
        let created = create_compacted(cluster, KEYED_STATE, LAYOUT, &SETTINGS)
            .boxed()
            .await;
        created
            .map_err(|e| Error::Unavailable(format!("cannot create {KEYED_STATE}: {}", e.message)))
    }

    fn call_shard(&self, key: EntryKey, call: KeyedCall) -> BoxFuture<'_, Result<KeyedReply>> {
        let request = KeyedRequest {
            key: format!("{}/{}", key.table, key.name),
            call: Some(call),
        };
        Box::pin(async move {
            if let Some(reason) = self.broker.cluster.metadata.load().passive_reason() {
                return Err(Error::Unavailable(reason));
            }
            self.request_shard(request).await
        })
    }

    /// Writes the records of a standby's source. All records must belong to one shard.
    ///
    /// # Errors
    /// Fails if the shard is unavailable, or this cluster is not a standby.
    pub async fn import_keyed(&self, records: Vec<KeyedRecord>) -> Result<()> {
        let request = KeyedRequest {
            key: records
                .first()
                .map(|it| it.entry.clone())
                .unwrap_or_default(),
            call: Some(KeyedCall::Import(ImportCall { records })),
        };
        match self.request_shard(request).await?.is_accepted {
            true => Ok(()),
            false => Err(Error::Unavailable(
                "the cluster is not a standby".to_owned(),
            )),
        }
    }

    async fn request_shard(&self, request: KeyedRequest) -> Result<KeyedReply> {
        if request.encoded_len() > REQUEST_BYTES_MAX {
            return Err(Error::Invalid(format!(
                "a change of {KEYED_STATE} exceeds {REQUEST_BYTES_MAX} bytes"
            )));
        }
        let topic = self.keyed_topic().await?;
        let partition = partition_for(&request.key, topic.partitions.len());
        let attempt = |leader| self.send_to_shard(leader, &request).boxed();
        let id = (KEYED_STATE, topic.id.into_bytes());
        let mut reply = self.call_leader(id, partition, &attempt).await?;
        match reply.passive_reason.take() {
            Some(reason) => Err(Error::Unavailable(reason)),
            None => Ok(reply),
        }
    }

    async fn send_to_shard(&self, leader: BrokerId, request: &KeyedRequest) -> Option<KeyedReply> {
        let (cluster, keyed) = (&self.broker.cluster, &self.broker.keyed);
        let _permit = keyed.calls.acquire().await;
        if leader == cluster.id {
            return keyed.handle(request.clone()).await;
        }
        let call = Some(PeerCall::Keyed(request.clone()));
        let request = PeerRequest { call }.encode_to_vec().into();
        let reply = cluster
            .node
            .call_in_order(leader, request, CALL_TIMEOUT)?
            .await?;
        PeerReply::decode(reply).ok()?.keyed
    }
}

fn owner(id: ConnectionId) -> Owner {
    Owner {
        broker_session: id.broker_session.0,
        number: id.number,
    }
}

/// Converts changes of fields into their wire form. `partition` is the partition of a view's
/// update.
fn fields(changes: Vec<FieldChange>, partition: u32) -> Vec<Field> {
    let field = |change: FieldChange| Field {
        name: change.name,
        value: change.value,
        expires_ms: change.expires_ms,
        ttl_ms: change.ttl_ms,
        tombstone: change.tombstone,
        origin: change.precedence.map(|precedence| Origin {
            partition,
            rank: precedence.rank,
            time_ms: precedence.time_ms,
        }),
    };
    changes.into_iter().map(field).collect()
}

fn pairs(fields: Vec<Field>) -> Vec<(String, Bytes)> {
    fields
        .into_iter()
        .filter_map(|field| Some((field.name, field.value?)))
        .collect()
}

fn page(reply: KeyedReply) -> ViewPage {
    ViewPage {
        ends: reply.ends,
        bytes: reply.bytes,
        fields: pairs(reply.fields),
        has_more: reply.has_more,
    }
}

impl KeyedStore for Core {
    fn new_owner(&self) -> BoxFuture<'_, Result<ConnectionId>> {
        Box::pin(async {
            Ok(self
                .broker
                .adapter_connections
                .new_id(self.broker_session().await?))
        })
    }

    fn claim_entry<'a>(
        &'a self,
        key: EntryKey<'a>,
        claim: Claim<'a>,
    ) -> BoxFuture<'a, Result<Claimed>> {
        let call = ClaimCall {
            owner: owner(claim.owner),
            replaces: claim.replaces.map(owner),
            user: claim.user.map(str::to_owned),
        };
        Box::pin(async move {
            let reply = self.call_shard(key, KeyedCall::Claim(call)).await?;
            Ok(match reply.holder {
                Some(Owner {
                    broker_session,
                    number,
                }) => Claimed::HeldBy(ConnectionId {
                    broker_session: BrokerSessionId(broker_session),
                    number,
                }),
                None if reply.is_accepted => Claimed::Granted(pairs(reply.fields)),
                None if reply.is_full => Claimed::Full,
                None => Claimed::Refused,
            })
        })
    }

    fn write_entry<'a>(
        &'a self,
        key: EntryKey<'a>,
        write: OwnedWrite,
    ) -> BoxFuture<'a, Result<bool>> {
        let call = WriteCall {
            owner: owner(write.owner),
            sequence: write.sequence,
            changes: fields(write.changes, 0),
            release_until_ms: match write.ownership {
                OwnershipChange::ReleaseUntil(due_ms) => Some(due_ms),
                OwnershipChange::Keep | OwnershipChange::Delete => None,
            },
            deletes: write.ownership == OwnershipChange::Delete,
        };
        self.call_shard(key, KeyedCall::Write(call))
            .map(|reply| Ok(reply?.is_accepted))
            .boxed()
    }

    fn is_full<'a>(&'a self, key: EntryKey<'a>) -> BoxFuture<'a, Result<bool>> {
        let no_fields = ReadCall {
            until: Some(String::new()),
            ..ReadCall::default()
        };
        let reply = self.call_shard(key, KeyedCall::Read(no_fields));
        reply.map(|reply| Ok(reply?.is_full)).boxed()
    }

    fn due_entries(&self, table: &'static str) -> mpsc::Receiver<String> {
        self.broker.keyed.listen(table)
    }

    fn deleted_entries(&self, table: &'static str) -> mpsc::UnboundedReceiver<DeletedEntry> {
        self.broker.keyed.deletions.listen(table)
    }

    fn update_view<'a>(
        &'a self,
        key: EntryKey<'a>,
        topic_id: [u8; 16],
        update: ViewUpdate,
    ) -> BoxFuture<'a, Result<ViewPage>> {
        let call = UpdateCall {
            topic_id: topic_id.into(),
            partition: update.partition,
            from: update.offsets.start,
            until: update.offsets.end,
            changes: fields(update.changes, update.partition),
        };
        self.call_shard(key, KeyedCall::Update(call))
            .map(|reply| reply.map(page))
            .boxed()
    }

    fn read_view<'a>(
        &'a self,
        key: EntryKey<'a>,
        topic_id: [u8; 16],
        (from, until): (String, Option<String>),
        filter: Option<String>,
        charge: Charge,
    ) -> BoxFuture<'a, Result<(ViewPage, Charge)>> {
        let request = move |bytes_max| {
            let call = ReadCall {
                topic_id: topic_id.into(),
                from: from.clone(),
                until: until.clone(),
                filter: filter.clone(),
                bytes_max,
            };
            self.call_shard(key, KeyedCall::Read(call))
        };
        Box::pin(async move {
            let (reply, charge) = read_charged(self, charge, true, request).await?;
            Ok((page(reply), charge))
        })
    }
}
