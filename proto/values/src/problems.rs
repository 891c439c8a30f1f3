//! The severity of a problem, and the obstacles of a queue. Programs decide by these, and people read
//! the text beside them.

/// Severity, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Everything is available, but something needs attention.
    Warning,
    /// Some data or service is unavailable.
    Failure,
}

/// What holds up a queue's forwarder or its dead letters. Brokers send these numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ObstacleCode {
    /// An obstacle from a broker of another release.
    Other = 0,
    /// The target of the dead letters leads to no queue.
    MissingTarget = 1,
    /// Existing dead letters cannot reach their target.
    DeadLettersWait = 2,
    /// The due messages of a delayed exchange cannot reach their queues.
    DueMessagesWait = 3,
    /// The forwarder is paused.
    ForwarderPaused = 4,
    /// The forwarder's latest attempt has failed.
    ForwarderFails = 5,
}

impl ObstacleCode {
    /// The code with this number.
    pub fn of(number: i32) -> ObstacleCode {
        use ObstacleCode::*;
        let all = [
            MissingTarget,
            DeadLettersWait,
            DueMessagesWait,
            ForwarderPaused,
            ForwarderFails,
        ];
        let found = all.into_iter().find(|code| *code as i32 == number);
        found.unwrap_or(Other)
    }

    /// An obstacle is a failure if it holds up existing messages.
    pub fn severity(self) -> Severity {
        match self {
            ObstacleCode::MissingTarget => Severity::Warning,
            _ => Severity::Failure,
        }
    }
}
