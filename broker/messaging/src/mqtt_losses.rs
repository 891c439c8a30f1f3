//! The reasons by which the MQTT adapter counts the messages that it does not deliver.

/// The reason why a message was not delivered to a session, or was not retained.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MqttDiscard {
    Expired,
    /// The packet exceeds the client's Maximum Packet Size.
    TooLarge,
    /// The delivery has QoS 0, and the session had no connection.
    Offline,
    /// An unacknowledged retained message was replaced, and the log no longer has it.
    Superseded,
    Unsubscribed,
    /// The session has expired, or its client has ended it.
    SessionEnded,
    /// The broker has ended a session that could not continue without a gap.
    SessionLost,
    /// An administrator has deleted the session, or has removed its user.
    SessionDeleted,
    /// The last member has left a shared subscription.
    GroupEnded,
    RetainedTooLarge,
    RetainedFull,
}

impl MqttDiscard {
    pub const ALL: [MqttDiscard; 11] = [
        MqttDiscard::Expired,
        MqttDiscard::TooLarge,
        MqttDiscard::Offline,
        MqttDiscard::Superseded,
        MqttDiscard::Unsubscribed,
        MqttDiscard::SessionEnded,
        MqttDiscard::SessionLost,
        MqttDiscard::SessionDeleted,
        MqttDiscard::GroupEnded,
        MqttDiscard::RetainedTooLarge,
        MqttDiscard::RetainedFull,
    ];

    pub fn label(self) -> &'static str {
        match self {
            MqttDiscard::Expired => "expired",
            MqttDiscard::TooLarge => "too_large",
            MqttDiscard::Offline => "offline",
            MqttDiscard::Superseded => "superseded",
            MqttDiscard::Unsubscribed => "unsubscribed",
            MqttDiscard::SessionEnded => "session_ended",
            MqttDiscard::SessionLost => "session_lost",
            MqttDiscard::SessionDeleted => "session_deleted",
            MqttDiscard::GroupEnded => "group_ended",
            MqttDiscard::RetainedTooLarge => "retained_too_large",
            MqttDiscard::RetainedFull => "retained_full",
        }
    }
}

/// The reason why offsets were skipped without being read. Each may have held a message that
/// mattered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MqttSkip {
    /// The records were deleted before a session had read them.
    Retention,
    /// The backlog of a session that has ended was too long to count.
    Uncounted,
    /// The records were deleted before they were searched for retained messages.
    Retained,
}

impl MqttSkip {
    pub const ALL: [MqttSkip; 3] = [MqttSkip::Retention, MqttSkip::Uncounted, MqttSkip::Retained];

    pub fn label(self) -> &'static str {
        match self {
            MqttSkip::Retention => "retention",
            MqttSkip::Uncounted => "uncounted",
            MqttSkip::Retained => "retained",
        }
    }
}
