//! The representation of an ACL in forms and URLs.

use crate::console::encoded;
use serde::Deserialize;
use tidelog_client::{NamePattern, Operation, ResourceType, Rule};
use tidelog_ops::acl::words::{self, KINDS, host, option, option_of, pattern, plain_deed, verb};

/// The `kind` for names in input syntax, where a trailing `*` marks a prefix.
const TYPED: &str = "";
const PREFIXED: &str = "prefixed";
const LITERAL: &str = "literal";

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Spoken {
    pub user: String,
    /// `not` for a deny ACL, otherwise empty.
    pub may: String,
    /// Resource type and operation, such as `topic.read`.
    pub right: String,
    pub names: String,
    pub kind: String,
    /// Empty for any host.
    pub host: String,
}

/// A selectable permission: its form value and its label.
pub struct Choice {
    pub code: String,
    pub text: String,
}

/// All permissions, grouped by resource type.
pub fn choices() -> Vec<(String, Vec<Choice>)> {
    let kinds = KINDS.iter().map(|(kind, _, word, operations)| {
        let all = operations.iter().chain(&[Operation::All]);
        let choices = all.map(|operation| Choice {
            code: code(*kind, *operation),
            text: format!("{} {word}", verb(*operation)),
        });
        (heading(word), choices.collect())
    });
    kinds.collect()
}

/// Turns `topic` into `Topic` and `the cluster` into `Cluster`.
fn heading(word: &str) -> String {
    let mut letters = word.trim_start_matches("the ").chars();
    let first = letters.next().into_iter().flat_map(char::to_uppercase);
    first.chain(letters).collect()
}

fn code(kind: ResourceType, operation: Operation) -> String {
    format!("{}.{}", option_of(kind), option(operation))
}

/// Parses a permission code into its resource type and operation.
pub fn right(code: &str) -> Option<(ResourceType, Operation)> {
    let all = KINDS.iter().flat_map(|(kind, _, _, operations)| {
        let all = operations.iter().chain(&[Operation::All]);
        all.map(|operation| (*kind, *operation))
    });
    let mut all = all;
    all.find(|(kind, operation)| self::code(*kind, *operation) == code)
}

impl Spoken {
    /// The form that represents exactly this ACL.
    pub fn of(rule: &Rule) -> Spoken {
        let kind = match rule.names {
            NamePattern::Prefixed(_) => PREFIXED,
            _ => LITERAL,
        };
        Spoken {
            user: words::user(&rule.principal).to_owned(),
            may: if rule.denies { "not" } else { "" }.to_owned(),
            right: code(rule.kind, rule.operation),
            names: rule.names.name().to_owned(),
            kind: kind.to_owned(),
            host: rule.host.clone(),
        }
    }

    /// # Errors
    /// Returns a message about a missing or invalid field.
    pub fn rule(&self) -> Result<Rule, String> {
        let user = words::user(self.user.trim());
        if user.is_empty() {
            return Err("Enter a user name, or * for everyone.".to_owned());
        }
        let (kind, operation) = right(&self.right).ok_or("Select an operation.")?;
        let mut rule = if kind == ResourceType::Cluster {
            Rule::allow_to_cluster(user, operation)
        } else {
            let names = match &*self.kind {
                TYPED => pattern(self.names.trim()),
                PREFIXED => NamePattern::Prefixed(self.names.clone()),
                _ => NamePattern::Literal(self.names.clone()),
            };
            if names.name().is_empty() {
                let word = words::word(kind);
                return Err(format!("Enter the {word} name, or * for all."));
            }
            Rule::allow(user, operation, kind, names)
        };
        if !self.host.trim().is_empty() {
            let host = host(self.host.trim());
            rule = rule.from_host(host.map_err(|reason| format!("Host: {reason}."))?);
        }
        Ok(if self.may == "not" {
            rule.denied()
        } else {
            rule
        })
    }

    /// The form as a URL query string.
    pub fn query(&self) -> String {
        let fields = [
            ("user", &self.user),
            ("may", &self.may),
            ("right", &self.right),
            ("names", &self.names),
            ("kind", &self.kind),
            ("host", &self.host),
        ];
        let given = fields.iter().filter(|(_, value)| !value.is_empty());
        let given = given.map(|(name, value)| format!("{name}={}", encoded(value)));
        given.collect::<Vec<_>>().join("&")
    }
}

/// An ACL as a row of a list.
pub struct Line {
    pub user: String,
    /// Such as `may read topic orders`.
    pub deed: String,
    pub denies: bool,
    /// The URL of its delete page; `None` for an ACL that the form cannot represent.
    pub removal: Option<String>,
}

impl Line {
    pub fn of(rule: &Rule) -> Line {
        let spoken = Spoken::of(rule);
        let is_known = spoken.rule().as_ref() == Ok(rule);
        Line {
            user: words::user(&rule.principal).to_owned(),
            deed: plain_deed(rule),
            denies: rule.denies,
            removal: is_known.then(|| format!("/ui/access/rules/remove?{}", spoken.query())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_ops::acl::words::plain_sentence;

    #[test]
    fn every_right_can_be_chosen_and_is_itself_again() {
        for (_, choices) in choices() {
            for choice in choices {
                let (kind, operation) = right(&choice.code).expect(&choice.code);
                for names in ["a*", "*", "a"] {
                    let literal = NamePattern::Literal(names.to_owned());
                    let prefixed = NamePattern::Prefixed(names.to_owned());
                    for names in [literal, prefixed] {
                        let mut rule = Rule::allow("CN=a,O=b/c&d", operation, kind, names);
                        if kind == ResourceType::Cluster {
                            rule = Rule::allow_to_cluster("ann", operation);
                        }
                        let rule = rule.from_host("10.0.0.0/8").denied();
                        assert_eq!(Spoken::of(&rule).rule(), Ok(rule.clone()));
                        assert!(Line::of(&rule).removal.is_some());
                    }
                }
            }
        }
    }

    #[test]
    fn what_is_typed_becomes_a_rule() {
        let typed = |user: &str, right: &str, names: &str, host: &str| Spoken {
            user: user.to_owned(),
            right: right.to_owned(),
            names: names.to_owned(),
            host: host.to_owned(),
            ..Spoken::default()
        };
        let told = |typed: Spoken| typed.rule().map(|rule| plain_sentence(&rule));
        for (typed, expected) in [
            (
                typed(" ann ", "topic.read", "orders-*", ""),
                "ann may read topics that begin with orders-",
            ),
            (
                typed("*", "group.delete", "*", "10.0.0.1"),
                "everyone may delete every group from 10.0.0.1",
            ),
            (
                typed("ann", "cluster.alter", "", ""),
                "ann may alter the cluster",
            ),
        ] {
            assert_eq!(told(typed).as_deref(), Ok(expected));
        }
        for (typed, missing) in [
            (typed("", "topic.read", "a", ""), "Enter a user name"),
            (typed("ann", "", "a", ""), "Select an operation"),
            (typed("ann", "group.write", "a", ""), "Select an operation"),
            (typed("ann", "topic.read", " ", ""), "Enter the topic name"),
            (typed("ann", "topic.read", "a", "here"), "an IP address"),
        ] {
            let refused = told(typed).expect_err(missing);
            assert!(refused.contains(missing), "{refused}");
        }
    }
}
