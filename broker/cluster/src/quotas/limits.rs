//! Resolves which limit of a quota applies to a client.

use super::entity::{QuotaEntity, shorten_client_id};
use super::quota::Quota;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use tidelog_broker_api::quotas::{Naming, resolve};
use tidelog_broker_metadata::metadata::access::quotas::{Entity, EntityName, Quotas};
use tidelog_broker_metadata::sorted::SortedMap;

/// The limits of all quotas in one version of the metadata.
#[derive(Default)]
pub struct QuotaSnapshot {
    pub quotas: Arc<Quotas>,
    pub clients: HashMap<Quota, Limits>,
    /// Built on first use, because many changes may arrive in a row.
    addresses: Arc<OnceLock<AddressLimits>>,
}

impl QuotaSnapshot {
    /// Derives the snapshot of `quotas` from this one, and visits only the entities that differ.
    pub fn updated(&self, quotas: &Arc<Quotas>) -> QuotaSnapshot {
        let (mut clients, mut addresses) = (self.clients.clone(), self.addresses.clone());
        for (entity, _) in self
            .quotas
            .differences(quotas)
            .chain(quotas.differences(&self.quotas))
        {
            if entity.address.is_some() {
                addresses = Arc::default();
            }
            let values = quotas.get(entity);
            for quota in Quota::CLIENT_QUOTAS {
                let limit = values.and_then(|values| values.get(quota.name()));
                clients
                    .entry(quota)
                    .or_default()
                    .set(entity, limit.copied());
            }
        }
        QuotaSnapshot {
            quotas: quotas.clone(),
            clients,
            addresses,
        }
    }

    pub fn addresses(&self) -> &AddressLimits {
        self.addresses
            .get_or_init(|| AddressLimits::of(&self.quotas))
    }
}

/// The limits of one quota for users and client IDs, indexed for fast lookup.
#[derive(Debug, Clone, Default)]
pub struct Limits {
    users: SortedMap<String, ClientLimits>,
    default_user: ClientLimits,
    /// Limits for client IDs, regardless of the user.
    any_user: ClientLimits,
}

/// The client ID limits of one user, or of the default user.
#[derive(Debug, Clone, Default)]
struct ClientLimits {
    named: SortedMap<String, f64>,
    /// The limit for each client ID that is not named.
    default: Option<f64>,
    /// The limit for all client IDs together.
    all: Option<f64>,
}

impl Limits {
    /// Sets or removes the limit of an entity. An address has no limit here.
    pub fn set(&mut self, entity: &Entity, limit: Option<f64>) {
        let client = entity.client.as_ref();
        match &entity.user {
            Some(EntityName::Named(user)) => {
                let own = self.users.get_or_default(user.clone());
                own.set(client, limit);
                if own.is_empty() {
                    self.users.remove(user);
                }
            }
            Some(EntityName::Default) => self.default_user.set(client, limit),
            None if client.is_some() => self.any_user.set(client, limit),
            None => {}
        }
    }

    /// The limit that applies to a client, and the entity that shares it.
    pub fn find(&self, user: &str, client: &str) -> Option<(QuotaEntity, f64)> {
        let own = self.users.get(user);
        let (level, limit) = resolve(|level| {
            let limits = match level.user {
                Naming::Exact => own?,
                Naming::Default => &self.default_user,
                Naming::Omitted => &self.any_user,
            };
            match level.client_id {
                Naming::Exact => limits.named.get(client).copied(),
                Naming::Default => limits.default,
                Naming::Omitted => limits.all,
            }
        })?;
        let entity = match (level.user, level.client_id) {
            (Naming::Omitted, _) => QuotaEntity::Client(shorten_client_id(client)),
            (_, Naming::Omitted) => QuotaEntity::User(user.to_owned()),
            _ => QuotaEntity::UserAndClient(user.to_owned(), shorten_client_id(client)),
        };
        Some((entity, limit))
    }

    pub fn is_empty(&self) -> bool {
        self.users.is_empty() && self.default_user.is_empty() && self.any_user.is_empty()
    }
}

