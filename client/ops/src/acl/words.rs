//! Rights in words: as options, and in sentences.

use std::net::IpAddr;
use tidelog_client::{NamePattern, Operation, ResourceType, Rule};
use tidelog_values::hosts;

/// What can be done: the word of the option, and the same in a sentence, with a name behind it.
pub const OPERATIONS: &[(Operation, &str, &str)] = &[
    (Operation::All, "all", "do everything with"),
    (Operation::Read, "read", "read"),
    (Operation::Write, "write", "write to"),
    (Operation::Create, "create", "create"),
    (Operation::Delete, "delete", "delete"),
    (Operation::Alter, "alter", "alter"),
    (Operation::Describe, "describe", "describe"),
    (
        Operation::DescribeConfigs,
        "describe-configs",
        "see the settings of",
    ),
    (
        Operation::AlterConfigs,
        "alter-configs",
        "change the settings of",
    ),
    (
        Operation::ClusterAction,
        "cluster-action",
        "act as a broker of",
    ),
    (
        Operation::IdempotentWrite,
        "idempotent-write",
        "be an idempotent producer of",
    ),
    (Operation::CreateTokens, "create-tokens", "make tokens for"),
    (
        Operation::DescribeTokens,
        "describe-tokens",
        "see the tokens of",
    ),
    (
        Operation::TwoPhaseCommit,
        "two-phase-commit",
        "prepare transactions of",
    ),
];

/// Things that rights are about: the word of the option, the same in a sentence, and what can be
/// done to them beside [`Operation::All`].
pub const KINDS: &[(ResourceType, &str, &str, &[Operation])] = &[
    (
        ResourceType::Topic,
        "topic",
        "topic",
        &[
            Operation::Read,
            Operation::Write,
            Operation::Create,
            Operation::Delete,
            Operation::Alter,
            Operation::Describe,
            Operation::DescribeConfigs,
            Operation::AlterConfigs,
        ],
    ),
    (
        ResourceType::Group,
        "group",
        "group",
        &[
            Operation::Read,
            Operation::Delete,
            Operation::Describe,
            Operation::DescribeConfigs,
            Operation::AlterConfigs,
        ],
    ),
    (
        ResourceType::Cluster,
        "cluster",
        "the cluster",
        &[
            Operation::Create,
            Operation::Alter,
            Operation::Describe,
            Operation::ClusterAction,
            Operation::DescribeConfigs,
            Operation::AlterConfigs,
            Operation::IdempotentWrite,
        ],
    ),
    (
        ResourceType::TransactionalId,
        "transactional-id",
        "transactional id",
        &[
            Operation::Describe,
            Operation::Write,
            Operation::TwoPhaseCommit,
        ],
    ),
    (
        ResourceType::DelegationToken,
        "token",
        "token",
        &[Operation::Describe],
    ),
    (
        ResourceType::User,
        "of-user",
        "user",
        &[Operation::CreateTokens, Operation::DescribeTokens],
    ),
];

/// The word of an operation's option.
pub fn option(operation: Operation) -> &'static str {
    let mut all = OPERATIONS.iter();
    let found = all.find(|(known, ..)| *known == operation);
    found.map_or("unknown", |(_, option, _)| option)
}

/// The word of a thing's option.
pub fn option_of(kind: ResourceType) -> &'static str {
    let found = KINDS.iter().find(|(known, ..)| *known == kind);
    found.map_or("unknown", |(_, option, ..)| option)
}

pub fn word(kind: ResourceType) -> &'static str {
    let found = KINDS.iter().find(|(known, ..)| *known == kind);
    found.map_or("unknown", |(_, _, word, _)| word)
}

/// What can be done to such a thing.
pub fn operations(kind: ResourceType) -> &'static [Operation] {
    let found = KINDS.iter().find(|(known, ..)| *known == kind);
    found.map_or(&[], |(.., operations)| operations)
}

/// The operation that Kafka calls so.
pub fn operation_called(name: &str) -> Option<Operation> {
    let mut all = OPERATIONS.iter().map(|(operation, ..)| *operation);
    all.find(|operation| format!("{operation:?}") == name)
}

/// The kind of thing that Kafka calls so.
pub fn kind_called(name: &str) -> Option<ResourceType> {
    let mut all = KINDS.iter().map(|(kind, ..)| *kind);
    all.find(|kind| format!("{kind:?}") == name)
}

/// Names as options take them: a star at the end stands for the rest.
pub fn names(pattern: &NamePattern) -> String {
    match pattern {
        NamePattern::Prefixed(beginning) => format!("{beginning}*"),
        other => other.name().to_owned(),
    }
}

/// Names as [`names`] writes them.
pub fn pattern(names: &str) -> NamePattern {
    match names.strip_suffix('*') {
        None | Some("") => NamePattern::Literal(names.to_owned()),
        Some(beginning) => NamePattern::Prefixed(beginning.to_owned()),
    }
}

/// Where a rule counts, as brokers have it.
///
/// # Errors
/// What to write instead.
pub fn host(text: &str) -> Result<String, String> {
    match text.parse::<IpAddr>() {
        // That is how they see a client of IPv4.
        Ok(address) => Ok(address.to_canonical().to_string()),
        Err(_) if text == "*" || (text.contains('/') && hosts::is_sayable(text)) => {
            Ok(text.to_owned())
        }
        Err(_) => Err("write an IP address, or a network such as 10.0.0.0/8".to_owned()),
    }
}

/// A thing with its name: `topic orders-*`.
pub fn thing(kind: ResourceType, pattern: &NamePattern) -> String {
    let word = word(kind);
    match pattern {
        _ if kind == ResourceType::Cluster => word.to_owned(),
        NamePattern::Literal(name) if name == "*" => format!("every {word}"),
        _ => format!("{word} {}", names(pattern)),
    }
}

