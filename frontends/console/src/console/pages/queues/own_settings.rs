//! The settings that a declared queue has itself, under the names that `tidelog queue` uses.

use tidelog_messaging::catalog::{Overflow, QueueSettings};
use tidelog_values::units::plain_number;

pub struct OwnSetting {
    pub name: &'static str,
    pub input: Input,
    /// Returns `None` while the feature is off.
    pub value: fn(&QueueSettings) -> Option<String>,
    pub documentation: &'static str,
}

/// The values that a user can give a setting.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Input {
    Text,
    Flag,
    /// A number from 0 to this maximum.
    Number(u64),
    /// Only a policy, or the protocol that has declared the queue, sets the value.
    Fixed,
}

const NUMBER: Input = Input::Number(i64::MAX as u64);

pub const ALL: &[OwnSetting] = &[
    OwnSetting {
        name: "dead.letter.discard",
        input: Input::Flag,
        value: |s| flag(s.discards_dead_letters),
        documentation: "If true, a dead letter is discarded when no target is set, or when the \
                        target is missing.",
    },
    OwnSetting {
        name: "dead.letter.exchange",
        input: Input::Text,
        value: |s| s.dead_letter_exchange.clone(),
        documentation: "The exchange that gets the dead letters. The empty name routes them to \
                        the queue that dead.letter.routing.key names.",
    },
    OwnSetting {
        name: "dead.letter.routing.key",
        input: Input::Text,
        value: |s| s.dead_letter_routing_key.clone(),
        documentation: "The routing key of the dead letters.",
    },
    OwnSetting {
        name: "delay.ms",
        input: NUMBER,
        value: |s| text(s.delay_ms),
        documentation: "The time before the first delivery of a record without a delay of its \
                        own.",
    },
    OwnSetting {
        name: "delivery.limit",
        input: Input::Number(u16::MAX as u64),
        value: |s| text(s.delivery_limit),
        documentation: "A record becomes a dead letter when more deliveries than this have \
                        failed.",
    },
    OwnSetting {
        name: "idle.expiry.ms",
        input: NUMBER,
        value: |s| text(s.idle_expiry_ms),
        documentation: "The queue is deleted after this time without consumers or other use.",
    },
    OwnSetting {
        name: "max.length",
        input: NUMBER,
        value: |s| text(s.max_length),
        documentation: "The maximum number of records that are ready for delivery.",
    },
    OwnSetting {
        name: "max.length.bytes",
        input: NUMBER,
        value: |s| text(s.max_length_bytes),
        documentation: "The maximum size of the values of all records that are ready for \
                        delivery.",
    },
    OwnSetting {
        name: "max.priority",
        input: Input::Number(u8::MAX as u64),
        value: |s| text(s.max_priority),
        documentation: "The highest priority. Priorities need a queue with one partition.",
    },
    OwnSetting {
        name: "message.ttl.ms",
        input: NUMBER,
        value: |s| text(s.message_ttl_ms),
        documentation: "The time after which a waiting record expires.",
    },
    OwnSetting {
        name: "ordered",
        input: Input::Flag,
        value: |s| flag(s.is_ordered),
        documentation: "If true, the records of each key are delivered one at a time, in order.",
    },
    OwnSetting {
        name: "retention.ms",
        input: NUMBER,
        value: |s| text(s.retention_ms),
        documentation: "The least time for which the topic keeps a finished record for a seek.",
    },
    OwnSetting {
        name: "retry.delay.max.ms",
        input: NUMBER,
        value: |s| text(s.retry_delay_max_ms),
        documentation: "The upper bound of the wait before a retry.",
    },
    OwnSetting {
        name: "retry.delay.ms",
        input: NUMBER,
        value: |s| text(s.retry_delay_ms),
        documentation: "A returned record waits for this time, multiplied by its deliveries.",
    },
    OwnSetting {
        name: "consumer.timeout.ms",
        input: Input::Fixed,
        value: |s| text(s.consumer_timeout_ms),
        documentation: "A consumer that holds a record for longer loses all its records.",
    },
    OwnSetting {
        name: "dedup.window.ms",
        input: Input::Fixed,
        value: |s| text(s.dedup_window_ms),
        documentation: "The time within which a repeated deduplication id is dropped.",
    },
    OwnSetting {
        name: "overflow",
        input: Input::Fixed,
        value: |s| text(s.overflow.map(overflow_name)),
        documentation: "What the queue does at its length limit.",
    },
    OwnSetting {
        name: "single.active.consumer",
        input: Input::Fixed,
        value: |s| flag(s.single_active_consumer),
        documentation: "If true, only one consumer at a time gets records.",
    },
];

fn text(value: Option<impl ToString>) -> Option<String> {
    value.map(|value| value.to_string())
}

fn flag(is_on: bool) -> Option<String> {
    text(is_on.then_some(true))
}

fn overflow_name(overflow: Overflow) -> &'static str {
    match overflow {
        Overflow::DropOldest => "drop-oldest",
        Overflow::Refuse => "refuse",
        Overflow::RefuseAndDeadLetter => "refuse-and-dead-letter",
    }
}

/// Checks a value that a user has typed, and removes its unit.
///
/// # Errors
/// Returns a sentence for the user if the name or the value is invalid.
pub fn parse(name: &str, typed: &str) -> Result<String, String> {
    let typed = typed.trim();
    let setting = ALL.iter().find(|setting| setting.name == name);
    match setting.map(|setting| setting.input) {
        Some(Input::Text) => Ok(typed.to_owned()),
        Some(Input::Flag) if matches!(typed, "true" | "false") => Ok(typed.to_owned()),
        Some(Input::Flag) => Err(format!("{name} must be true or false.")),
        Some(Input::Number(max)) => {
            let number = plain_number(name, typed).map_err(|error| format!("{name} {error}."))?;
            let number = number.map_or(typed.parse().ok(), |number| u64::try_from(number).ok());
            let invalid = || format!("{name} must be a whole number from 0 to {max}.");
            text(number.filter(|number| *number <= max)).ok_or_else(invalid)
        }
        Some(Input::Fixed) | None => {
            let known = ALL.iter().filter(|setting| setting.input != Input::Fixed);
            let known: Vec<&str> = known.map(|setting| setting.name).collect();
            Err(format!(
                "{name} cannot be set here. The settings are {}.",
                known.join(", ")
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_may_have_units_and_must_be_in_range() {
        assert_eq!(parse("delay.ms", " 90s ").as_deref(), Ok("90000"));
        assert_eq!(parse("dead.letter.exchange", "").as_deref(), Ok(""));
        for (name, typed) in [
            ("delay.ms", "-1"),
            ("max.priority", "256"),
            ("max.length", ""),
            ("ordered", "yes"),
            ("overflow", "refuse"),
        ] {
            assert!(parse(name, typed).unwrap_err().starts_with(name));
        }
    }
}
