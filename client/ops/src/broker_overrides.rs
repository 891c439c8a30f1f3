//! Finds the brokers whose settings differ from those of the others.

use crate::boxed;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidelog_client::{Admin, ConfigChange, ConfigResource, ConfigSource};
use tokio::time::timeout;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a clause for each broker that overrides a changed setting, or that cannot be asked.
#[boxed]
pub async fn exceptions<'a>(admin: &'a Admin, changes: &'a [ConfigChange]) -> Vec<String> {
    let is_changed = |name: &str| {
        changes.iter().any(|change| match change {
            ConfigChange::Set(changed, _) | ConfigChange::Delete(changed) => changed == name,
        })
    };
    let Ok(Ok((cluster, down))) = timeout(REQUEST_TIMEOUT, admin.describe_brokers()).await else {
        return vec!["it is unknown whether any broker has an override".to_owned()];
    };
    let unknown = |id: i32| format!("it is unknown whether broker {id} has an override");
    let ids = Vec::from_iter(cluster.brokers.iter().map(|broker| broker.id));
    let requests = ids.into_iter().map(|id| async move {
        let resource = ConfigResource::Broker(id);
        let described = timeout(REQUEST_TIMEOUT, admin.describe_configs(&resource)).await;
        let Ok(Ok(mut entries)) = described else {
            return vec![unknown(id)];
        };
        entries.retain(|it| it.source == ConfigSource::DynamicBroker && is_changed(&it.name));
        Vec::from_iter(entries.into_iter().map(|entry| {
            let value = entry.value.map(|value| format!("={value}"));
            let value = value.unwrap_or_default();
            format!("broker {id} keeps its override {}{value}", entry.name)
        }))
    });
    let mut clauses = join_all(requests).await.concat();
    clauses.extend(down.iter().map(|broker| unknown(broker.id)));
    clauses
}

/// Returns the settings whose values differ between the brokers that respond.
#[boxed]
pub(crate) async fn differing(admin: &Admin) -> BTreeSet<String> {
    let Ok(Ok((cluster, _))) = timeout(REQUEST_TIMEOUT, admin.describe_brokers()).await else {
        return BTreeSet::new();
    };
    let ids = Vec::from_iter(cluster.brokers.iter().map(|broker| broker.id));
    let requests = ids.into_iter().map(|id| async move {
        let resource = ConfigResource::Broker(id);
        timeout(REQUEST_TIMEOUT, admin.describe_configs(&resource)).await
    });
    let (mut first, mut differing) = (BTreeMap::new(), BTreeSet::new());
    for entry in join_all(requests)
        .await
        .into_iter()
        .flatten()
        .flatten()
        .flatten()
    {
        if *first
            .entry(entry.name.clone())
            .or_insert(entry.value.clone())
            != entry.value
        {
            differing.insert(entry.name);
        }
    }
    differing
}