/// A principal as `--user` takes it.
pub fn user(principal: &str) -> &str {
    principal.strip_prefix("User:").unwrap_or(principal)
}

/// The same without signs: `topics that begin with orders-`.
pub fn things(kind: ResourceType, pattern: &NamePattern) -> String {
    match pattern {
        NamePattern::Prefixed(beginning) if kind != ResourceType::Cluster => {
            format!("{}s that begin with {beginning}", word(kind))
        }
        _ => thing(kind, pattern),
    }
}

/// As people say it: `ann may write to topic orders-*`.
pub fn sentence(rule: &Rule) -> String {
    let thing = thing(rule.kind, &rule.names);
    format!("{} {}", who(rule), deed(rule, &thing))
}

/// The same without signs: `ann may write to topics that begin with orders-`.
pub fn plain_sentence(rule: &Rule) -> String {
    format!("{} {}", who(rule), plain_deed(rule))
}

fn who(rule: &Rule) -> &str {
    match user(&rule.principal) {
        "*" => "everybody",
        user => user,
    }
}

/// [`plain_sentence`] without whose rule it is.
pub fn plain_deed(rule: &Rule) -> String {
    let things = things(rule.kind, &rule.names);
    // Who may not do everything may do something.
    match (rule.denies, rule.operation) {
        (true, Operation::All) => format!("may do nothing with {things}{}", from(rule)),
        _ => deed(rule, &things),
    }
}

fn from(rule: &Rule) -> String {
    match &*rule.host {
        "*" => String::new(),
        host => format!(" from {host}"),
    }
}

fn deed(rule: &Rule, to: &str) -> String {
    let may = if rule.denies { "may not" } else { "may" };
    format!("{may} {} {to}{}", verb(rule.operation), from(rule))
}

/// What is done, with the thing behind it.
pub fn verb(operation: Operation) -> &'static str {
    let found = OPERATIONS.iter().find(|(known, ..)| *known == operation);
    found.map_or("do something unknown with", |(_, _, verb)| verb)
}

/// A word as a shell takes it.
pub fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:@%+".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', "'\\''"))
    }
}

/// The command that gives a right.
pub fn command(user: &str, operation: Operation, kind: ResourceType, name: &str) -> String {
    let thing = match kind {
        ResourceType::Cluster => "--cluster".to_owned(),
        _ => format!("--{} {}", option_of(kind), quoted(name)),
    };
    let (user, operation) = (quoted(user), option(operation));
    format!("tidelog acl add --user {user} {thing} --{operation}")
}

/// The command that takes a rule away.
pub fn removal(rule: &Rule) -> String {
    let who = quoted(user(&rule.principal));
    let thing = match rule.kind {
        ResourceType::Cluster => "--cluster".to_owned(),
        kind => format!("--{} {}", option_of(kind), quoted(&names(&rule.names))),
    };
    let deny = if rule.denies { " --deny" } else { "" };
    let host = match &*rule.host {
        "*" => String::new(),
        host => format!(" --host {}", quoted(host)),
    };
    let operation = option(rule.operation);
    format!("tidelog acl remove --user {who} {thing} --{operation}{deny}{host}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_read_as_people_say_them() {
        let orders = NamePattern::Prefixed("orders-".to_owned());
        let rule = Rule::allow("ann", Operation::Write, ResourceType::Topic, orders);
        assert_eq!(sentence(&rule), "ann may write to topic orders-*");
        let plain = "ann may write to topics that begin with orders-";
        assert_eq!(plain_sentence(&rule), plain);
        let nothing = Rule::allow_to_cluster("ann", Operation::All).denied();
        assert_eq!(
            plain_sentence(&nothing),
            "ann may do nothing with the cluster"
        );
        let denied = Rule::allow_to_cluster("*", Operation::Alter).denied();
        let denied = denied.from_host("10.0.0.1");
        assert_eq!(
            sentence(&denied),
            "everybody may not alter the cluster from 10.0.0.1"
        );
    }

    #[test]
    fn names_are_read_as_they_are_written() {
        for typed in ["orders", "orders-*", "*", ""] {
            assert_eq!(names(&pattern(typed)), typed);
        }
        let all = NamePattern::Literal("*".to_owned());
        assert_eq!(pattern("*"), all);
    }

    #[test]
    fn a_host_is_an_address_or_a_network() {
        assert_eq!(host("::ffff:10.0.0.7").as_deref(), Ok("10.0.0.7"));
        for known in ["10.0.0.7", "10.0.0.0/8", "fd00::/8", "*"] {
            assert_eq!(host(known).as_deref(), Ok(known));
        }
        for wrong in ["", "kafka-1", "10.0.0.0/33", "10.0.0", "/8"] {
            host(wrong).expect_err(wrong);
        }
    }

    #[test]
    fn a_command_can_be_pasted() {
        let told = command(
            "CN=ann,O=It's",
            Operation::Read,
            ResourceType::Group,
            "shop",
        );
        let expected = r"tidelog acl add --user 'CN=ann,O=It'\''s' --group shop --read";
        assert_eq!(told, expected);
        let pattern = NamePattern::Prefixed("a".to_owned());
        let rule = Rule::allow("*", Operation::Read, ResourceType::Topic, pattern).denied();
        let expected = "tidelog acl remove --user '*' --topic 'a*' --read --deny";
        assert_eq!(removal(&rule), expected);
        let from_one = removal(&rule.from_host("10.0.0.1"));
        assert_eq!(from_one, format!("{expected} --host 10.0.0.1"));
        for (operation, ..) in OPERATIONS {
            let called = format!("{operation:?}");
            assert_eq!(operation_called(&called), Some(*operation));
        }
    }
}
