//! Finds ACLs that probably do not mean what their authors meant.

use crate::acl::format::user;
use std::collections::BTreeSet;
use tidelog_client::{AclBinding, NamePattern};

/// Whether the ACL has the prefix `*`, which only matches names that start with a literal asterisk.
/// Kafka accepts such ACLs, but their authors meant all names.
pub fn has_star_prefix(acl: &AclBinding) -> bool {
    matches!(&acl.names, NamePattern::Prefixed(name) if name == "*")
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
pub(crate) fn reordered_name_warnings(acls: &[AclBinding], existing: &[AclBinding]) -> Vec<String> {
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
    fn an_asterisk_as_a_prefix_is_no_wildcard() {
        assert!(has_star_prefix(&acl("ann", "*..")) && !has_star_prefix(&acl("ann", "*")));
    }
}
