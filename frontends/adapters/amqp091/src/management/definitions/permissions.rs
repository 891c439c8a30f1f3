//! Turns permissions into ordinary ACLs, without widening them, for an import without
//! `with_access`.
//!
//! ACLs apply to derived names, and the default virtual host shares its names with Kafka's topics
//! and with the prefixes of the other virtual hosts. A prefix that would cover more than the
//! permission does is therefore replaced by the names of the queues and exchanges that it matches.

use super::expression;
use super::import::text;
use super::report::Report;
use crate::management::request::{Call, checked};
use crate::management::response::ApiError;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tidelog_messaging::catalog::{DEFAULT_NAMESPACE, namespace_prefix, resource_name};
use tidelog_messaging::{AclScope, Grant, Names, Permission};

const SECTION: &str = "permissions";
const PERMISSIONS: [(&str, Permission); 3] = [
    ("configure", Permission::Configure),
    ("write", Permission::Write),
    ("read", Permission::Read),
];
/// The prefix of the queue names that the broker generates.
const GENERATED: &str = "amq.gen-";
const DEFAULT_EXCHANGE: &str = "amq.default";
const GRANTS_MAX: usize = 100_000;

/// A namespace and a name.
type Key = (String, String);

/// The derived names of the cluster, as they are after the import.
#[derive(Default)]
struct Scope {
    /// The namespaces by their prefixes, without the default namespace.
    namespaces: BTreeMap<String, String>,
    resources: BTreeMap<Key, BTreeSet<String>>,
    /// The entries that have each derived name. `None` stands for a plain topic.
    entries: BTreeMap<String, Vec<Option<Key>>>,
}

/// Grants the ACLs that the permissions stand for. `catalog` has the virtual hosts, queues and
/// exchanges, including those that a dry run has only planned.
pub async fn import(
    call: &Call,
    permissions: &[Value],
    catalog: (BTreeSet<String>, Vec<Key>),
    is_dry_run: bool,
    report: &mut Report,
) -> Result<(), ApiError> {
    if permissions.is_empty() {
        return Ok(());
    }
    let client = call.client(DEFAULT_NAMESPACE);
    let scope = checked(&client, call.core().acl_scope(&client));
    let scope = scope.map(|existing| Scope::new(existing, &catalog.0, catalog.1));
    let mut grants = BTreeSet::new();
    for entry in permissions {
        let scope = scope.as_ref().map_err(ApiError::clone);
        if let Err(error) = scope.and_then(|scope| scope.add(entry, &mut grants, report)) {
            report.record(SECTION, entry, Err(error))?;
        }
        tokio::task::yield_now().await;
    }
    let grants: Vec<Grant> = grants.into_iter().collect();
    if !grants.is_empty() {
        let new = checked(
            &client,
            call.core().grant(&client, &grants, is_dry_run).await,
        )?;
        report.count("grants", new, grants.len().saturating_sub(new));
        report.grants = grants.iter().map(describe).collect();
    }
    Ok(())
}

fn describe(grant: &Grant) -> Value {
    let (name, is_prefix) = match &grant.resources {
        Names::Literal(name) => (name, false),
        Names::Prefixed(prefix) => (prefix, true),
    };
    let permission = PERMISSIONS
        .iter()
        .find(|(_, permission)| *permission == grant.permission);
    let permission = permission.map(|(name, _)| name);
    json!({"user": grant.user, "right": permission, "name": name, "prefix": is_prefix})
}

impl Scope {
    fn new(existing: AclScope, vhosts: &BTreeSet<String>, planned: Vec<Key>) -> Scope {
        let mut scope = Scope::default();
        for name in existing.namespaces.iter().chain(vhosts) {
            if name != DEFAULT_NAMESPACE {
                scope
                    .namespaces
                    .insert(namespace_prefix(name), name.clone());
            }
        }
        for resource in existing.resources {
            scope.insert(resource.name, resource.entry);
        }
        for key in planned {
            if !key.1.is_empty() && !scope.resources.contains_key(&key) {
                scope.insert(resource_name(&key.0, &key.1), Some(key));
            }
        }
        scope
    }

