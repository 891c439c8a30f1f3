//! Warnings about surprising effects of adding or removing an ACL.

use crate::acl::verdict::{EVERYBODY, settings};
use crate::acl::words::{names, option_of, quoted, thing, user};
use std::collections::BTreeSet;
use tidelog_client::{Admin, NamePattern, Rule, RuleFilter};

/// Whether the ACL has the prefix `*`, which only matches names that start with a literal asterisk.
/// Kafka accepts such ACLs, but their authors meant all names.
pub fn is_for_nothing(rule: &Rule) -> bool {
    matches!(&rule.names, NamePattern::Prefixed(name) if name == "*")
}

/// Warnings for ACLs that are about to be added. A client that cannot describe ACLs or settings
/// gets fewer warnings.
pub async fn of(admin: &Admin, rules: &[Rule]) -> Vec<String> {
    let known = admin.describe_rules(&RuleFilter::default()).await;
    let known = known.unwrap_or_default();
    let mut warnings = other_orders(rules, &known);
    let first = first_rules(rules, &known);
    if !first.is_empty() {
        match settings(admin, [EVERYBODY]).await {
            Ok([Some(value)]) if value == "true" => warnings.extend(first),
            // Apache Kafka does not report the setting. Warn only about wildcard ACLs, which do the
            // most harm.
            Ok([None]) => {
                let for_all = rules.iter().filter(|rule| rule.names.name() == "*");
                let for_all = for_all.cloned().collect::<Vec<_>>();
                let first = first_rules(&for_all, &known).into_iter();
                warnings.extend(first.map(|told| {
                    format!("if the brokers allow access when no ACL matches: {told}")
                }));
            }
            _ => {}
        }
    }
    warnings
}

/// Warns if the ACL to be removed is the last for its resource, which would open that resource to
/// everyone.
pub async fn of_removal(admin: &Admin, rule: &Rule) -> Option<String> {
    let mut others = admin.describe_rules(&RuleFilter::default()).await.ok()?;
    others.retain(|other| other != rule);
    if first_rules(std::slice::from_ref(rule), &others).is_empty() {
        return None;
    }
    let [everybody] = settings(admin, [EVERYBODY]).await.ok()?;
    (everybody.as_deref() == Some("true")).then(|| {
        format!(
            "no other ACL matches {}, so everyone will be allowed every operation on it \
             ({EVERYBODY}=true)",
            thing(rule.kind, &rule.names)
        )
    })
}

/// Warnings for each ACL that is the first for its resource and so locks out all other principals.
fn first_rules(rules: &[Rule], known: &[Rule]) -> BTreeSet<String> {
    let is_first = |rule: &&Rule| {
        let covers = |other: &Rule| match &rule.names {
            NamePattern::Literal(name) if name != "*" => other.names.covers(name),
            NamePattern::Prefixed(beginning) => match &other.names {
                NamePattern::Literal(name) => name == "*",
                _ => other.names.covers(beginning),
            },
            _ => other.names.name() == "*",
        };
        !known
            .iter()
            .any(|other| other.kind == rule.kind && covers(other))
    };
    let shut = rules.iter().filter(is_first).map(|rule| {
        let option = option_of(rule.kind);
        let named = match option {
            "cluster" => "--cluster".to_owned(),
            _ => format!("--{option} {}", quoted(&names(&rule.names))),
        };
        format!(
            "until now no ACL matched {}, so everyone was allowed every operation on it \
             ({EVERYBODY}=true); access now requires an allow ACL. `tidelog acl add --user '*' \
             {named} --all` restores access for everyone",
            thing(rule.kind, &rule.names)
        )
    });
    shut.collect()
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
fn other_orders(rules: &[Rule], known: &[Rule]) -> Vec<String> {
    let new: BTreeSet<&str> = rules.iter().map(|rule| user(&rule.principal)).collect();
    let known: BTreeSet<&str> = known.iter().map(|rule| user(&rule.principal)).collect();
    let new = new.into_iter().filter(|name| !known.contains(name));
    let other = new.filter_map(|name| {
        let own = parts(name)?;
        let is_same = |known: &&&str| {
            let parts = parts(known);
            parts.is_some_and(|parts| own.is_subset(&parts) || parts.is_subset(&own))
        };
        let other = known.iter().find(is_same)?;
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

    fn rule(user: &str, pattern: &str) -> Rule {
        let pattern = match pattern.strip_suffix("..") {
            Some(beginning) => NamePattern::Prefixed(beginning.to_owned()),
            None => NamePattern::Literal(pattern.to_owned()),
        };
        Rule::allow(user, Operation::Read, ResourceType::Topic, pattern)
    }

    #[test]
    fn a_certificates_name_in_another_order_is_noticed() {
        let known = [rule("CN=ann,O=Shop\\, Inc,C=DE", "t"), rule("bob", "t")];
        let warned = |name| !other_orders(&[rule(name, "t")], &known).is_empty();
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
    fn the_first_rule_about_a_name_is_noticed() {
        let first = |new: &str, known: &[&str]| {
            let known: Vec<_> = known.iter().map(|name| rule("x", name)).collect();
            !first_rules(&[rule("ann", new)], &known).is_empty()
        };
        assert!(first("*", &[]) && first("*", &["orders"]));
        assert!(first("orders", &["other", "order-.."]));
        assert!(!first("orders", &["ord.."]) && !first("orders", &["*"]));
        assert!(first("ord..", &["orders"]) && !first("ord..", &["o.."]));
        assert!(is_for_nothing(&rule("ann", "*..")) && !is_for_nothing(&rule("ann", "*")));
    }
}
