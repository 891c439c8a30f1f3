//! Keeps an import from giving a user more access than the file does.

use super::report::Report;
use crate::management::request::Call;
use crate::management::response::ApiError;
use serde_json::Value;
use std::collections::{HashMap, HashSet};

pub const TOPIC_PERMISSIONS: &str = "topic_permissions";
const PERMISSIONS: &str = "permissions";
/// The expressions that match every routing key.
const UNRESTRICTED: [&str; 4] = [".*", "^.*", ".*$", "^.*$"];

fn holder(entry: &Value) -> [Option<&str>; 2] {
    ["user", "vhost"].map(|field| entry[field].as_str())
}

/// Removes the permissions that must not be imported from the file's sections.
///
/// # Errors
/// Fails if the import would create users whose permissions the cluster does not enforce.
pub fn select(
    call: &Call,
    file: &mut HashMap<String, Vec<Value>>,
    report: &mut Report,
) -> Result<(), ApiError> {
    let of_topics = file.remove(TOPIC_PERMISSIONS).unwrap_or_default();
    if call.flag("skip_acls")? {
        file.remove(PERMISSIONS);
        return Ok(());
    }
    let permissions = file.entry(PERMISSIONS.to_owned()).or_default();
    if !permissions.is_empty() && call.flag("with_access")? {
        // A valid permission is rejected only by a cluster that would not enforce it.
        let sample = call.core().check_user("user", &[], &["^$".to_owned()]);
        sample.map_err(|error| {
            ApiError::invalid(format!(
                "nothing was imported: {error}; --skip-acls (over HTTP, ?skip_acls=true) imports the users without their permissions"
            ))
        })?;
    }
    let restricts = |entry: &&Value| {
        let is_unrestricted = |field: &str| UNRESTRICTED.iter().any(|all| entry[field] == *all);
        !(is_unrestricted("write") && is_unrestricted("read"))
    };
    let restricted: HashSet<_> = of_topics.iter().filter(restricts).map(holder).collect();
    for entry in permissions.extract_if(.., |entry| restricted.contains(&holder(entry))) {
        let reason =
            "a topic permission restricts it to some routing keys, which Tidelog cannot enforce";
        report.skip(PERMISSIONS, &entry, reason);
    }
    for entry in of_topics.iter().filter(restricts) {
        report.skip(TOPIC_PERMISSIONS, entry, "this section is not supported");
    }
    Ok(())
}
