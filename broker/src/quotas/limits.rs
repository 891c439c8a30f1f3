//! Resolves which limit of a quota applies to a client.

use super::account::{Account, kept};
use super::quota::Quota;
use crate::metadata::access::quotas::{Quotas, Whose};
use std::collections::HashMap;
use std::net::IpAddr;

/// The limits of one quota for users and client IDs, indexed for fast lookup.
#[derive(Debug, Default)]
pub struct Limits {
    users: HashMap<String, OfClients>,
    default_user: OfClients,
    /// Limits for client IDs, regardless of the user.
    anybody: OfClients,
}

/// The client ID limits of one user, or of the default user.
#[derive(Debug, Default)]
struct OfClients {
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
            let of_user = match &entity.user {
                Some(Whose::Of(user)) => limits.users.entry(user.clone()).or_default(),
                Some(Whose::Default) => &mut limits.default_user,
                None => &mut limits.anybody,
            };
            match &entity.client {
                Some(Whose::Of(client)) => {
                    of_user.named.insert(client.clone(), *limit);
                }
                Some(Whose::Default) => of_user.default = Some(*limit),
                None if entity.user.is_some() => of_user.all = Some(*limit),
                None => {}
            }
        }
        limits
    }

    /// The limit that applies to a client, and the entity that shares it. The user's own limits
    /// take precedence, then those of the default user, then those of the client ID alone.
    pub fn find(&self, user: &str, client: &str) -> Option<(Account, f64)> {
        let of_users = [self.users.get(user), Some(&self.default_user)];
        for of_user in of_users.into_iter().flatten() {
            if let Some(limit) = of_user.of_client(client) {
                let account = Account::UserAndClient(user.to_owned(), kept(client));
                return Some((account, limit));
            }
            if let Some(limit) = of_user.all {
                return Some((Account::User(user.to_owned()), limit));
            }
        }
        let limit = self.anybody.of_client(client)?;
        Some((Account::Client(kept(client)), limit))
    }

    pub fn is_empty(&self) -> bool {
        let is_none =
            |of: &OfClients| of.named.is_empty() && of.default.is_none() && of.all.is_none();
        self.users.is_empty() && is_none(&self.default_user) && is_none(&self.anybody)
    }
}

impl OfClients {
    fn of_client(&self, client: &str) -> Option<f64> {
        self.named.get(client).copied().or(self.default)
    }
}

/// Connection rate limits by source address.
#[derive(Debug, Default)]
pub struct OfAddresses {
    named: HashMap<IpAddr, f64>,
    default: Option<f64>,
}

impl OfAddresses {
    pub fn of(quotas: &Quotas) -> OfAddresses {
        let mut limits = OfAddresses::default();
        for (entity, values) in quotas {
            let limit = values.get(Quota::Connections.name()).copied();
            match (&entity.address, limit) {
                (Some(Whose::Default), Some(limit)) => limits.default = Some(limit),
                (Some(Whose::Of(address)), Some(limit)) => {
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
    use crate::metadata::access::quotas::Entity;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    /// Kafka's precedence table, line by line.
    fn listed(quotas: &Quotas, user: &str, client: &str) -> Option<(Account, f64)> {
        let of = |name: &str| Some(Whose::Of(name.to_owned()));
        let default = || Some(Whose::Default);
        let both = || Account::UserAndClient(user.to_owned(), client.to_owned());
        let lines = [
            (of(user), of(client), both()),
            (of(user), default(), both()),
            (of(user), None, Account::User(user.to_owned())),
            (default(), of(client), both()),
            (default(), default(), both()),
            (default(), None, Account::User(user.to_owned())),
            (None, of(client), Account::Client(client.to_owned())),
            (None, default(), Account::Client(client.to_owned())),
        ];
        lines.into_iter().find_map(|(user, client, account)| {
            let entity = Entity {
                user,
                client,
                address: None,
            };
            let limit = quotas.get(&entity)?.get(Quota::Produce.name())?;
            Some((account, *limit))
        })
    }

    fn whose() -> impl Strategy<Value = Option<Whose>> {
        let names = ["", "a", "b"].map(|name| Some(Whose::Of(name.to_owned())));
        let all = names.into_iter().chain([None, Some(Whose::Default)]);
        prop::sample::select(all.collect::<Vec<_>>())
    }

    proptest! {
        #[test]
        fn the_first_line_that_fits_counts(
            set in prop::collection::vec((whose(), whose(), 0_usize..2, 1_u32..9), 0..12),
        ) {
            let mut quotas = Quotas::new();
            for (user, client, quota, limit) in set {
                if user.is_none() && client.is_none() {
                    continue;
                }
                let entity = Entity { user, client, address: None };
                let name = Quota::OF_CLIENTS[quota].name().to_owned();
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
