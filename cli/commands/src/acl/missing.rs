//! What to do about a right that is missing.

use std::sync::OnceLock;
use tidelog_client::{Error, ErrorCode, Operation, ResourceType};
use tidelog_ops::acl::words::{command, kind_called, operation_called, operations, user};

/// As whom this process logs in, where it knows that.
static SELF: OnceLock<String> = OnceLock::new();

/// What this process does with topics.
static PURPOSE: OnceLock<Operation> = OnceLock::new();

/// Notes what this process does with topics: who may do it may look them up as well, so that one
/// right is enough.
pub fn note_purpose(operation: Operation) {
    let _ = PURPOSE.set(operation);
}

/// Notes as whom this process logs in.
pub fn note_user(name: &str) {
    // All connections of a command log in as the same user.
    let _ = SELF.set(name.to_owned());
}

/// What is refused, by how the client's errors begin. Where a broker says nothing more than its
/// code, that is all there is to tell by.
const ASKED: &[(&str, Operation)] = &[
    ("produce", Operation::Write),
    ("add a partition to the transaction", Operation::Write),
    ("InitProducerId", Operation::IdempotentWrite),
    ("create topic", Operation::Create),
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

fn kind_of(code: ErrorCode) -> Option<ResourceType> {
    Some(match code {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => ResourceType::Topic,
        ErrorCode::GROUP_AUTHORIZATION_FAILED => ResourceType::Group,
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => ResourceType::Cluster,
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => ResourceType::TransactionalId,
        ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED => ResourceType::DelegationToken,
        _ => return None,
    })
}

/// What a broker of Tidelog says: `User:ann may not Write Topic orders.`
fn told(message: &str) -> Option<(&str, Operation, ResourceType, &str)> {
    let (principal, right) = message.rsplit_once(" may not ")?;
    let mut words = right.splitn(3, ' ');
    let (operation, kind) = (words.next()?, words.next()?);
    let name = words.next()?;
    let name = name.strip_suffix('.').unwrap_or(name);
    Some((
        user(principal),
        operation_called(operation)?,
        kind_called(kind)?,
        name,
    ))
}

/// The name that an error is about: in quotes, or as a partition.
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

/// How somebody who may do so gives the right that was missing, if that is what the error says.
pub fn remedy(error: &Error) -> Option<String> {
    let Error::Broker {
        what,
        code,
        message,
    } = error
    else {
        return None;
    };
    let kind = kind_of(*code)?;
    let purpose = PURPOSE.get().copied();
    let with_purpose = |operation, kind| match purpose {
        Some(purpose) if (operation, kind) == (Operation::Describe, ResourceType::Topic) => purpose,
        _ => operation,
    };
    let given = match message.as_deref().and_then(told) {
        Some((user, operation, kind, name)) => {
            command(user, with_purpose(operation, kind), kind, name)
        }
        None => {
            let me = SELF.get().map_or("NAME", |name| name);
            let name = match kind {
                ResourceType::Topic => "TOPIC",
                ResourceType::Group => "GROUP",
                _ => "ID",
            };
            let asked = ASKED
                .iter()
                .find(|(beginning, _)| what.starts_with(beginning));
            let usual = match kind {
                ResourceType::Cluster => Operation::Alter,
                ResourceType::TransactionalId => Operation::Write,
                ResourceType::DelegationToken => Operation::Describe,
                _ => Operation::Read,
            };
            let asked = asked.map(|(_, operation)| *operation);
            let asked = asked.filter(|operation| operations(kind).contains(operation));
            match asked.unwrap_or(usual) {
                // Who may write to any topic may be such a producer.
                Operation::IdempotentWrite => {
                    command(me, Operation::Write, ResourceType::Topic, "TOPIC")
                }
                operation => {
                    let operation = with_purpose(operation, kind);
                    command(me, operation, kind, name_in(what).unwrap_or(name))
                }
            }
        }
    };
    Some(format!(
        "who administers the cluster gives that right by `{given}`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(what: &str, code: ErrorCode, message: Option<&str>) -> String {
        let error = Error::Broker {
            what: what.to_owned(),
            code,
            message: message.map(str::to_owned),
        };
        remedy(&error).unwrap_or_default()
    }

    #[test]
    fn the_right_is_named_with_the_command_that_gives_it() {
        let topic = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        let said = "User:CN=ann,O=Shop may not Write Topic orders.";
        let told = refused("produce", topic, Some(said));
        let expected = "`tidelog acl add --user 'CN=ann,O=Shop' --topic orders --write`";
        assert!(told.ends_with(expected), "{told}");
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
            let told = refused(what, code, None);
            assert!(told.contains(expected), "{told}");
        }
        assert_eq!(refused("x", ErrorCode::INVALID_CONFIG, None), "");
    }
}
