//! Client quotas: per-broker limits for users, client IDs and IP addresses.

use super::{Admin, text};
use crate::attempt::{ALTER_QUOTA, LIST_QUOTAS};
use crate::boxed;
use crate::error::{Error, Result};
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use std::collections::BTreeMap;
use std::fmt;
use tidelog_values::cold::{ColdSort as _, CollectMap as _};

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

/// A specific entity name, or the default entity.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuotaName {
    /// The default, which applies to every entity without a quota of its own.
    Default,
    /// The entity with this name.
    Of(String),
}

/// The entity that a quota applies to: a user, a client ID, both together, or an IP address.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct QuotaEntity {
    /// The user.
    pub user: Option<QuotaName>,
    /// The client ID.
    pub client_id: Option<QuotaName>,
    /// The IP address. Cannot be combined with the other fields.
    pub ip: Option<QuotaName>,
}

impl QuotaEntity {
    /// Sets [`QuotaEntity::user`].
    #[must_use]
    pub fn with_user(mut self, user: QuotaName) -> QuotaEntity {
        self.user = Some(user);
        self
    }

    /// Sets [`QuotaEntity::client_id`].
    #[must_use]
    pub fn with_client_id(mut self, client_id: QuotaName) -> QuotaEntity {
        self.client_id = Some(client_id);
        self
    }

    /// Sets [`QuotaEntity::ip`].
    #[must_use]
    pub fn with_ip(mut self, ip: QuotaName) -> QuotaEntity {
        self.ip = Some(ip);
        self
    }

    /// Returns Kafka's entity type and the name of each component that is set. A name of `None` is
    /// the default entity.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, Option<&str>)> {
        let parts = [
            (USER, &self.user),
            (CLIENT_ID, &self.client_id),
            (IP, &self.ip),
        ];
        let parts = parts.into_iter();
        parts.filter_map(|(part, name)| match name.as_ref()? {
            QuotaName::Default => Some((part, None)),
            QuotaName::Of(name) => Some((part, Some(&**name))),
        })
    }
}

/// Formats the entity as `user "ann" with client "app"`.
impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (part, name)) in self.parts().enumerate() {
            let part = if part == CLIENT_ID { "client" } else { part };
            let with = if index > 0 { " with " } else { "" };
            match name {
                Some(name) => write!(f, "{with}{part} {name:?}")?,
                None => write!(f, "{with}each {part}")?,
            }
        }
        Ok(())
    }
}

/// The quotas of an entity.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Quota {
    /// The entity that the quotas apply to.
    pub entity: QuotaEntity,
    /// The limits by Kafka's quota key: `producer_byte_rate` and `consumer_byte_rate` in bytes per
    /// second, `request_percentage` of one thread's time, `controller_mutation_rate` in partitions
    /// per second, `connection_creation_rate` in connections per second.
    pub limits: BTreeMap<String, f64>,
}

