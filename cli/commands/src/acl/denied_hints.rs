//! Hints that show how to grant a missing permission.

use std::sync::OnceLock;
use tidelog_client::{Error, ErrorCode, Operation, ResourceType};
use tidelog_ops::acl::format::{
    grant_command, operations, parse_operation, parse_resource_type, user,
};

/// The user that this process authenticates as, if known.
static CURRENT_USER: OnceLock<String> = OnceLock::new();

/// The operation that this process performs on topics.
static TOPIC_OPERATION: OnceLock<Operation> = OnceLock::new();

/// Records the operation that this process performs on topics. That operation implies Describe, so
/// a hint needs to grant only one permission.
pub fn set_topic_operation(operation: Operation) {
    let _ = TOPIC_OPERATION.set(operation);
}

/// Records the user that this process authenticates as.
pub fn set_user(name: &str) {
    // All connections of a command authenticate as the same user.
    let _ = CURRENT_USER.set(name.to_owned());
}

/// The principal that this process authenticates as, if it is known.
pub fn current_principal() -> Option<String> {
    CURRENT_USER.get().map(|name| format!("User:{name}"))
}

/// Maps prefixes of the client's error messages to the denied operation. They are the only clue
/// when a broker returns just an error code.
const OPERATION_BY_PREFIX: &[(&str, Operation)] = &[
    ("produce", Operation::Write),
    ("add a partition to the transaction", Operation::Write),
    ("InitProducerId", Operation::IdempotentWrite),
    ("create topic", Operation::Create),
    ("create queue", Operation::Create),
    ("create subscription", Operation::Create),
    ("create exchange", Operation::Create),
    ("create webhook", Operation::Create),
    ("alter queue", Operation::AlterConfigs),
    ("alter subscription", Operation::AlterConfigs),
    ("alter webhook", Operation::AlterConfigs),
    ("delete queue", Operation::Delete),
    ("delete subscription", Operation::Delete),
    ("delete exchange", Operation::Delete),
    ("delete webhook", Operation::Delete),
    ("delete topic", Operation::Delete),
    ("delete records", Operation::Delete),
    ("delete group", Operation::Delete),
    ("delete offsets of", Operation::Delete),
    ("add partitions", Operation::Alter),
    ("settings of", Operation::DescribeConfigs),
    ("alter the settings", Operation::AlterConfigs),
    ("list the quotas", Operation::DescribeConfigs),
    ("alter the quota", Operation::AlterConfigs),
    ("list", Operation::Describe),
    ("look up", Operation::Describe),
    ("describe", Operation::Describe),
    ("topic", Operation::Describe),
    ("offsets of", Operation::Describe),
    ("find offsets", Operation::Describe),
    ("fetch", Operation::Read),
];

fn resource_type_of(code: ErrorCode) -> Option<ResourceType> {
    Some(match code {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => ResourceType::Topic,
        ErrorCode::GROUP_AUTHORIZATION_FAILED => ResourceType::Group,
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => ResourceType::Cluster,
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => ResourceType::TransactionalId,
        ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED => ResourceType::DelegationToken,
        _ => return None,
    })
}

/// Parses the error message of a Tidelog broker: `User:ann may not Write Topic orders.`
fn parse_denial(message: &str) -> Option<(&str, Operation, ResourceType, &str)> {
    let (principal, permission) = message.rsplit_once(" may not ")?;
    let mut words = permission.splitn(3, ' ');
    let (operation, kind) = (words.next()?, words.next()?);
    let name = words.next()?;
    let name = name.strip_suffix('.').unwrap_or(name);
    Some((
        user(principal),
        parse_operation(operation)?,
        parse_resource_type(kind)?,
        name,
    ))
}

/// Parses the refusal of a queue or an exchange: `write access to queue 'failed' is refused`.
fn parse_refusal(message: &str) -> Option<(&str, &str)> {
    let (access, entry) = message.split_once(" access to ")?;
    let (_, name) = entry.strip_suffix("' is refused")?.split_once(" '")?;
    Some((access, name))
}

/// Extracts the resource name from an error: a quoted name or the topic of a partition.
fn name_in(what: &str) -> Option<&str> {
    if let Some((_, rest)) = what.split_once('"') {
        return rest.split_once('"').map(|(name, _)| name);
    }
    let partition = what.split(' ').find_map(|word| {
        let (topic, partition) = word.trim_end_matches(':').rsplit_once('-')?;
        partition.parse::<u32>().is_ok().then_some(topic)
    });
    partition.filter(|topic| !topic.is_empty())
}

