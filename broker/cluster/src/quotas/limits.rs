//! Resolves which limit of a quota applies to a client.

use super::entity::{QuotaEntity, shorten_client_id};
use super::quota::Quota;
use std::collections::HashMap;
use std::net::IpAddr;
use tidelog_broker_metadata::metadata::access::quotas::{EntityName, Quotas};

/// The limits of one quota for users and client IDs, indexed for fast lookup.
#[derive(Debug, Default)]
pub struct Limits {
    users: HashMap<String, ClientLimits>,
    default_user: ClientLimits,
    /// Limits for client IDs, regardless of the user.
    any_user: ClientLimits,
}

/// The client ID limits of one user, or of the default user.
#[derive(Debug, Default)]
struct ClientLimits {
    named: HashMap<String, f64>,
    /// The limit for each client ID that is not named.
    default: Option<f64>,
    /// The limit for all client IDs together.
    all: Option<f64>,
}

impl Limits {
    pub fn of(quotas: &Quotas, quota: Quota) -> Limits {
        let mut limits = Limits::default();
        for (entity, values) in quotas {
            let Some(limit) = values.get(quota.name()) else {
                continue;
            };
            let user_limits = match &entity.user {
                Some(EntityName::Named(user)) => limits.users.entry(user.clone()).or_default(),
                Some(EntityName::Default) => &mut limits.default_user,
                None => &mut limits.any_user,
            };
            match &entity.client {
                Some(EntityName::Named(client)) => {
                    user_limits.named.insert(client.clone(), *limit);
                }
                Some(EntityName::Default) => user_limits.default = Some(*limit),
                None if entity.user.is_some() => user_limits.all = Some(*limit),
                None => {}
            }
        }
        limits
    }

    /// The limit that applies to a client, and the entity that shares it. The user's own limits
    /// take precedence, then those of the default user, then those of the client ID alone.
    pub fn find(&self, user: &str, client: &str) -> Option<(QuotaEntity, f64)> {
        let candidates = [self.users.get(user), Some(&self.default_user)];
        for user_limits in candidates.into_iter().flatten() {
            if let Some(limit) = user_limits.for_client(client) {
                let quota_entity =
                    QuotaEntity::UserAndClient(user.to_owned(), shorten_client_id(client));
                return Some((quota_entity, limit));
            }
            if let Some(limit) = user_limits.all {
                return Some((QuotaEntity::User(user.to_owned()), limit));
            }
        }
        let limit = self.any_user.for_client(client)?;
        Some((QuotaEntity::Client(shorten_client_id(client)), limit))
    }

    pub fn is_empty(&self) -> bool {
        let is_none =
            |of: &ClientLimits| of.named.is_empty() && of.default.is_none() && of.all.is_none();
        self.users.is_empty() && is_none(&self.default_user) && is_none(&self.any_user)
    }
}

impl ClientLimits {
    fn for_client(&self, client: &str) -> Option<f64> {
        self.named.get(client).copied().or(self.default)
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
        for (entity, values) in quotas {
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
    use tidelog_broker_metadata::metadata::access::quotas::Entity;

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
            set in prop::collection::vec((entity_name(), entity_name(), 0_usize..2, 1_u32..9), 0..12),
        ) {
            let mut quotas = Quotas::new();
            for (user, client, quota, limit) in set {
                if user.is_none() && client.is_none() {
                    continue;
                }
                let entity = Entity { user, client, address: None };
                let name = Quota::CLIENT_QUOTAS[quota].name().to_owned();
                let limits: &mut BTreeMap<_, _> = quotas.entry(entity).or_default();
                limits.insert(name, f64::from(limit));
            }
            let limits = Limits::of(&quotas, Quota::Produce);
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
