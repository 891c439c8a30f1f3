//! Warnings about surprising effects of adding or removing an ACL.

use crate::acl::evaluate::{ALLOW_EVERYONE, settings};
use crate::acl::format::{names, quoted, resource_option, resource_text, user};
use crate::boxed;
use std::collections::BTreeSet;
use tidelog_client::{AclBinding, AclBindingFilter, Admin, NamePattern};

/// Whether the ACL has the prefix `*`, which only matches names that start with a literal asterisk.
/// Kafka accepts such ACLs, but their authors meant all names.
pub fn has_star_prefix(acl: &AclBinding) -> bool {
    matches!(&acl.names, NamePattern::Prefixed(name) if name == "*")
}

/// Warnings for ACLs that are about to be added. A client that cannot describe ACLs or settings
/// gets fewer warnings.
#[boxed]
pub async fn for_addition(admin: &Admin, acls: &[AclBinding]) -> Vec<String> {
    let existing = admin.describe_acls(&AclBindingFilter::default()).await;
    let existing = existing.unwrap_or_default();
    let mut warnings = reordered_name_warnings(acls, &existing);
    let first = first_acl_warnings(acls, &existing);
    if !first.is_empty() {
        match settings(admin, [ALLOW_EVERYONE]).await {
            Ok([Some(value)]) if value == "true" => warnings.extend(first),
            // Apache Kafka does not report the setting. Warn only about wildcard ACLs, which do the
            // most harm.
            Ok([None]) => {
                let wildcards = acls.iter().filter(|acl| acl.names.name() == "*");
                let wildcards = wildcards.cloned().collect::<Vec<_>>();
                let first = first_acl_warnings(&wildcards, &existing).into_iter();
                warnings.extend(first.map(|warning| {
                    format!("if the brokers allow access when no ACL matches: {warning}")
                }));
            }
            _ => {}
        }
    }
    warnings
}

/// Warns if the ACL to be removed is the last for its resource, which would open that resource to
/// everyone.
#[boxed]
pub async fn for_removal(admin: &Admin, acl: &AclBinding) -> Option<String> {
    let mut others = admin
        .describe_acls(&AclBindingFilter::default())
        .await
        .ok()?;
    others.retain(|other| other != acl);
    if first_acl_warnings(std::slice::from_ref(acl), &others).is_empty() {
        return None;
    }
    let [allow_everyone] = settings(admin, [ALLOW_EVERYONE]).await.ok()?;
    (allow_everyone.as_deref() == Some("true")).then(|| {
        format!(
            "no other ACL matches {}, so everyone will be allowed every operation on it \
             ({ALLOW_EVERYONE}=true)",
            resource_text(acl.kind, &acl.names)
        )
    })
}

/// Warnings for each ACL that is the first for its resource and so locks out all other principals.
fn first_acl_warnings(acls: &[AclBinding], existing: &[AclBinding]) -> BTreeSet<String> {
    let is_first = |acl: &&AclBinding| {
        let covers = |other: &AclBinding| match &acl.names {
            NamePattern::Literal(name) if name != "*" => other.names.covers(name),
            NamePattern::Prefixed(prefix) => match &other.names {
                NamePattern::Literal(name) => name == "*",
                _ => other.names.covers(prefix),
            },
            _ => other.names.name() == "*",
        };
        !existing
            .iter()
            .any(|other| other.kind == acl.kind && covers(other))
    };
    let warnings = acls.iter().filter(is_first).map(|acl| {
        let option = resource_option(acl.kind);
        let resource_flag = match option {
            "cluster" => "--cluster".to_owned(),
            _ => format!("--{option} {}", quoted(&names(&acl.names))),
        };
        format!(
            "until now no ACL matched {}, so everyone was allowed every operation on it \
             ({ALLOW_EVERYONE}=true); access now requires an allow ACL. `tidelog acl add --user '*' \
             {resource_flag} --all` restores access for everyone",
            resource_text(acl.kind, &acl.names)
        )
    });
    warnings.collect()
}

/// The attributes of a distinguished name as an unordered set. `None` for other names.
fn parts(name: &str) -> Option<BTreeSet<String>> {
    let mut parts = BTreeSet::new();
    let mut part = String::new();
    let mut characters = name.chars();
    while let Some(character) = characters.next() {
        match character {
            ',' => {
                parts.insert(part.trim().to_lowercase());
                part.clear();
            }
            '\\' => part.extend([Some(character), characters.next()].into_iter().flatten()),
            other => part.push(other),
        }
    }
    parts.insert(part.trim().to_lowercase());
    let is_attribute = |part: &String| part.split_once('=').is_some_and(|(key, _)| !key.is_empty());
    parts.iter().all(is_attribute).then_some(parts)
}

/// Warns about reordered distinguished names: brokers compare principals exactly, but tools print
/// the attributes in different orders.
fn reordered_name_warnings(acls: &[AclBinding], existing: &[AclBinding]) -> Vec<String> {
    let new: BTreeSet<&str> = acls.iter().map(|acl| user(&acl.principal)).collect();
    let existing: BTreeSet<&str> = existing.iter().map(|acl| user(&acl.principal)).collect();
    let new = new.into_iter().filter(|name| !existing.contains(name));
    let other = new.filter_map(|name| {
        let own = parts(name)?;
        let is_same = |existing: &&&str| {
            let parts = parts(existing);
            parts.is_some_and(|parts| own.is_subset(&parts) || parts.is_subset(&own))
        };
        let other = existing.iter().find(is_same)?;
        Some(format!(
            "there are ACLs for {other:?}; if that is the same client as {name:?}, only one of \
             the two is its principal: brokers compare names exactly, and the broker log shows \
             the correct one"
        ))
    });
    other.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_client::{Operation, ResourceType};

    fn acl(user: &str, pattern: &str) -> AclBinding {
        let pattern = match pattern.strip_suffix("..") {
            Some(prefix) => NamePattern::Prefixed(prefix.to_owned()),
            None => NamePattern::Literal(pattern.to_owned()),
        };
        AclBinding::allow(user, Operation::Read, ResourceType::Topic, pattern)
    }

    #[test]
    fn warns_about_a_reordered_distinguished_name() {
        let existing = [acl("CN=ann,O=Shop\\, Inc,C=DE", "t"), acl("bob", "t")];
        let warned = |name| !reordered_name_warnings(&[acl(name, "t")], &existing).is_empty();
        for same in [
            "C=DE, O=Shop\\, Inc, CN=ann",
            "CN=ann",
            "cn=ann,o=Shop\\, Inc,c=DE",
        ] {
            assert!(warned(same), "{same}");
        }
        for other in ["CN=ann,O=Shop\\, Inc,C=DE", "CN=bob,C=DE", "ann", "bob"] {
            assert!(!warned(other), "{other}");
        }
    }

    #[test]
    fn warns_about_the_first_acl_for_a_resource() {
        let first = |new: &str, existing: &[&str]| {
            let existing: Vec<_> = existing.iter().map(|name| acl("x", name)).collect();
            !first_acl_warnings(&[acl("ann", new)], &existing).is_empty()
        };
        assert!(first("*", &[]) && first("*", &["orders"]));
        assert!(first("orders", &["other", "order-.."]));
        assert!(!first("orders", &["ord.."]) && !first("orders", &["*"]));
        assert!(first("ord..", &["orders"]) && !first("ord..", &["o.."]));
        assert!(has_star_prefix(&acl("ann", "*..")) && !has_star_prefix(&acl("ann", "*")));
    }
}
