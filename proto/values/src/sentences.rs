//! The sentences that carry a fact where only a text can travel, as in Kafka's error messages. The
//! writer and the reader of each share its words here, and no other code may depend on them.
//!
//! Programs of different releases exchange these sentences, so the words must not change.

use std::fmt::Display;

/// Follows the subject "this broker" or "the broker".
pub const REACHES_NO_MAJORITY: &str = "reaches no majority";
/// Begins the reason why the metadata cannot change.
pub const NO_METADATA_MAJORITY: &str = "no majority of the metadata";
/// The reason for the pause of a webhook whose creation was interrupted.
pub const INCOMPLETE_WEBHOOK: &str = "its creation is incomplete";

const MAY_NOT: &str = " may not ";
const ACCESS_TO: &str = " access to ";
const IS_REFUSED: &str = "' is refused";

/// Whether an error message says that the cluster has lost its majority.
pub fn names_lost_majority(message: &str) -> bool {
    message.contains(REACHES_NO_MAJORITY) || message.contains(NO_METADATA_MAJORITY)
}

/// A permission that an ACL would grant: `User:ann may not Write Topic orders.`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Denial<'a> {
    /// The principal, with its type.
    pub principal: &'a str,
    /// Kafka's name of the operation.
    pub operation: &'a str,
    /// Kafka's name of the resource type.
    pub resource_type: &'a str,
    /// The name of the resource.
    pub name: &'a str,
}

impl Denial<'_> {
    /// Writes the sentence. `permission` is the operation, a space and the resource type.
    pub fn sentence(
        principal: impl Display,
        permission: impl Display,
        name: impl Display,
    ) -> String {
        format!("{principal}{MAY_NOT}{permission} {name}.")
    }

    /// Reads the sentence.
    pub fn parse(message: &str) -> Option<Denial<'_>> {
        let (principal, permission) = message.rsplit_once(MAY_NOT)?;
        let mut words = permission.strip_suffix('.')?.splitn(3, ' ');
        Some(Denial {
            principal,
            operation: words.next()?,
            resource_type: words.next()?,
            name: words.next()?,
        })
    }
}

/// A refused access to an entry of the catalog: `write access to queue 'failed' is refused`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RefusedAccess<'a> {
    /// `read`, `write` or `configure`.
    pub access: &'a str,
    /// The name of the entry within its namespace.
    pub name: &'a str,
}

impl RefusedAccess<'_> {
    /// Writes the sentence.
    pub fn sentence(access: &str, kind: impl Display, name: &str) -> String {
        format!("{access}{ACCESS_TO}{kind} '{name}{IS_REFUSED}")
    }

    /// Reads the sentence.
    pub fn parse(message: &str) -> Option<RefusedAccess<'_>> {
        let (access, entry) = message.split_once(ACCESS_TO)?;
        let (_, name) = entry.strip_suffix(IS_REFUSED)?.split_once(" '")?;
        Some(RefusedAccess { access, name })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentences_keep_the_words_of_earlier_releases() {
        let sentence = Denial::sentence("User:CN=a b", "Write Topic", "a b.");
        assert_eq!(sentence, "User:CN=a b may not Write Topic a b..");
        let denial = Denial::parse(&sentence).unwrap();
        assert_eq!((denial.principal, denial.name), ("User:CN=a b", "a b."));
        let sentence = RefusedAccess::sentence("read", "queue", "it's");
        assert_eq!(sentence, "read access to queue 'it's' is refused");
        let refused = RefusedAccess::parse(&sentence).unwrap();
        assert_eq!((refused.access, refused.name), ("read", "it's"));
    }
}
