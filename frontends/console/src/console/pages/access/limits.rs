//! A user's quotas.

use crate::CLUSTER;
use crate::console::{Console, Result, Visit, encoded};
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::post;
use std::collections::HashMap;
use std::sync::Arc;
use tidelog_client::{Admin, Operation, Quota, QuotaEntity, QuotaName, ResourceType};
use tidelog_values::quota::{percentage, positive, rate, size};

/// One of a user's limits, as shown in the form.
pub struct Limit {
    /// Kafka's quota key.
    pub key: &'static str,
    pub label: &'static str,
    /// The user's own value in input format; empty if unset.
    pub own: String,
    /// The value that applies if the user has none.
    pub usual: String,
}

type Read = fn(&str) -> Result<f64, String>;

const LIMITS: [(&str, &str, Read); 4] = [
    ("producer_byte_rate", "Bytes produced per second", rate),
    ("consumer_byte_rate", "Bytes consumed per second", rate),
    (
        "request_percentage",
        "Request time (percent of one thread)",
        percentage,
    ),
    (
        "controller_mutation_rate",
        "Partitions created or deleted per second",
        positive,
    ),
];

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/access/users/{name}/limits", post(set))
}

fn of(name: QuotaName) -> QuotaEntity {
    QuotaEntity::default().with_user(name)
}

/// The user's quota and the default user quota. Empty if the current user may not describe quotas.
pub async fn find_quotas(visit: &Visit, admin: &Admin, name: &str) -> Result<Vec<Quota>> {
    if !visit.may(Operation::DescribeConfigs, (ResourceType::Cluster, CLUSTER)) {
        return Ok(Vec::new());
    }
    let (own, each) = (of(QuotaName::Of(name.to_owned())), of(QuotaName::Default));
    let found = tokio::try_join!(admin.describe_quotas(&own), admin.describe_quotas(&each));
    let (mut found, usual) = found?;
    found.extend(usual);
    // The results also include quotas for this user combined with a client id.
    found.retain(|quota| quota.entity == own || quota.entity == each);
    Ok(found)
}

pub fn limits(quotas: &[Quota], name: &str) -> Vec<Limit> {
    let whose = |entity| {
        let mut quotas = quotas.iter();
        quotas.find(|quota| quota.entity == entity)
    };
    let own = whose(of(QuotaName::Of(name.to_owned())));
    let usual = whose(of(QuotaName::Default));
    let limits = LIMITS.iter().map(|(key, label, _)| {
        let shown = |quota: Option<&Quota>| {
            let value = quota.and_then(|quota| quota.limits.get(*key));
            value.map_or_else(String::new, |value| shown(key, *value))
        };
        Limit {
            key,
            label,
            own: shown(own),
            usual: match (own, shown(usual)) {
                // A user with any limit of their own inherits none of the defaults.
                (None, usual) if !usual.is_empty() => usual,
                _ => "no limit".to_owned(),
            },
        }
    });
    limits.collect()
}

fn shown(key: &str, value: f64) -> String {
    match key {
        "producer_byte_rate" | "consumer_byte_rate" => size(value),
        _ => value.to_string(),
    }
}

/// The quota keys to change with their new values; `None` removes an existing limit.
fn changes(
    given: &HashMap<String, String>,
    before: &[Quota],
) -> Result<Vec<(String, Option<f64>)>, String> {
    let has = |key: &str| before.iter().any(|quota| quota.limits.contains_key(key));
    let mut changes = Vec::new();
    for (key, label, read) in &LIMITS {
        match given.get(*key).map(|value| value.trim()) {
            None => {}
            Some("") if has(key) => changes.push(((*key).to_owned(), None)),
            Some("") => {}
            Some(value) => {
                let value = read(value).map_err(|reason| format!("{label}: {reason}."))?;
                changes.push(((*key).to_owned(), Some(value)));
            }
        }
    }
    Ok(changes)
}

async fn set(
    visit: Visit,
    Path(name): Path<String>,
    Form(given): Form<HashMap<String, String>>,
) -> Result<Response> {
    let place = format!("/ui/access/users/{}", encoded(&name));
    let admin = visit.admin().await?;
    let entity = of(QuotaName::Of(name.clone()));
    let mut before = admin.describe_quotas(&entity).await?;
    before.retain(|quota| quota.entity == entity);
    let changes = match changes(&given, &before) {
        Ok(changes) => changes,
        Err(reason) => return Ok(visit.not_done(&place, reason)),
    };
    if !changes.is_empty() {
        admin.alter_quotas(&entity, &changes, false).await?;
    }
    let text = format!("The quotas of {name} apply from the next request.");
    Ok(visit.done(&place, text))
}
