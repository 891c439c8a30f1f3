//! AlterClientQuotas (versions 0 and 1): the quotas of each entity are validated and changed
//! together, independently of other entities.

use super::quota_entities::{ADDRESS, CLIENT, USER};
use crate::api::context::RequestContext;
use crate::wire::layout::structs;
use crate::wire::layout::{BOOL, Field, INT64, Layout, STRING, Shape, shape};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, alter_client_quotas_response as response,
};
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use tidelog_broker_cluster::controller::changes::propose;
use tidelog_broker_cluster::quotas::Quota;
use tidelog_broker_metadata::acl::Operation;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::metadata::access::quotas::{
    AlterQuotas, Entity, EntityName, QuotaRecord,
};
use tidelog_broker_metadata::metadata::command::Command;

const DOUBLE: Field = INT64;

impl Layout for AlterClientQuotasRequest {
    const LAYOUT: Shape = shape(
        1,
        &[
            structs(&[structs(&[STRING, STRING]), structs(&[STRING, DOUBLE, BOOL])]),
            BOOL,
        ],
    );
}

pub async fn handle(
    context: &RequestContext,
    request: AlterClientQuotasRequest,
    _version: i16,
) -> AlterClientQuotasResponse {
    let allowed = context.authorize_cluster(Operation::AlterConfigs);
    let mut results: Vec<_> = match allowed {
        Ok(()) => check(&request.entries),
        Err(rejection) => {
            let entries = request.entries.iter();
            entries.map(|e| (e, Err(rejection.clone()))).collect()
        }
    };
    let valid = results
        .iter()
        .filter_map(|(_, checked)| checked.as_ref().ok());
    let changes: Vec<QuotaRecord> = valid.flatten().cloned().collect();
    if !request.validate_only && !changes.is_empty() {
        let command = Command::AlterQuotas(AlterQuotas { changes });
        if let Err(rejection) = propose(&context.broker.cluster, command).await {
            let valid = results.iter_mut().filter(|(_, checked)| checked.is_ok());
            valid.for_each(|(_, checked)| *checked = Err(rejection.clone()));
        }
    }
    let entries = results
        .into_iter()
        .map(|(entry, result)| entry_response(entry, result.err()));
    AlterClientQuotasResponse::default().with_entries(entries.collect())
}

fn entry_response(entry: &EntryData, rejection: Option<ApiError>) -> response::EntryData {
    let entity = entry.entity.iter().map(|part| {
        response::EntityData::default()
            .with_entity_type(part.entity_type.clone())
            .with_entity_name(part.entity_name.clone())
    });
    response::EntryData::default()
        .with_error_code(
            rejection
                .as_ref()
                .map_or(0, |rejection| rejection.error.code()),
        )
        .with_error_message(rejection.map(|rejection| text(rejection.message)))
        .with_entity(entity.collect())
}

fn invalid(reason: impl Into<String>) -> ApiError {
    ApiError::new(ResponseError::InvalidRequest, reason)
}

/// Returns each entity's changes or its error. A duplicate entity is reported once and not changed,
/// because the result would depend on the order.
fn check(entries: &[EntryData]) -> Vec<(&EntryData, Result<Vec<QuotaRecord>, ApiError>)> {
    let mut results: Vec<(&EntryData, Result<Vec<QuotaRecord>, ApiError>)> = Vec::new();
    let mut positions = HashMap::new();
    for entry in entries {
        let name = format_entity(&entry.entity);
        let reason = format!("Ignoring duplicate entity {name}");
        let slot = *positions.entry(name).or_insert(results.len());
        match results.get_mut(slot) {
            Some((_, result)) => *result = Err(invalid(reason)),
            None => results.push((entry, changes(entry))),
        }
    }
    results
}