impl ClientLimits {
    fn set(&mut self, client: Option<&EntityName>, limit: Option<f64>) {
        match (client, limit) {
            (Some(EntityName::Named(name)), Some(limit)) => {
                self.named.insert(name.clone(), limit);
            }
            (Some(EntityName::Named(name)), None) => {
                self.named.remove(name);
            }
            (Some(EntityName::Default), _) => self.default = limit,
            (None, _) => self.all = limit,
        }
    }

    fn is_empty(&self) -> bool {
        self.named.is_empty() && self.default.is_none() && self.all.is_none()
    }
}

/// Connection rate limits by source address.
#[derive(Debug, Default)]
pub struct AddressLimits {
    named: HashMap<IpAddr, f64>,
    default: Option<f64>,
}

impl AddressLimits {
    pub fn of(quotas: &Quotas) -> AddressLimits {
        let mut limits = AddressLimits::default();
        for (entity, values) in quotas.iter() {
            let limit = values.get(Quota::Connections.name()).copied();
            match (&entity.address, limit) {
                (Some(EntityName::Default), Some(limit)) => limits.default = Some(limit),
                (Some(EntityName::Named(address)), Some(limit)) => {
                    let address = address.parse::<IpAddr>();
                    limits
                        .named
                        .extend(address.map(|a| (a.to_canonical(), limit)));
                }
                _ => {}
            }
        }
        limits
    }

    /// The limit for connections from `address`. Each address is counted separately.
    pub fn find(&self, address: IpAddr) -> Option<f64> {
        self.named.get(&address).copied().or(self.default)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    /// Kafka's precedence table, line by line.
    fn listed(quotas: &Quotas, user: &str, client: &str) -> Option<(QuotaEntity, f64)> {
        let of = |name: &str| Some(EntityName::Named(name.to_owned()));
        let default = || Some(EntityName::Default);
        let both = || QuotaEntity::UserAndClient(user.to_owned(), client.to_owned());
        let lines = [
            (of(user), of(client), both()),
            (of(user), default(), both()),
            (of(user), None, QuotaEntity::User(user.to_owned())),
            (default(), of(client), both()),
            (default(), default(), both()),
            (default(), None, QuotaEntity::User(user.to_owned())),
            (None, of(client), QuotaEntity::Client(client.to_owned())),
            (None, default(), QuotaEntity::Client(client.to_owned())),
        ];
        lines.into_iter().find_map(|(user, client, quota_entity)| {
            let entity = Entity {
                user,
                client,
                address: None,
            };
            let limit = quotas.get(&entity)?.get(Quota::Produce.name())?;
            Some((quota_entity, *limit))
        })
    }

    fn entity_name() -> impl Strategy<Value = Option<EntityName>> {
        let names = ["", "a", "b"].map(|name| Some(EntityName::Named(name.to_owned())));
        let all = names.into_iter().chain([None, Some(EntityName::Default)]);
        prop::sample::select(all.collect::<Vec<_>>())
    }

    proptest! {
        #[test]
        fn the_first_matching_limit_applies(
            set in prop::collection::vec((entity_name(), entity_name(), 0_usize..2, 0_u32..4), 0..24),
        ) {
            let (mut quotas, mut snapshot) = (Quotas::default(), QuotaSnapshot::default());
            for (user, client, quota, limit) in set {
                if user.is_none() && client.is_none() {
                    continue;
                }
                let entity = Entity { user, client, address: None };
                let name = Quota::CLIENT_QUOTAS[quota].name().to_owned();
                let limits: &mut BTreeMap<_, _> = quotas.get_or_default(entity.clone());
                limits.insert(name, f64::from(limit));
                if limit == 0 {
                    quotas.remove(&entity);
                }
                snapshot = snapshot.updated(&Arc::new(quotas.clone()));
            }
            let limits = snapshot.clients.remove(&Quota::Produce).unwrap_or_default();
            let mut found = false;
            for user in ["", "a", "b", "c"] {
                for client in ["", "a", "b", "c"] {
                    let expected = listed(&quotas, user, client);
                    found |= expected.is_some();
                    prop_assert_eq!(limits.find(user, client), expected);
                }
            }
            prop_assert_eq!(limits.is_empty(), !found);
        }
    }
}