/// For an authorization error, the command with which an administrator grants the missing
/// permission.
pub fn remedy(error: &Error) -> Option<String> {
    let Error::Broker {
        what,
        code,
        message,
    } = error
    else {
        return None;
    };
    let kind = resource_type_of(*code)?;
    let purpose = TOPIC_OPERATION.get().copied();
    let with_purpose = |operation, kind| match purpose {
        Some(purpose) if (operation, kind) == (Operation::Describe, ResourceType::Topic) => purpose,
        _ => operation,
    };
    let grant = match message.as_deref().and_then(parse_denial) {
        Some((user, operation, kind, name)) => {
            grant_command(user, with_purpose(operation, kind), kind, name)
        }
        None => {
            let me = CURRENT_USER.get().map_or("NAME", |name| name);
            let name = match kind {
                ResourceType::Topic => "TOPIC",
                ResourceType::Group => "GROUP",
                _ => "ID",
            };
            let attempted = OPERATION_BY_PREFIX
                .iter()
                .find(|(prefix, _)| what.starts_with(prefix));
            let fallback = match kind {
                ResourceType::Cluster => Operation::Alter,
                ResourceType::TransactionalId => Operation::Write,
                ResourceType::DelegationToken => Operation::Describe,
                _ => Operation::Read,
            };
            let attempted = attempted.map(|(_, operation)| *operation);
            let attempted = attempted.filter(|operation| operations(kind).contains(operation));
            let own_name = name_in(what).unwrap_or(name);
            let refusal = message.as_deref().and_then(parse_refusal);
            // The refusal may concern another entry, such as a dead-letter target. It omits the prefix of
            // a virtual host.
            let name = match refusal {
                Some((_, refused)) if !own_name.ends_with(&format!(".{refused}")) => refused,
                _ => own_name,
            };
            let operation = match refusal {
                Some(("write", _)) => Operation::Write,
                Some(("read", _))
                    if what.contains("subscription \"") || what.contains("webhook \"") =>
                {
                    let topic = grant_command(me, Operation::Read, kind, "TOPIC");
                    let group = grant_command(me, Operation::Read, ResourceType::Group, name);
                    return Some(format!(
                        "a cluster administrator can grant these permissions with `{topic}` and `{group}`"
                    ));
                }
                Some(("read", _)) => Operation::Read,
                _ => attempted.unwrap_or(fallback),
            };
            match operation {
                // Write permission on any topic implies IdempotentWrite.
                Operation::IdempotentWrite => {
                    grant_command(me, Operation::Write, ResourceType::Topic, "TOPIC")
                }
                operation => {
                    let operation = with_purpose(operation, kind);
                    grant_command(me, operation, kind, name)
                }
            }
        }
    };
    Some(format!(
        "a cluster administrator can grant this permission with `{grant}`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hint_for(what: &str, code: ErrorCode, message: Option<&str>) -> String {
        let error = Error::Broker {
            what: what.to_owned(),
            code,
            message: message.map(str::to_owned),
        };
        remedy(&error).unwrap_or_default()
    }

    #[test]
    fn a_refused_queue_names_the_permission_that_is_missing() {
        for (what, access, name, expected) in [
            (
                "create queue \"v.q\"",
                "configure",
                "q",
                "--topic v.q --create",
            ),
            (
                "create queue \"q\"",
                "write",
                "dead",
                "--topic dead --write",
            ),
            ("create subscription \"q\"", "read", "q", "--group q --read"),
            (
                "alter queue \"q\"",
                "configure",
                "q",
                "--topic q --alter-configs",
            ),
            ("delete queue \"q\"", "configure", "q", "--topic q --delete"),
        ] {
            let message = format!("{access} access to queue '{name}' is refused");
            let hint = hint_for(what, ErrorCode::TOPIC_AUTHORIZATION_FAILED, Some(&message));
            assert!(hint.contains(expected), "{hint}");
        }
    }

    #[test]
    fn the_hint_shows_the_command_that_grants_the_permission() {
        let topic = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        let message = "User:CN=ann,O=Shop may not Write Topic orders.";
        let hint = hint_for("produce", topic, Some(message));
        let expected = "`tidelog acl add --user 'CN=ann,O=Shop' --topic orders --write`";
        assert!(hint.ends_with(expected), "{hint}");
        for (what, code, expected) in [
            ("produce to a-b-0", topic, "--topic a-b --write"),
            (
                "settings of topic \"t\"",
                topic,
                "--topic t --describe-configs",
            ),
            ("delete topic \"t\"", topic, "--topic t --delete"),
            (
                "join group \"g\"",
                ErrorCode::GROUP_AUTHORIZATION_FAILED,
                "--group g --read",
            ),
            (
                "InitProducerId",
                ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
                "--topic TOPIC --write",
            ),
            (
                "InitProducerId",
                ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
                "--transactional-id ID --write",
            ),
            (
                "list the users",
                ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
                "--cluster --describe",
            ),
        ] {
            let hint = hint_for(what, code, None);
            assert!(hint.contains(expected), "{hint}");
        }
        assert_eq!(hint_for("x", ErrorCode::INVALID_CONFIG, None), "");
    }
}
