//! A user's quotas.

use crate::CLUSTER;
use crate::console::{Console, PageRequest, Result, encoded};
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
    pub fallback: String,
}

type Parser = fn(&str) -> Result<f64, String>;

const LIMITS: [(&str, &str, Parser); 4] = [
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

fn user_entity(name: QuotaName) -> QuotaEntity {
    QuotaEntity::default().with_user(name)
}

/// The user's quota and the default user quota. Empty if the current user may not describe quotas.
pub async fn find_quotas(request: &PageRequest, admin: &Admin, name: &str) -> Result<Vec<Quota>> {
    if !request.may(Operation::DescribeConfigs, (ResourceType::Cluster, CLUSTER)) {
        return Ok(Vec::new());
    }
    let (own, defaults) = (
        user_entity(QuotaName::Of(name.to_owned())),
        user_entity(QuotaName::Default),
    );
    let found = tokio::try_join!(
        admin.describe_quotas(&own),
        admin.describe_quotas(&defaults)
    );
    let (mut found, fallback) = found?;
    found.extend(fallback);
    // The results also include quotas for this user combined with a client id.
    found.retain(|quota| quota.entity == own || quota.entity == defaults);
    Ok(found)
}

pub fn limits(quotas: &[Quota], name: &str) -> Vec<Limit> {
    let quota_of = |entity| {
        let mut quotas = quotas.iter();
        quotas.find(|quota| quota.entity == entity)
    };
    let own = quota_of(user_entity(QuotaName::Of(name.to_owned())));
    let fallback = quota_of(user_entity(QuotaName::Default));
    let limits = LIMITS.iter().map(|(key, label, _)| {
        let shown = |quota: Option<&Quota>| {
            let value = quota.and_then(|quota| quota.limits.get(*key));
            value.map_or_else(String::new, |value| shown(key, *value))
        };
        Limit {
            key,
            label,
            own: shown(own),
            fallback: match (own, shown(fallback)) {
                // A user with any limit of their own inherits none of the defaults.
                (None, fallback) if !fallback.is_empty() => fallback,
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
    form: &HashMap<String, String>,
    before: &[Quota],
) -> Result<Vec<(String, Option<f64>)>, String> {
    let has = |key: &str| before.iter().any(|quota| quota.limits.contains_key(key));
    let mut changes = Vec::new();
    for (key, label, parse) in &LIMITS {
        match form.get(*key).map(|value| value.trim()) {
            None => {}
            Some("") if has(key) => changes.push(((*key).to_owned(), None)),
            Some("") => {}
            Some(value) => {
                let value = parse(value).map_err(|reason| format!("{label}: {reason}."))?;
                changes.push(((*key).to_owned(), Some(value)));
            }
        }
    }
    Ok(changes)
}

async fn set(
    request: PageRequest,
    Path(name): Path<String>,
    Form(form): Form<HashMap<String, String>>,
) -> Result<Response> {
    let url = format!("/ui/access/users/{}", encoded(&name));
    let admin = request.admin().await?;
    let entity = user_entity(QuotaName::Of(name.clone()));
    let mut before = admin.describe_quotas(&entity).await?;
    before.retain(|quota| quota.entity == entity);
    let changes = match changes(&form, &before) {
        Ok(changes) => changes,
        Err(reason) => return Ok(request.redirect_failure(&url, reason)),
    };
    if !changes.is_empty() {
        admin.alter_quotas(&entity, &changes, false).await?;
    }
    let text = format!("The quotas of {name} apply from the next request.");
    Ok(request.redirect_success(&url, text))
}