/// Formats an entity as Kafka does.
fn format_entity(entity: &[EntityData]) -> String {
    let parts = entity.iter().map(|part| {
        let name = part.entity_name.as_ref().map_or("null", |name| name);
        format!("{}={name}", &*part.entity_type)
    });
    let parts: BTreeSet<String> = parts.collect();
    let parts: Vec<String> = parts.into_iter().collect();
    format!("ClientQuotaEntity(entries={{{}}})", parts.join(", "))
}

fn changes(entry: &EntryData) -> Result<Vec<QuotaRecord>, ApiError> {
    let entity = entity(&entry.entity)?;
    let quotas: &[Quota] = match entity.address {
        Some(_) => &Quota::ADDRESS_QUOTAS,
        None => &Quota::CLIENT_QUOTAS,
    };
    let mut keys = BTreeSet::new();
    let mut changes = Vec::with_capacity(entry.ops.len());
    for change in &entry.ops {
        if !keys.insert(&*change.key) {
            return Err(invalid(format!(
                "Duplicate quota key {} not updating quota for this entity {}",
                &*change.key,
                format_entity(&entry.entity)
            )));
        }
        changes.push(QuotaRecord::new(
            &entity,
            &change.key,
            limit(quotas, change)?,
        ));
    }
    Ok(changes)
}

fn entity(parts: &[EntityData]) -> Result<Entity, ApiError> {
    let mut entity = Entity::default();
    for part in parts {
        let name: &str = &part.entity_type;
        let slot = match name {
            USER => &mut entity.user,
            CLIENT => &mut entity.client,
            ADDRESS => &mut entity.address,
            _ => {
                let reason = format!("Unhandled client quota entity type: {name}");
                return Err(invalid(reason));
            }
        };
        let entity_name = match &part.entity_name {
            None => EntityName::Default,
            Some(entity_name) if entity_name.is_empty() => {
                return Err(invalid(format!("Empty {name} not supported")));
            }
            Some(entity_name) => EntityName::Named(entity_name.to_string()),
        };
        if slot.replace(entity_name).is_some() {
            return Err(invalid(format!(
                "Invalid client quota entity, duplicate entity entry {name}"
            )));
        }
    }
    match &entity.address {
        None if entity == Entity::default() => Err(invalid("Invalid empty client quota entity")),
        Some(_) if entity.user.is_some() || entity.client.is_some() => Err(invalid(
            "Invalid quota entity combination, IP entity should not be combined with User or \
             ClientId",
        )),
        // Host names are rejected, because brokers might resolve them differently.
        Some(EntityName::Named(address)) if address.parse::<IpAddr>().is_err() => {
            Err(invalid(format!("{address} is not a valid IP address.")))
        }
        _ => Ok(entity),
    }
}

/// Returns the new limit. `None` removes it.
fn limit(quotas: &[Quota], change: &OpData) -> Result<Option<f64>, ApiError> {
    if change.remove {
        return Ok(None);
    }
    let (key, limit): (&str, f64) = (&change.key, change.value);
    let Some(quota) = quotas.iter().find(|quota| quota.name() == key) else {
        return Err(invalid(format!("Invalid configuration key {key}")));
    };
    if limit.is_nan() || limit <= 0.0 {
        return Err(invalid(format!("Quota {key} must be greater than 0")));
    }
    let (max, kind) = match quota {
        Quota::Produce | Quota::Fetch => (i64::MAX as f64, "a LONG"),
        Quota::Requests | Quota::Partitions => (f64::MAX, "a DOUBLE"),
        Quota::Connections => (f64::from(i32::MAX), "an INT"),
    };
    if limit > max {
        return Err(invalid(format!(
            "Proposed value for {key} is too large for {kind}."
        )));
    }
    if kind != "a DOUBLE" && (limit % 1.0).abs() > 1e-6 {
        return Err(invalid(format!("{key} cannot be a fractional value.")));
    }
    Ok(Some(limit))
}

#[cfg(test)]
mod tests {
    use super::*;

    type Parts<'a> = &'a [(&'a str, Option<&'a str>)];

