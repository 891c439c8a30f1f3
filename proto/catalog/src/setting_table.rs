//! The settings of a queue under the names that `tidelog queue`, declarations and the console use.

use crate::settings::{Overflow, QueueSettings};

pub struct Setting {
    pub name: &'static str,
    pub input: Input,
    /// Returns `None` while the feature is off.
    pub value: fn(&QueueSettings) -> Option<String>,
    /// Sets the value, or turns the feature off. Returns whether the text is valid.
    pub set: fn(&mut QueueSettings, Option<&str>) -> bool,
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

macro_rules! settings {
    ($($name:literal, $field:ident, $input:expr, $documentation:literal;)*) => {
        pub const ALL: &[Setting] = &[$(Setting {
            name: $name,
            input: $input,
            value: |settings| Field::get(&settings.$field),
            set: |settings, text| Field::set(&mut settings.$field, text),
            documentation: $documentation,
        }),*];
    };
}

settings! {
    "dead.letter.discard", discards_dead_letters, Input::Flag,
        "If true, a dead letter is discarded when no target is set, or when the \
         target is missing.";
    "dead.letter.exchange", dead_letter_exchange, Input::Text,
        "The exchange that gets the dead letters. The empty name routes them to \
         the queue that dead.letter.routing.key names.";
    "dead.letter.routing.key", dead_letter_routing_key, Input::Text,
        "The routing key of the dead letters.";
    "delay.ms", delay_ms, NUMBER,
        "The time before the first delivery of a record without a delay of its \
         own.";
    "delivery.limit", delivery_limit, Input::Number(u16::MAX as u64),
        "A record becomes a dead letter when more deliveries than this have \
         failed.";
    "idle.expiry.ms", idle_expiry_ms, NUMBER,
        "The queue is deleted after this time without consumers or other use.";
    "max.length", max_length, NUMBER,
        "The maximum number of records that are ready for delivery.";
    "max.length.bytes", max_length_bytes, NUMBER,
        "The maximum size of the values of all records that are ready for \
         delivery.";
    "max.priority", max_priority, Input::Number(u8::MAX as u64),
        "The highest priority. Priorities need a queue with one partition.";
    "message.ttl.ms", message_ttl_ms, NUMBER,
        "The time after which a waiting record expires.";
    "ordered", is_ordered, Input::Flag,
        "If true, the records of each key are delivered one at a time, in order.";
    "retention.ms", retention_ms, NUMBER,
        "The least time for which the topic keeps a finished record for a seek.";
    "retry.delay.max.ms", retry_delay_max_ms, NUMBER,
        "The upper bound of the wait before a retry.";
    "retry.delay.ms", retry_delay_ms, NUMBER,
        "A returned record waits for this time, multiplied by its deliveries.";
    "consumer.timeout.ms", consumer_timeout_ms, Input::Fixed,
        "A consumer that holds a record for longer loses all its records.";
    "dedup.window.ms", dedup_window_ms, Input::Fixed,
        "The time within which a repeated deduplication id is dropped.";
    "overflow", overflow, Input::Fixed,
        "What the queue does at its length limit.";
    "single.active.consumer", single_active_consumer, Input::Fixed,
        "If true, only one consumer at a time gets records.";
}

/// The settings that users can change. They also apply to what Kafka clients produce and consume.
pub fn changeable() -> impl Iterator<Item = &'static Setting> {
    ALL.iter().filter(|setting| setting.input != Input::Fixed)
}

pub fn find_changeable(name: &str) -> Option<&'static Setting> {
    changeable().find(|setting| setting.name == name)
}

trait Field {
    fn get(&self) -> Option<String>;
    fn set(&mut self, text: Option<&str>) -> bool;
}

macro_rules! parsed_fields {
    ($($kind:ty),*) => {$(
        impl Field for Option<$kind> {
            fn get(&self) -> Option<String> {
                self.as_ref().map(ToString::to_string)
            }

            fn set(&mut self, text: Option<&str>) -> bool {
                *self = text.and_then(|text| text.parse().ok());
                self.is_some() == text.is_some()
            }
        }
    )*};
}

parsed_fields!(u8, u16, u64, String);

impl Field for bool {
    fn get(&self) -> Option<String> {
        self.then(|| true.to_string())
    }

    fn set(&mut self, text: Option<&str>) -> bool {
        *self = text == Some("true");
        matches!(text, None | Some("true" | "false"))
    }
}

impl Field for Option<Overflow> {
    fn get(&self) -> Option<String> {
        let name = match (*self)? {
            Overflow::DropOldest => "drop-oldest",
            Overflow::Refuse => "refuse",
            Overflow::RefuseAndDeadLetter => "refuse-and-dead-letter",
        };
        Some(name.to_owned())
    }

    /// Only a policy or an adapter sets the mode.
    fn set(&mut self, _text: Option<&str>) -> bool {
        false
    }
}