    fn insert(&mut self, resource: String, entry: Option<Key>) {
        if let Some(key) = entry.clone() {
            let resources = self.resources.entry(key).or_default();
            resources.insert(resource.clone());
        }
        self.entries.entry(resource).or_default().push(entry);
    }

    /// Adds the grants of one permission, and reports what they leave out.
    fn add(
        &self,
        entry: &Value,
        grants: &mut BTreeSet<Grant>,
        report: &mut Report,
    ) -> Result<(), ApiError> {
        let (user, vhost) = (text(entry, "user")?, text(entry, "vhost")?);
        if matches!(user, "" | "*" | "ANONYMOUS") || user.len() > 255 {
            return Err(ApiError::invalid("an ACL cannot name only this user"));
        }
        let prefix = namespace_prefix(vhost);
        if !prefix.is_empty() && !self.namespaces.contains_key(&prefix) {
            return Err(ApiError::not_found(format!("no vhost '{vhost}'")));
        }
        for (field, permission) in PERMISSIONS {
            let expression = entry[field].as_str().unwrap_or_default();
            let mut skip = |reason: &str| {
                report.skip(SECTION, entry, format!("{field} '{expression}': {reason}"));
            };
            let Some(reading) = expression::read(expression) else {
                skip("only literal names, prefixes and their alternatives become ACLs");
                continue;
            };
            if reading.is_narrowed {
                skip("granted only for the names that begin with the text");
            }
            for names in reading.names {
                let (granted, shortfall) = self.translate(vhost, &names, permission);
                if grants.len() + granted.len() > GRANTS_MAX {
                    skip(&format!("an import makes at most {GRANTS_MAX} grants"));
                    break;
                }
                if let Some(shortfall) = shortfall {
                    skip(shortfall);
                }
                grants.extend(granted.into_iter().map(|resources| Grant {
                    user: user.to_owned(),
                    permission,
                    resources,
                }));
            }
        }
        Ok(())
    }

    /// Returns the derived names for `names`. If they cover less than `names` does, it also returns
    /// the reason.
    fn translate(
        &self,
        vhost: &str,
        names: &Names,
        permission: Permission,
    ) -> (Vec<Names>, Option<&'static str>) {
        match names {
            Names::Literal(name) if name == DEFAULT_EXCHANGE => {
                let reason = "publishing to the default exchange needs write on the queue";
                (
                    Vec::new(),
                    (permission == Permission::Write).then_some(reason),
                )
            }
            Names::Literal(name) => {
                let granted = self.literals(vhost, name);
                let reason = "the name belongs to a Kafka topic or another entry";
                let shortfall = granted.is_empty().then_some(reason);
                (granted, shortfall)
            }
            Names::Prefixed(start) => {
                if let Some(prefix) = self.prefix(vhost, start) {
                    return (vec![prefix], None);
                }
                let later = self.resources.range((vhost.to_owned(), start.clone())..);
                let keys = later.map(|(key, _)| key);
                let keys = keys.take_while(|key| key.0 == vhost && key.1.starts_with(start));
                let keys = keys.filter(|key| !key.1.starts_with(GENERATED));
                let mut granted: Vec<Names> =
                    keys.flat_map(|key| self.literals(vhost, &key.1)).collect();
                if GENERATED.starts_with(start) {
                    granted.extend(self.prefix(vhost, GENERATED));
                }
                let reason = "granted only for the present queues and exchanges, because a \
                              prefix would cover other topics or vhosts; --with-access grants it all";
                (granted, Some(reason))
            }
        }
    }

    /// Returns whether the derived name lies in a virtual host other than `vhost`.
    fn is_foreign(&self, vhost: &str, resource: &str) -> bool {
        let prefix = resource.find('.').map(|at| &resource[..=at]);
        let owner = prefix.and_then(|prefix| self.namespaces.get(prefix));
        owner.is_some_and(|owner| owner != vhost)
    }

