//! The endpoints for virtual hosts, which are the core's namespaces.

use super::json::{self, of_table};
use super::listing::list;
use super::request::{Call, checked};
use super::response::{ApiError, Reply, declared, no_content, ok};
use super::users::Directory;
use super::{connections, permissions};
use crate::arguments::{DEFAULT_QUEUE_TYPE, QueueType};
use serde::Deserialize;
use serde_json::{Value, json};
use tidelog_messaging::{ADMINISTRATOR_TAG, Client, OtherAcls, Table};

const DESCRIPTION: &str = "description";
const TAGS: &str = "tags";

pub async fn route(call: &Call, method: &str, path: &[&str]) -> Reply {
    let core = call.core();
    match (method, path) {
        ("GET", []) => {
            let clients = call.enter_each(None).await?;
            list(
                call,
                clients,
                |c| &c.namespace,
                |c| describe(call, &c.namespace),
            )
        }
        ("GET", [name]) => ok(describe(call, &call.enter(name).await?.namespace)),
        ("PUT", [name]) => {
            let client = call.client(name);
            let body: VhostBody = call.json().await?;
            // This call waits for current metadata, which the next line reads.
            checked(&client, core.has_namespace(name).await)?;
            let attributes = body.attributes(&core.namespace_attributes(name))?;
            let is_new = checked(&client, core.declare_namespace(&client, attributes).await)?;
            if is_new {
                grant_to_creator(call, &client).await?;
            }
            declared(is_new)
        }
        ("DELETE", [name]) => {
            let client = call.enter(name).await?;
            checked(&client, core.delete_namespace(&client).await)?;
            close_connections(call, name).await;
            no_content()
        }
        ("GET", [name, "permissions"]) => {
            let vhosts = [call.enter(name).await?.namespace];
            let directory = Directory::load(call);
            ok(permissions::listed(
                call,
                &directory,
                &directory.holders(),
                &vhosts,
            ))
        }
        ("GET", [name, kind @ ("connections" | "channels")]) => {
            connections::list_in(call, kind, Some(name)).await
        }
        _ => Err(ApiError::unsupported(method)),
    }
}

/// Gives an administrator all permissions in the virtual host that it has created. RabbitMQ does
/// so, and provisioning tools rely on it.
pub async fn grant_to_creator(call: &Call, client: &Client) -> Result<(), ApiError> {
    let (directory, name) = (Directory::load(call), &call.user.name);
    let has_tags = directory
        .records
        .get(name)
        .is_some_and(|record| record.tags.is_some());
    let everything = [".*"; 3].map(str::to_owned);
    if has_tags
        && call.core().check_user(name, &[], &everything).is_ok()
        && directory
            .granted_tags(call, name)
            .iter()
            .any(|tag| tag == ADMINISTRATOR_TAG)
    {
        let granted = call
            .core()
            .set_permission(client, name, Some(&everything), OtherAcls::Keep);
        checked(client, granted.await)?;
    }
    Ok(())
}

/// Closes the connections of a deleted virtual host. The connections of an unreachable broker stay
/// open, and their methods fail with 404.
async fn close_connections(call: &Call, vhost: &str) {
    let (core, reason) = (call.core(), format!("vhost '{vhost}' was deleted"));
    for connection in core.connections(&call.user).await {
        if connection.info.namespace == vhost {
            let _ = core
                .close_connection(&call.user, connection.id, &reason)
                .await;
        }
    }
}

#[derive(Deserialize)]
pub struct VhostBody {
    description: Option<String>,
    #[serde(default, deserialize_with = "json::tags")]
    tags: Option<Vec<String>>,
    default_queue_type: Option<String>,
    /// The name that RabbitMQ 3.11 used for `default_queue_type`.
    defaultqueuetype: Option<String>,
}

impl VhostBody {
    /// Returns the attributes `current` with the changes that the body asks for. Default values are
    /// left out.
    pub fn attributes(self, current: &Table) -> Result<Table, ApiError> {
        let mut attributes = of_table(current);
        if let Some(description) = self.description {
            attributes[DESCRIPTION] = description.into();
        }
        if let Some(tags) = self.tags {
            attributes[TAGS] = tags.into();
        }
        match self.default_queue_type.or(self.defaultqueuetype).as_deref() {
            None | Some("" | "undefined") => {}
            Some(name) => {
                // Some versions of RabbitMQ export the name of the type's module.
                let short = name
                    .strip_prefix("rabbit_")
                    .and_then(|it| it.strip_suffix("_queue"));
                let reason = format!(
                    "'{DEFAULT_QUEUE_TYPE}' must be classic, quorum or stream, not '{name}'"
                );
                let queue_type = QueueType::named(short.unwrap_or(name));
                attributes[DEFAULT_QUEUE_TYPE] = queue_type
                    .ok_or_else(|| ApiError::invalid(reason))?
                    .name()
                    .into();
            }
        }
        let (mut table, defaults) = (json::to_table(&attributes)?, metadata(&Table::new()));
        table.retain(|(name, _)| attributes[name] != defaults[name]);
        table.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(table)
    }
}

fn metadata(attributes: &Table) -> Value {
    let mut metadata = json!({DESCRIPTION: "", TAGS: [], DEFAULT_QUEUE_TYPE: "classic"});
    json::extend(&mut metadata, of_table(attributes));
    metadata
}

/// Describes a virtual host. The settings appear twice, as in RabbitMQ, whose import reads the
/// default queue type only from `metadata`.
pub fn describe(call: &Call, name: &str) -> Value {
    let attributes = call.core().namespace_attributes(name);
    let mut described = json!({"name": name, "tracing": false});
    json::extend(&mut described, metadata(&attributes));
    if !attributes.is_empty() {
        described["metadata"] = metadata(&attributes);
    }
    described
}
