//! Exports users and their permissions. If a user has no stored permission, its ACLs are exported
//! as a permission that never allows more than they do.

use crate::management::permissions::describe;
use crate::management::request::Call;
use crate::management::users::Directory;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use tidelog_messaging::catalog::{DEFAULT_NAMESPACE, namespace_prefix, resource_name};
use tidelog_messaging::{Expressions, Grant, Names};

const ANYTHING: &str = ".*";

/// The expressions of permissions, by user and virtual host.
type Permissions = BTreeMap<(String, String), Expressions>;

/// Describes the users. Their password hashes are empty, because the brokers do not store
/// RabbitMQ's hashes.
pub fn users(call: &Call, directory: &Directory) -> Vec<Value> {
    let names = directory
        .names()
        .into_iter()
        .filter(|name| name != "ANONYMOUS");
    let describe = |name: String| {
        let tags = directory.granted_tags(call, &name);
        json!({"name": name, "password_hash": "", "tags": tags})
    };
    names.map(describe).collect()
}

pub fn permissions(call: &Call, directory: &Directory) -> Vec<Value> {
    let mut all = permissions_of_acls(call);
    for (user, record) in &directory.records {
        for (vhost, expressions) in &record.permissions {
            all.insert((user.clone(), vhost.clone()), expressions.clone());
        }
    }
    all.iter()
        .map(|((user, vhost), it)| describe(user, vhost, it))
        .collect()
}

/// Derives permissions from the ordinary ACLs that the caller may see.
pub fn permissions_of_acls(call: &Call) -> Permissions {
    let (core, mut scope) = (call.core(), Scope::default());
    let names = core.namespaces(&call.user);
    let clients = &Vec::from_iter(names.iter().map(|name| call.client(name)));
    for client in clients {
        let vhost = &client.namespace;
        scope.vhosts.insert(namespace_prefix(vhost), vhost.clone());
        for exchange in core.exchanges(client) {
            let resource = resource_name(vhost, &exchange.name);
            scope.declared.insert(resource, exchange.name.clone());
        }
        for queue in core.queues(client) {
            let name = queue.definition.name.clone();
            scope.declared.insert(queue.resource.clone(), name);
        }
    }
    scope.permissions(&core.grants(&call.user))
}

#[derive(Default)]
struct Scope {
    /// The names of the virtual hosts, by their prefixes.
    vhosts: BTreeMap<String, String>,
    /// The names of queues and exchanges, by their derived names.
    declared: HashMap<String, String>,
}

impl Scope {
    fn permissions(&self, grants: &[Grant]) -> Permissions {
        let mut all = BTreeMap::<(&str, &str), [BTreeSet<String>; 3]>::new();
        for grant in grants {
            for (vhost, alternative) in self.alternatives(&grant.resources) {
                let permissions = all.entry((&grant.user, vhost)).or_default();
                permissions[grant.permission as usize].insert(alternative);
            }
        }
        let each = all.into_iter();
        each.map(|((user, vhost), permissions)| {
            (
                (user.to_owned(), vhost.to_owned()),
                permissions.map(expression),
            )
        })
        .collect()
    }

    /// Returns the virtual hosts that the derived names lie in, each with a regular expression that
    /// matches those names.
    fn alternatives(&self, names: &Names) -> Vec<(&str, String)> {
        let (Names::Literal(text) | Names::Prefixed(text)) = names;
        let prefix = text.find('.').map_or("", |at| &text[..=at]);
        let (vhost, rest) = match self.vhosts.get(prefix) {
            Some(vhost) => (vhost.as_str(), &text[prefix.len()..]),
            None => (DEFAULT_NAMESPACE, text.as_str()),
        };
        match names {
            Names::Literal(name) if name == "*" => {
                let vhosts = self.vhosts.values();
                vhosts
                    .map(|vhost| (&**vhost, ANYTHING.to_owned()))
                    .collect()
            }
            Names::Literal(name) => {
                let declared = self.declared.get(name).map_or(rest, String::as_str);
                vec![(vhost, regex::escape(declared))]
            }
            Names::Prefixed(_) => vec![(vhost, regex::escape(rest) + ANYTHING)],
        }
    }
}

fn expression(alternatives: BTreeSet<String>) -> String {
    if alternatives.contains(ANYTHING) {
        ANYTHING.to_owned()
    } else if alternatives.is_empty() {
        String::new()
    } else {
        format!("^({})$", Vec::from_iter(alternatives).join("|"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::expression::read;
    use super::*;
    use tidelog_messaging::Permission;

    #[test]
    fn grants_become_expressions_that_an_import_reads() {
        let mut scope = Scope::default();
        for vhost in ["/", "shop"] {
            scope
                .vhosts
                .insert(namespace_prefix(vhost), vhost.to_owned());
        }
        let derived = resource_name("shop", "a@b");
        scope.declared.insert(derived.clone(), "a@b".to_owned());
        let literal = |name: &str| Names::Literal(name.to_owned());
        let prefixed = |name: &str| Names::Prefixed(name.to_owned());
        let grants = [
            (Permission::Configure, prefixed("shop.")),
            (Permission::Write, literal("*")),
            (Permission::Read, literal(&derived)),
            (Permission::Read, prefixed("shop.mail.")),
            (Permission::Read, literal("bank.loans")),
        ];
        let grants = grants.map(|(permission, resources)| Grant {
            user: "ann".to_owned(),
            permission,
            resources,
        });
        let of_shop = r"^(a@b|mail\..*)$";
        let expected = [("/", "", r"^(bank\.loans)$"), ("shop", ".*", of_shop)];
        let expected = expected.map(|(vhost, configure, read)| {
            (
                ("ann".to_owned(), vhost.to_owned()),
                [configure, ".*", read].map(str::to_owned),
            )
        });
        assert_eq!(scope.permissions(&grants), expected.into());
        let names = read(of_shop).expect("alternatives").names;
        assert_eq!(names, [literal("a@b"), prefixed("mail.")]);
    }
}
