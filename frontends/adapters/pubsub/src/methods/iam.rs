//! The methods of IAM. Only ACLs grant access, so a policy is stored without effect. That is safe
//! because a policy can only allow: no principal gets more access than the policy's author has
//! intended.

use super::topics::{self, Found};
use crate::call::Call;
use crate::entries::{self, UPDATE_ATTEMPTS_MAX, resource};
use crate::name::{Collection, Name};
use crate::status::{Code, Result, invalid, refuse, require};
use crate::wire::{
    NameRequest, PermissionsRequest, PermissionsResponse, Policy, RoleBinding, SetPolicyRequest,
};
use prost::Message as _;
use std::sync::Arc;
use tidelog_messaging::catalog::Queue;
use tidelog_messaging::{Permission, TopicAccess, Value};

const POLICY_ATTRIBUTE: &str = "pubsub.iam-policy";

fn parse(text: &str) -> Result<Name<'_>> {
    let name = Collection::ALL
        .iter()
        .find_map(|collection| collection.parse(text).ok());
    name.ok_or_else(|| {
        invalid(format!(
            "{text:?} names no topic, subscription, snapshot or schema"
        ))
    })
}

/// Returns the name that ACLs apply to. Fails unless the caller may describe the resource.
async fn describe(call: &Call, name: Name<'_>) -> Result<String> {
    Ok(match name.collection {
        Collection::Topics => topics::find(call, name).await?.resource().to_owned(),
        _ => call.entry(name).await?.resource.clone(),
    })
}

fn if_allowed<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(status) if status.code == Code::PermissionDenied => Ok(None),
        result => result.map(Some),
    }
}

/// Returns the resource's entry, or `None` if it is a topic of another protocol.
async fn own_entry(call: &Call, name: Name<'_>) -> Result<Option<Arc<Queue>>> {
    if name.collection == Collection::Topics {
        let found = topics::find(call, name).await?;
        return Ok(match (found.stored(), found) {
            (Some(_), Found::Entry(entry)) => Some(entry),
            _ => None,
        });
    }
    let entry = call.entry(name).await?;
    resource::<NameRequest>(&entry, name).map(|_| Some(entry))
}

/// Builds a policy whose etag is the number of its changes.
fn policy_with(bindings: Vec<RoleBinding>, changes: u64) -> Policy {
    let has_conditions = bindings.iter().any(|binding| binding.condition.is_some());
    Policy {
        version: if has_conditions { 3 } else { 1 },
        etag: changes.to_be_bytes().to_vec().into(),
        bindings,
        audit_configs: Vec::new(),
    }
}

fn policy_of(entry: Option<&Queue>) -> Policy {
    let stored = match entry.and_then(|entry| entry.definition.attribute(POLICY_ATTRIBUTE)) {
        Some(Value::Binary(encoded)) => Policy::decode(encoded.clone()).ok(),
        _ => None,
    };
    stored.unwrap_or_else(|| policy_with(Vec::new(), 0))
}

pub async fn get_policy(call: &Call, request: NameRequest) -> Result<Policy> {
    Ok(policy_of(
        own_entry(call, parse(&request.name)?).await?.as_deref(),
    ))
}

pub async fn set_policy(call: &Call, request: SetPolicyRequest) -> Result<Policy> {
    let name = parse(&request.resource)?;
    let mut new = request
        .policy
        .ok_or_else(|| invalid("the request needs a policy"))?;
    refuse(&[(
        !new.audit_configs.is_empty(),
        "audit configurations in IAM policies",
    )])?;
    new.bindings.retain(|binding| !binding.members.is_empty());
    require(
        new.bindings
            .iter()
            .all(|binding| binding.role.contains("roles/")),
        "each binding needs a role, such as roles/pubsub.publisher",
    )?;
    let paths = request.update_mask.unwrap_or_default().paths;
    let sets_bindings = paths.is_empty() || paths.iter().any(|path| path == "bindings");
    for _ in 0..UPDATE_ATTEMPTS_MAX {
        let entry = own_entry(call, name)
            .await?
            .ok_or_else(|| topics::foreign(name))?;
        let current = policy_of(Some(&entry));
        if !new.etag.is_empty() && new.etag != current.etag {
            return Err(
                Code::Aborted.because("the policy has been changed concurrently; read it again")
            );
        }
        let changes = current.etag[..].try_into().map_or(0, u64::from_be_bytes);
        let bindings = if sets_bindings {
            new.bindings.clone()
        } else {
            current.bindings
        };
        let policy = policy_with(bindings, changes + 1);
        let (settings, mut attributes) = (
            entry.definition.settings.clone(),
            entry.definition.attributes.clone(),
        );
        attributes.retain(|(key, _)| key != POLICY_ATTRIBUTE);
        attributes.push((
            POLICY_ATTRIBUTE.to_owned(),
            Value::Binary(policy.encode_to_vec().into()),
        ));
        let client = call.client(name.project);
        let updated = call
            .core()
            .update_queue(&client, &entry, settings, attributes)
            .await;
        if updated.map_err(|error| name.failure(error))? {
            return Ok(policy);
        }
    }
    Err(entries::contended())
}

pub async fn test_permissions(
    call: &Call,
    request: PermissionsRequest,
) -> Result<PermissionsResponse> {
    let (name, core) = (parse(&request.resource)?, call.core());
    let (resource, client) = (
        if_allowed(describe(call, name).await)?,
        call.client(name.project),
    );
    let resource = resource.as_deref();
    let has = |permission| {
        resource.is_some_and(|resource| core.has_permission(&call.user, permission, resource))
    };
    let may_read = match name.collection {
        Collection::Topics => resource.is_some_and(|topic| {
            core.authorize_topic(&client, topic, TopicAccess::Read)
                .is_ok()
        }),
        _ => if_allowed(call.consumed_entry(name).await)?.is_some(),
    };
    let (prefix, mut permissions) = (
        format!("pubsub.{}.", name.collection.as_str()),
        request.permissions,
    );
    permissions.retain(|permission| match permission.strip_prefix(&prefix) {
        Some("get" | "getIamPolicy" | "attach" | "listRevisions" | "validate") => {
            resource.is_some()
        }
        Some("publish") => has(Permission::Write),
        Some("attachSubscription" | "consume" | "seek") => may_read,
        Some("update" | "setIamPolicy" | "commit" | "rollback") => {
            resource.is_some_and(|resource| core.may_alter(&call.user, resource))
        }
        Some("create" | "delete") => has(Permission::Configure),
        _ => false,
    });
    Ok(PermissionsResponse { permissions })
}