    fn entry(parts: Parts<'_>, ops: &[(&str, Option<f64>)]) -> EntryData {
        let parts = parts.iter().map(|(name, entity_name)| {
            let part = EntityData::default().with_entity_type(text(*name));
            part.with_entity_name(entity_name.map(text))
        });
        let ops = ops.iter().map(|(key, limit)| {
            OpData::default()
                .with_key(text(*key))
                .with_value(limit.unwrap_or_default())
                .with_remove(limit.is_none())
        });
        EntryData::default()
            .with_entity(parts.collect())
            .with_ops(ops.collect())
    }

    #[test]
    fn valid_changes_apply_alongside_invalid_ones() {
        let entries = [
            entry(
                &[(USER, Some("ann")), (CLIENT, None)],
                &[
                    ("producer_byte_rate", Some(5.0)),
                    ("request_percentage", None),
                ],
            ),
            entry(&[(USER, Some("bob"))], &[("producer_byte_rate", Some(0.0))]),
            entry(
                &[(ADDRESS, Some("fd00::1"))],
                &[("connection_creation_rate", Some(7.0))],
            ),
            entry(&[(CLIENT, Some("a"))], &[("consumer_byte_rate", Some(1.0))]),
            entry(&[(CLIENT, Some("a"))], &[("consumer_byte_rate", Some(2.0))]),
        ];
        let results = check(&entries);
        let counts: Vec<_> = results
            .iter()
            .map(|(_, r)| r.as_ref().map(Vec::len).ok())
            .collect();
        assert_eq!(counts, [Some(2), None, Some(1), None]);
        let ann = Entity {
            user: Some(EntityName::Named("ann".to_owned())),
            client: Some(EntityName::Default),
            address: None,
        };
        let expected = vec![
            QuotaRecord::new(&ann, "producer_byte_rate", Some(5.0)),
            QuotaRecord::new(&ann, "request_percentage", None),
        ];
        assert_eq!(results[0].1, Ok(expected));
    }

    #[test]
    fn invalid_changes_are_rejected_with_kafkas_messages() {
        let ann: Parts<'_> = &[(USER, Some("ann"))];
        let home: Parts<'_> = &[(ADDRESS, Some("127.0.0.1"))];
        let bytes = |limit| vec![("producer_byte_rate", Some(limit))];
        for (parts, ops, part) in [
            (&[][..], bytes(1.0), "Invalid empty client quota entity"),
            (&[("group", None)], bytes(1.0), "entity type: group"),
            (&[(USER, Some(""))], bytes(1.0), "Empty user not supported"),
            (
                &[(USER, None), (USER, None)],
                bytes(1.0),
                "entity entry user",
            ),
            (
                &[(USER, None), (ADDRESS, None)],
                bytes(1.0),
                "combination, IP",
            ),
            (
                &[(ADDRESS, Some("nowhere"))],
                bytes(1.0),
                "nowhere is not a valid IP",
            ),
            (home, bytes(1.0), "configuration key producer_byte_rate"),
            (
                ann,
                vec![("connection_creation_rate", Some(1.0))],
                "configuration key",
            ),
            (ann, vec![("bytes", Some(1.0))], "configuration key bytes"),
            (ann, bytes(0.0), "must be greater than 0"),
            (ann, bytes(f64::NAN), "must be greater than 0"),
            (ann, bytes(1.5), "cannot be a fractional value"),
            (ann, bytes(1e19), "too large for a LONG"),
            (
                home,
                vec![("connection_creation_rate", Some(3e9))],
                "for an INT",
            ),
            (
                ann,
                [bytes(1.0), bytes(2.0)].concat(),
                "Duplicate quota key",
            ),
        ] {
            let rejection = changes(&entry(parts, &ops)).expect_err(part);
            assert_eq!(rejection.error, ResponseError::InvalidRequest);
            assert!(rejection.message.contains(part), "{}", rejection.message);
        }
    }
}
