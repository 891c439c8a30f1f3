//! One line of a broker's health report. Programs decide by its code, and people read its text.

use std::fmt;
pub use tidelog_values::problems::Severity;

/// Brokers send these numbers to each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum HealthCode {
    /// A condition without a code of its own, or one from a broker of another release.
    Other = 0,
    NoMetadataMajority = 1,
    PeerUnreachable = 2,
    /// Partitions have no leader, or reject writes.
    PartitionsUnavailable = 3,
    ReplicasLost = 4,
    ForcedRecovery = 5,
    RemoteStorageFailing = 6,
    /// A volume is full, hangs or fails. A partition that this stops has a line of its own.
    Disk = 7,
    Shedding = 8,
    TaskPanicked = 9,
    Held = 10,
    /// The broker rejects a process, or has set data aside.
    Conflict = 11,
    CatchingUp = 12,
    /// The broker lacks the CAs for HTTPS or the signing keys of OAuth, and so fails the requests that
    /// need them.
    Credentials = 13,
    /// Remote storage is not used as configured, but all records are served.
    RemoteStorageUnused = 14,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct HealthLine {
    #[prost(enumeration = "HealthCode", tag = "1")]
    pub code: i32,
    #[prost(string, tag = "2")]
    pub text: String,
    /// The other broker that the line is about.
    #[prost(int32, optional, tag = "3")]
    pub peer: Option<i32>,
}

impl HealthCode {
    pub fn line(self, text: impl Into<String>) -> HealthLine {
        HealthLine {
            code: self.into(),
            text: text.into(),
            peer: None,
        }
    }

    pub fn lines(self, texts: impl IntoIterator<Item = String>) -> Vec<HealthLine> {
        texts.into_iter().map(|text| self.line(text)).collect()
    }

    /// The severity of a note with this code.
    pub fn severity(self) -> Severity {
        use HealthCode::*;
        match self {
            Other
            | NoMetadataMajority
            | PartitionsUnavailable
            | ReplicasLost
            | ForcedRecovery
            | RemoteStorageFailing
            | Credentials => Severity::Failure,
            PeerUnreachable | Disk | Shedding | TaskPanicked | Held | Conflict | CatchingUp
            | RemoteStorageUnused => Severity::Warning,
        }
    }
}

impl HealthLine {
    pub fn texts(lines: &[HealthLine]) -> Vec<String> {
        lines.iter().map(|line| line.text.clone()).collect()
    }
}

impl fmt::Display for HealthLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
