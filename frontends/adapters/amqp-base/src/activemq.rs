//! Recognizes the destination names that have a special meaning in the default configuration of
//! ActiveMQ Classic.

pub use tidelog_messaging::catalog::virtual_topic;
use tidelog_messaging::{Error, Result};

/// The maximum number of members of a composite destination.
pub const MEMBERS_MAX: usize = 100;

/// One member of a composite destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Member<'a> {
    Queue(&'a str),
    Topic(&'a str),
}

/// Splits a name with commas into its distinct members. `is_topic` says whether the members without
/// a prefix are topics.
pub fn members(name: &str, is_topic: bool) -> Result<Vec<Member<'_>>> {
    let mut all = Vec::new();
    for (index, part) in name
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .enumerate()
    {
        if index == MEMBERS_MAX {
            return Err(Error::Invalid(format!(
                "a composite destination may have at most {MEMBERS_MAX} members"
            )));
        }
        let after = |prefixes: [&str; 2]| {
            prefixes
                .into_iter()
                .find_map(|prefix| part.strip_prefix(prefix))
        };
        let member = match (
            after(["queue://", "/queue/"]),
            after(["topic://", "/topic/"]),
        ) {
            (Some(""), _) | (_, Some("")) => return Err(unnamed()),
            (Some(name), _) => Member::Queue(name),
            (_, Some(name)) => Member::Topic(name),
            _ if index > 0 && (part.starts_with('/') || part.contains("://")) => {
                return Err(Error::Invalid(
                    "the members of a composite destination must be plain queues or topics"
                        .to_owned(),
                ));
            }
            _ if is_topic => Member::Topic(part),
            _ => Member::Queue(part),
        };
        if !all.contains(&member) {
            all.push(member);
        }
    }
    if all.is_empty() {
        Err(unnamed())
    } else {
        Ok(all)
    }
}

fn unnamed() -> Error {
    Error::Invalid("a member of the composite destination has no name".to_owned())
}

/// Returns the error for a consumer whose composite destination has both queues and topics.
pub fn mixed_consumer() -> Error {
    Error::Invalid(
        "the composite destination of a consumer must have only queues, or only topics".to_owned(),
    )
}

/// Returns whether ActiveMQ would treat the name as a pattern of queues.
pub fn is_wildcard_queue(name: &str) -> bool {
    let own_part = name.strip_suffix(virtual_topic(name).unwrap_or_default());
    own_part
        .unwrap_or(name)
        .split('.')
        .any(|word| matches!(word, "*" | ">"))
}

#[cfg(test)]
mod tests {
    use super::Member::{Queue, Topic};
    use super::*;

    #[test]
    fn a_member_has_the_kind_of_its_prefix_or_of_the_destination() {
        let queues = members("a, /queue/b,topic://c,,a", false);
        assert_eq!(queues, Ok(vec![Queue("a"), Queue("b"), Topic("c")]));
        assert_eq!(
            members("a,queue://a", true),
            Ok(vec![Topic("a"), Queue("a")])
        );
        for invalid in [
            ",",
            "a,topic://",
            "a,/temp-queue/b",
            "a,temp-topic://b",
            &"a,".repeat(MEMBERS_MAX + 1),
        ] {
            assert!(members(invalid, false).is_err(), "{invalid}");
        }
    }

    #[test]
    fn only_the_topic_of_a_virtual_topic_may_have_wildcards() {
        assert_eq!(
            virtual_topic("Consumer.A.VirtualTopic.a.b"),
            Some("VirtualTopic.a.b")
        );
        for name in [
            "Consumer.VirtualTopic.a",
            "Consumer.A.B.VirtualTopic.a",
            "VirtualTopic.a",
        ] {
            assert_eq!(virtual_topic(name), None, "{name}");
        }
        for name in ["a.*", ">", "a.*.b", "Consumer.*.VirtualTopic.a"] {
            assert!(is_wildcard_queue(name), "{name}");
        }
        for name in ["a*", "a.b>", "Consumer.A.VirtualTopic.>"] {
            assert!(!is_wildcard_queue(name), "{name}");
        }
    }
}
