//! The catalog in a snapshot. Indexes and effective settings are rebuilt from the entries.

use super::Catalog;
use super::records::{BindingRecord, ExchangeRecord, PolicyRecord, QueueRecord};
use prost::Message;
use std::collections::BTreeMap;
use tidelog_messaging::catalog::BrokerSessionId;
use tidelog_replication::BrokerId;

#[derive(Clone, PartialEq, Message)]
pub struct CatalogRecord {
    /// The names of the namespaces, without the default namespace.
    #[prost(string, repeated, tag = "1")]
    pub namespaces: Vec<String>,
    #[prost(message, repeated, tag = "2")]
    pub policies: Vec<PolicyRecord>,
    /// The exchanges, without the built-in ones.
    #[prost(message, repeated, tag = "3")]
    pub exchanges: Vec<ExchangeRecord>,
    #[prost(message, repeated, tag = "4")]
    pub queues: Vec<QueueRecord>,
    #[prost(message, repeated, tag = "5")]
    pub bindings: Vec<BindingRecord>,
    #[prost(uint64, tag = "6")]
    pub last_id: u64,
    /// The id of each broker's session, by the broker's id.
    #[prost(btree_map = "int32, uint64", tag = "7")]
    pub broker_sessions: BTreeMap<i32, u64>,
    #[prost(message, repeated, tag = "8")]
    pub documents: Vec<super::commands::DocumentRecord>,
    /// The attributes of the namespaces that have any, including the default one.
    #[prost(message, repeated, tag = "9")]
    pub namespace_attributes: Vec<super::commands::NamespaceRecord>,
    /// Only in a restore: the backup may come from below `metadata.version` 8. It has an effect from
    /// version 11.
    #[prost(bool, tag = "10")]
    pub may_lack_queue_types: bool,
}

impl CatalogRecord {
    /// Returns the stored form of the catalog. The result is `None` if there is nothing to store,
    /// because older builds do not know this record.
    pub fn of(catalog: &Catalog) -> Option<CatalogRecord> {
        let namespaces = || catalog.namespaces.values();
        let policies = namespaces().flat_map(|namespace| namespace.policies.iter());
        let exchanges = namespaces().flat_map(|namespace| {
            let declared = namespace.declared_exchanges();
            declared.map(move |exchange| namespace.exchange_record(exchange))
        });
        let bindings = catalog
            .namespaces()
            .flat_map(|n| catalog.binding_records(n));
        let record = CatalogRecord {
            namespaces: catalog.prefixes.values().map(|n| n.to_string()).collect(),
            policies: policies.map(PolicyRecord::of).collect(),
            exchanges: exchanges.collect(),
            queues: catalog.queues().map(|q| QueueRecord::of(q)).collect(),
            bindings: bindings.collect(),
            namespace_attributes: catalog.namespace_records().collect(),
            last_id: catalog.last_id,
            documents: catalog.documents.to_vec(),
            broker_sessions: catalog
                .broker_sessions()
                .map(|(broker, broker_session)| (broker.0, broker_session.0))
                .collect(),
            may_lack_queue_types: false,
        };
        (record != CatalogRecord::default()).then_some(record)
    }

    /// Rebuilds the catalog of an image whose pool has `pool_partitions`.
    pub fn catalog(record: Option<&CatalogRecord>, pool_partitions: usize) -> Catalog {
        let mut catalog = Catalog::default();
        catalog.grow_pool(pool_partitions);
        let Some(record) = record else {
            return catalog;
        };
        for name in &record.namespaces {
            catalog.add_namespace(name);
        }
        for namespace in &record.namespace_attributes {
            catalog.set_namespace_attributes(namespace);
        }
        let policies = record
            .policies
            .iter()
            .map(|p| catalog.set_policy(p.policy(), 0));
        let mut refused: Vec<_> = policies.filter_map(Result::err).collect();
        for exchange in &record.exchanges {
            catalog.add_exchange(exchange);
        }
        for queue in &record.queues {
            catalog.put_queue(queue.queue());
        }
        refused.extend(record.bindings.iter().filter_map(|b| catalog.bind(b).err()));
        for (refusal, detail) in refused {
            tracing::error!("cannot restore an entry of the catalog: {refusal:?} {detail:?}");
        }
        for (broker, broker_session) in &record.broker_sessions {
            catalog
                .broker_sessions
                .insert(BrokerId(*broker), BrokerSessionId(*broker_session));
        }
        catalog.last_id = record.last_id;
        catalog.documents = record.documents.clone().into();
        catalog
    }
}
