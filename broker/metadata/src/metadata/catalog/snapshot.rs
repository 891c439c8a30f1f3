//! The catalog in a snapshot. Indexes and effective settings are rebuilt from the entries.

use super::Catalog;
use super::records::Stored as _;
use super::records::{CatalogRecord, PolicyRecord, QueueRecord};
use tidelog_messaging::catalog::BrokerSessionId;
use tidelog_replication::BrokerId;

impl Catalog {
    /// Returns the stored form of the catalog. The result is `None` if there is nothing to store,
    /// because older builds do not know this record.
    pub fn record(&self) -> Option<CatalogRecord> {
        let namespaces = || self.namespaces.values();
        let policies = namespaces().flat_map(|namespace| namespace.policies.iter());
        let exchanges = namespaces().flat_map(|namespace| {
            let declared = namespace.declared_exchanges();
            declared.map(move |exchange| namespace.exchange_record(exchange))
        });
        let bindings = self.namespaces().flat_map(|n| self.binding_records(n));
        let record = CatalogRecord {
            namespaces: self.prefixes.values().map(|n| n.to_string()).collect(),
            policies: policies.map(PolicyRecord::of).collect(),
            exchanges: exchanges.collect(),
            queues: self.queues().map(|q| QueueRecord::of(q)).collect(),
            bindings: bindings.collect(),
            namespace_attributes: self.namespace_records().collect(),
            last_id: self.last_id,
            documents: self.documents.to_vec(),
            broker_sessions: self
                .broker_sessions()
                .map(|(broker, broker_session)| (broker.0, broker_session.0))
                .collect(),
            may_lack_queue_types: false,
        };
        (record != CatalogRecord::default()).then_some(record)
    }

    /// Rebuilds the catalog of an image whose pool has `pool_partitions`.
    pub fn from_record(record: Option<&CatalogRecord>, pool_partitions: usize) -> Catalog {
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
            .map(|p| catalog.set_policy(p.entry(), 0));
        let mut refused: Vec<_> = policies.filter_map(Result::err).collect();
        for exchange in &record.exchanges {
            catalog.add_exchange(exchange);
        }
        for queue in &record.queues {
            catalog.put_queue(queue.entry());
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