    fn literals(&self, vhost: &str, name: &str) -> Vec<Names> {
        let key = (vhost.to_owned(), name.to_owned());
        let known = self.resources.get(&key).cloned();
        let resources = known.unwrap_or_else(|| [resource_name(vhost, name)].into());
        let is_own = |resource: &String| {
            let mut entries = self.entries.get(resource).into_iter().flatten();
            !self.is_foreign(vhost, resource) && entries.all(|e| e.as_ref() == Some(&key))
        };
        let own = resources.into_iter().filter(is_own);
        own.map(Names::Literal).collect()
    }

    /// Returns the derived prefix for the names that begin with `start`, or `None` if that prefix
    /// would cover any other name.
    fn prefix(&self, vhost: &str, start: &str) -> Option<Names> {
        let prefix = namespace_prefix(vhost) + start;
        if start.is_empty() {
            return (!prefix.is_empty()).then_some(Names::Prefixed(prefix));
        }
        let is_covered = |name: &String| name.starts_with(&prefix);
        let next_namespace = self.namespaces.range(prefix.clone()..).next();
        let entries = self.entries.range(prefix.clone()..);
        let entries = entries.take_while(|(resource, _)| is_covered(resource));
        let mut entries = entries.flat_map(|(_, entries)| entries);
        let is_own = |key: &Key| key.0 == vhost && key.1.starts_with(start);
        // Internal topics begin with an underscore, and may be created later.
        let may_be_internal = vhost == DEFAULT_NAMESPACE && start.starts_with('_');
        let is_exact = !may_be_internal
            && resource_name(vhost, &format!("{start}x")) == format!("{prefix}x")
            && !self.is_foreign(vhost, &prefix)
            && next_namespace.is_none_or(|(other, _)| !is_covered(other))
            && entries.all(|entry| entry.as_ref().is_some_and(is_own));
        is_exact.then(|| Names::Prefixed(prefix.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_messaging::Resource;

    /// Returns the names that a permission to read is granted on, and whether anything is reported.
    fn granted(user: &str, vhost: &str, expression: &str) -> (String, bool) {
        let topic = Resource {
            name: "payments".to_owned(),
            entry: None,
        };
        let existing = AclScope {
            namespaces: vec!["shop".to_owned()],
            resources: vec![topic],
        };
        let planned = [("/", "pay"), ("/", "jobs"), ("/", "shelf"), ("shop", "a@b")];
        let planned = planned.map(|(vhost, name)| (vhost.to_owned(), name.to_owned()));
        let scope = Scope::new(existing, &BTreeSet::new(), planned.into());
        let (mut grants, mut report) = (BTreeSet::new(), Report::default());
        let entry = json!({"user": user, "vhost": vhost, "read": expression});
        let is_refused = scope.add(&entry, &mut grants, &mut report).is_err();
        let names = grants.into_iter().map(|grant| match grant.resources {
            Names::Literal(name) => name,
            Names::Prefixed(prefix) => prefix + "*",
        });
        let is_reported = is_refused || report.describe(true)["skipped"] != json!([]);
        (names.collect::<Vec<_>>().join(" "), is_reported)
    }

    #[test]
    fn a_permission_is_never_widened() {
        for (vhost, expression, names, is_reported) in [
            ("shop", ".*", "shop.*", false),
            ("shop", "^(a|b)$|^c", "shop.a shop.b shop.c*", false),
            ("/", "^jo", "jo*", false),
            ("/", ".*", "jobs pay shelf amq.gen-*", true),
            ("/", "^pay", "pay", true),
            ("/", "^payments$", "", true),
            ("/", "^sh", "shelf", true),
            ("/", r"^shop\.a", "", true),
            ("/", r"^shop\.jobs$", "", true),
            ("/", "^_", "", true),
            ("shop", "^a_", "", true),
            ("shop", "^[a-c]", "", true),
            ("missing", ".*", "", true),
        ] {
            let expected = (names.to_owned(), is_reported);
            assert_eq!(granted("ann", vhost, expression), expected, "{expression}");
        }
        assert_eq!(
            granted("ann", "shop", "^a@").0,
            resource_name("shop", "a@b")
        );
        assert_eq!(granted("*", "shop", ".*"), (String::new(), true));
    }
}
