//! Client quotas as stored in the metadata.

use super::Access;
use crate::metadata::command::Reply;
use crate::sorted::SortedMap;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A named user, client id or address, or the default for those without a quota of their own.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EntityName {
    Default,
    Named(String),
}

/// A quota entity: a user, a client id, both, or an IP address.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Entity {
    pub user: Option<EntityName>,
    pub client: Option<EntityName>,
    pub address: Option<EntityName>,
}

/// The limits of each entity that has any, keyed by Kafka's quota names.
pub type Quotas = SortedMap<Entity, BTreeMap<String, f64>>;

#[derive(Clone, PartialEq, Eq, Message)]
pub struct EntityNameRecord {
    /// `None` for the default entity.
    #[prost(string, optional, tag = "1")]
    pub name: Option<String>,
}

/// One limit. In a command, a missing `limit` removes it.
#[derive(Clone, PartialEq, Message)]
pub struct QuotaRecord {
    #[prost(message, optional, tag = "1")]
    pub user: Option<EntityNameRecord>,
    #[prost(message, optional, tag = "2")]
    pub client: Option<EntityNameRecord>,
    #[prost(message, optional, tag = "3")]
    pub address: Option<EntityNameRecord>,
    #[prost(string, tag = "4")]
    pub key: String,
    #[prost(double, optional, tag = "5")]
    pub limit: Option<f64>,
}

#[derive(Clone, PartialEq, Message)]
pub struct AlterQuotas {
    #[prost(message, repeated, tag = "1")]
    pub changes: Vec<QuotaRecord>,
}

impl QuotaRecord {
    pub fn new(entity: &Entity, key: &str, limit: Option<f64>) -> QuotaRecord {
        let entity_name = |entity_name: &Option<EntityName>| {
            entity_name.as_ref().map(|entity_name| EntityNameRecord {
                name: match entity_name {
                    EntityName::Default => None,
                    EntityName::Named(name) => Some(name.clone()),
                },
            })
        };
        QuotaRecord {
            user: entity_name(&entity.user),
            client: entity_name(&entity.client),
            address: entity_name(&entity.address),
            key: key.to_owned(),
            limit,
        }
    }

    pub fn entity(&self) -> Entity {
        let entity_name = |record: &Option<EntityNameRecord>| {
            let name = |record: &EntityNameRecord| {
                record
                    .name
                    .clone()
                    .map_or(EntityName::Default, EntityName::Named)
            };
            record.as_ref().map(name)
        };
        Entity {
            user: entity_name(&self.user),
            client: entity_name(&self.client),
            address: entity_name(&self.address),
        }
    }
}

fn change(quotas: &mut Quotas, record: &QuotaRecord) {
    let entity = record.entity();
    let limits = quotas.get_or_default(entity.clone());
    match record.limit {
        Some(limit) => limits.insert(record.key.clone(), limit),
        None => limits.remove(&record.key),
    };
    if limits.is_empty() {
        quotas.remove(&entity);
    }
}

pub(super) fn records(quotas: &Quotas) -> Vec<QuotaRecord> {
    let each = quotas.iter().flat_map(|(entity, limits)| {
        limits
            .iter()
            .map(move |(key, limit)| QuotaRecord::new(entity, key, Some(*limit)))
    });
    each.collect()
}

pub(super) fn read(records: &[QuotaRecord]) -> Quotas {
    let mut quotas = Quotas::default();
    records
        .iter()
        .for_each(|record| change(&mut quotas, record));
    quotas
}

/// Applies the command.
pub fn alter(access: &mut Access, command: &AlterQuotas) -> Reply {
    let quotas = Arc::make_mut(&mut access.quotas);
    let changes = command.changes.iter();
    changes.for_each(|record| change(quotas, record));
    Reply::default()
}
