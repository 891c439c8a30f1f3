//! The endpoints for permissions. If no permission is stored for a user and a virtual host, the
//! user's ACLs are shown as one.

use super::definitions::permissions_of_acls;
use super::request::{Call, checked};
use super::response::{ApiError, Reply, declared, no_content, ok};
use super::users::{Directory, administrator, at_caller};
use crate::arguments::generated_name;
use serde::Deserialize;
use serde_json::{Value, json};
use std::cell::LazyCell;
use tidelog_messaging::catalog::namespace_prefix;
use tidelog_messaging::{Expressions, OtherAcls, Permission};

#[derive(Deserialize)]
pub struct PermissionBody {
    configure: String,
    write: String,
    read: String,
}

impl PermissionBody {
    pub fn expressions(self) -> Expressions {
        [self.configure, self.write, self.read]
    }
}

pub async fn route(call: &Call, method: &str, path: &[&str]) -> Reply {
    match (method, path) {
        ("GET", []) => {
            let (directory, vhosts) = (Directory::load(call), call.core().namespaces(&call.user));
            ok(listed(call, &directory, &directory.holders(), &vhosts))
        }
        ("GET", [vhost, user]) => ok(find(call, vhost, user)?),
        ("PUT", [vhost, user]) => {
            administrator(call).await?;
            let expressions = call.json::<PermissionBody>().await?.expressions();
            let (client, directory) = (&call.client(vhost), Directory::load(call));
            let has_vhost = checked(client, call.core().has_namespace(vhost).await)?;
            if !has_vhost || !(directory.exists(user) || directory.records.contains_key(*user)) {
                return Err(ApiError::invalid("vhost_or_user_not_found"));
            }
            let record = directory.records.get(*user);
            let is_new = record.is_none_or(|record| !record.permissions.contains_key(*vhost));
            let set =
                call.core()
                    .set_permission(client, user, Some(&expressions), OtherAcls::Remove);
            checked(client, set.await)?;
            declared(is_new)
        }
        ("DELETE", [vhost, user]) => {
            administrator(call).await?;
            find(call, vhost, user)?;
            let client = &call.client(vhost);
            let removed = call
                .core()
                .set_permission(client, user, None, OtherAcls::Remove);
            checked(client, removed.await)?;
            no_content()
        }
        _ => Err(ApiError::unsupported(method)),
    }
}

fn find(call: &Call, vhost: &str, user: &str) -> Result<Value, ApiError> {
    let directory = Directory::load(call);
    let (mut users, mut vhosts) = (directory.holders(), call.core().namespaces(&call.user));
    users.retain(|name| name == user);
    vhosts.retain(|name| name == vhost);
    let missing = || {
        ApiError::not_found(format!(
            "user '{user}' has no permission in vhost '{vhost}'"
        ))
    };
    listed(call, &directory, &users, &vhosts)
        .pop()
        .ok_or_else(missing)
}

pub fn describe(user: &str, vhost: &str, [configure, write, read]: &Expressions) -> Value {
    json!({"user": user, "vhost": vhost, "configure": configure, "write": write, "read": read})
}

/// Describes the permissions of these users in these virtual hosts.
///
/// For a user that this API manages, the result has only what is stored, so that a provisioning
/// tool sees no drift while authorization is disabled. For any other user, it has the permissions
/// that are in effect.
pub fn listed(
    call: &Call,
    directory: &Directory,
    users: &[String],
    vhosts: &[String],
) -> Vec<Value> {
    let of_acls = LazyCell::new(|| permissions_of_acls(call));
    let mut found = Vec::new();
    for vhost in vhosts {
        let any_name = generated_name(&namespace_prefix(vhost));
        for user in users {
            let record = directory.records.get(user);
            let expressions =
                match record.filter(|it| it.tags.is_some() || !it.permissions.is_empty()) {
                    Some(record) => {
                        let derived = || of_acls.get(&(user.clone(), vhost.clone()));
                        record.permissions.get(vhost).or_else(derived).cloned()
                    }
                    None => permissions_on(call, user, &any_name),
                };
            found.extend(expressions.map(|expressions| describe(user, vhost, &expressions)));
        }
    }
    found
}

/// Returns the expression `.*` for each permission that the user has on `any_name`, which stands
/// for a whole virtual host.
fn permissions_on(call: &Call, user: &str, any_name: &str) -> Option<Expressions> {
    let user = at_caller(call, user);
    let permissions = [Permission::Configure, Permission::Write, Permission::Read];
    let permissions =
        permissions.map(|permission| call.core().has_permission(&user, permission, any_name));
    let expressions = permissions.map(|has| if has { ".*" } else { "" }.to_owned());
    permissions.contains(&true).then_some(expressions)
}