impl Admin {
    /// Returns the sorted quotas of an entity and of all entities that have additional components.
    /// An empty entity matches all quotas.
    ///
    /// # Errors
    /// Fails if the cluster rejects the request.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn describe_quotas(&self, target: &QuotaEntity) -> Result<Vec<Quota>> {
        const MATCH_EXACT: i8 = 0;
        const MATCH_DEFAULT: i8 = 1;
        let components = target.parts().map(|(part, name)| {
            ComponentData::default()
                .with_entity_type(text(part))
                .with_match_type(if name.is_some() {
                    MATCH_EXACT
                } else {
                    MATCH_DEFAULT
                })
                .with_match(name.map(text))
        });
        let request = DescribeClientQuotasRequest::default().with_components(components.collect());
        let operation = LIST_QUOTAS;
        let described = self.call_controller(operation, &request, |_, response| {
            Error::check(
                operation,
                response.error_code,
                response.error_message.as_deref(),
            )?;
            let quotas = response.entries.unwrap_or_default().into_iter();
            let quotas = quotas.map(|entry| {
                let mut entity = QuotaEntity::default();
                for part in entry.entity {
                    let name = part.entity_name.map(|name| name.to_string());
                    let name = Some(name.map_or(QuotaName::Default, QuotaName::Of));
                    match &*part.entity_type {
                        USER => entity.user = name,
                        CLIENT_ID => entity.client_id = name,
                        IP => entity.ip = name,
                        _ => {}
                    }
                }
                let limits = entry.values.iter();
                Quota {
                    entity,
                    limits: limits.map(|v| (v.key.to_string(), v.value)).collect_map(),
                }
            });
            let mut quotas: Vec<_> = quotas.collect();
            quotas.cold_sort_by(|a, b| a.entity.cmp(&b.entity));
            Ok(quotas)
        });
        described.await
    }

    /// Sets an entity's quotas and removes those given as `None`. Its other quotas are unchanged.
    ///
    /// # Errors
    /// Fails if the cluster rejects the request.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn alter_quotas(
        &self,
        target: &QuotaEntity,
        limits: &[(String, Option<f64>)],
        validate_only: bool,
    ) -> Result<()> {
        let entity = target.parts().map(|(part, name)| {
            EntityData::default()
                .with_entity_type(text(part))
                .with_entity_name(name.map(text))
        });
        let ops = limits.iter().map(|(key, limit)| {
            OpData::default()
                .with_key(text(key))
                .with_value(limit.unwrap_or(0.0))
                .with_remove(limit.is_none())
        });
        let entry = EntryData::default()
            .with_entity(entity.collect())
            .with_ops(ops.collect());
        let request = AlterClientQuotasRequest::default()
            .with_entries(vec![entry])
            .with_validate_only(validate_only);
        let altered = self.call_controller("alter the quota", &request, |_, response| {
            response.entries.iter().try_for_each(|entry| {
                let operation = format!("{ALTER_QUOTA} {target}");
                Error::check(operation, entry.error_code, entry.error_message.as_deref())
            })
        });
        altered.await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock;
    use kafka_protocol::messages::alter_client_quotas_response as altered;
    use kafka_protocol::messages::describe_client_quotas_response as described;
    use kafka_protocol::messages::{
        AlterClientQuotasResponse, DescribeClientQuotasResponse, MetadataRequest,
    };

    #[tokio::test(start_paused = true)]
    async fn a_default_is_an_entity_without_a_name() {
        let client = mock::client(|incoming| {
            let altered = incoming.with(|request: AlterClientQuotasRequest| {
                let entry = &request.entries[0];
                let entity = entry.entity.iter();
                let entity: Vec<_> = entity
                    .map(|part| (&*part.entity_type, part.entity_name.as_deref()))
                    .collect();
                assert_eq!(entity, [("user", Some("ann")), ("client-id", None)]);
                let ops = entry.ops.iter();
                let ops: Vec<_> = ops.map(|op| (&*op.key, op.value, op.remove)).collect();
                let expected = [
                    ("producer_byte_rate", 1e7, false),
                    ("consumer_byte_rate", 0.0, true),
                ];
                assert_eq!(ops, expected);
                let rejected = altered::EntryData::default().with_error_code(42);
                AlterClientQuotasResponse::default().with_entries(vec![rejected])
            });
            let described = incoming.with(|request: DescribeClientQuotasRequest| {
                let parts = request.components.iter();
                let parts: Vec<_> = parts
                    .map(|part| (part.match_type, part._match.as_deref()))
                    .collect();
                assert_eq!(parts, [(0, Some("ann")), (1, None)]);
                let part = |kind: &'static str, name: Option<&'static str>| {
                    described::EntityData::default()
                        .with_entity_type(kind.into())
                        .with_entity_name(name.map(Into::into))
                };
                let value = described::ValueData::default()
                    .with_key("producer_byte_rate".into())
                    .with_value(1e7);
                let entry = described::EntryData::default()
                    .with_entity(vec![part("user", Some("ann")), part("client-id", None)])
                    .with_values(vec![value]);
                DescribeClientQuotasResponse::default().with_entries(Some(vec![entry]))
            });
            let metadata = incoming.with(|_: MetadataRequest| mock::cluster("t", &[]));
            altered.or(described).or(metadata)
        });
        let admin = Admin::new(client).await.unwrap();
        let entity = QuotaEntity::default()
            .with_user(QuotaName::Of("ann".to_owned()))
            .with_client_id(QuotaName::Default);
        let limits = [
            ("producer_byte_rate".to_owned(), Some(1e7)),
            ("consumer_byte_rate".to_owned(), None),
        ];
        let rejected = admin.alter_quotas(&entity, &limits, false).await;
        let message = rejected.unwrap_err().to_string();
        assert!(
            message.contains("user \"ann\" with each client"),
            "{message}"
        );
        let found = admin.describe_quotas(&entity).await.unwrap();
        assert_eq!(found[0].entity, entity);
        assert_eq!(found[0].limits["producer_byte_rate"], 1e7);
    }
}
