//! Read-only requests, whose responses must still contain those of the release.

use anyhow::{Result, ensure};
use serde_json::Value;
use tidelog_tests::{Cluster, wait};

use super::text;
use crate::RECOVERY_TIMEOUT;
use crate::released::commands::contains_documented;
use crate::rest::client::Rest;

/// The management API needs Basic credentials. These are `guest:guest`.
const GUEST: &str = "Basic Z3Vlc3Q6Z3Vlc3Q=";

/// Fields of `queue describe` that the data of versions 9 and 10 has beside their replacements.
const REMOVED_FIELDS: [&str; 2] = ["given_back", "tried_in_vain"];

/// The response that the release gave, without the removed fields.
fn recorded_response(description: &Value) -> Value {
    let mut response = description["response"].clone();
    let objects = response.as_array_mut().into_iter().flatten();
    for object in objects.filter_map(Value::as_object_mut) {
        object.retain(|name, _| !REMOVED_FIELDS.contains(&name.as_str()));
    }
    response
}

async fn response(cluster: &Cluster, description: &Value) -> Result<Value> {
    if let Some(command) = description["command"].as_str() {
        let printed = cluster.command(&Vec::from_iter(command.split(' ').chain(["--json"])))?;
        let objects = printed.lines().map(serde_json::from_str::<Value>);
        return Ok(objects.collect::<Result<_, _>>()?);
    }
    let listener = text(&description["listener"])?;
    let address = match &*listener {
        "http.listener" => cluster.broker(1).http,
        setting => cluster.broker(1).listener(setting)?,
    };
    let mut client = Rest::at(address).with("accept", "application/json");
    if listener == "amqp.management.listeners" {
        client = client.with("authorization", GUEST);
    }
    client.get(&text(&description["path"])?).await
}

pub(super) async fn check(cluster: &Cluster, descriptions: &[Value]) -> Result<()> {
    for description in descriptions {
        // Counts and offsets are missing until their partitions have leaders.
        wait::until(&description.to_string(), RECOVERY_TIMEOUT, async || {
            let found = response(cluster, description).await?;
            let is_same = contains_documented(&found, &recorded_response(description));
            ensure!(is_same, "found {found}");
            Ok(Some(()))
        })
        .await?;
    }
    Ok(())
}
