//! The progress of the replicas that are being copied to a broker.

/// Whether the copies to a broker will finish.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Outlook {
    Unknown = 0,
    Finishes = 1,
    LoadTooHigh = 2,
    ThrottleTooLow = 3,
    DiskFull = 4,
    Stalled = 5,
}

impl Outlook {
    /// The name in JSON and in metrics, which never changes.
    pub fn name(self) -> &'static str {
        match self {
            Outlook::Unknown => "unknown",
            Outlook::Finishes => "finishes",
            Outlook::LoadTooHigh => "load-too-high",
            Outlook::ThrottleTooLow => "throttle-too-low",
            Outlook::DiskFull => "disk-full",
            Outlook::Stalled => "stalled",
        }
    }

    /// Why the copies do not finish, for an operator.
    pub fn obstacle(self) -> Option<&'static str> {
        match self {
            Outlook::Unknown | Outlook::Finishes => None,
            Outlook::LoadTooHigh => Some("the load is too high to catch up"),
            Outlook::ThrottleTooLow => Some("the throttle is too low to catch up"),
            Outlook::DiskFull => Some("the disk lacks space"),
            Outlook::Stalled => Some("no source sends data"),
        }
    }
}

/// The copies to one broker. Brokers also send it to each other.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct CopyReport {
    /// The replicas that are being copied, or wait for their turn or for space.
    #[prost(uint64, tag = "1")]
    pub replicas: u64,
    #[prost(uint64, tag = "2")]
    pub waiting_for_space: u64,
    #[prost(uint64, tag = "3")]
    pub remaining_bytes: u64,
    #[prost(uint64, tag = "4")]
    pub bytes_per_second: u64,
    /// Since the broker started.
    #[prost(uint64, tag = "5")]
    pub copied_bytes: u64,
    #[prost(enumeration = "Outlook", tag = "6")]
    pub outlook: i32,
    /// Set if the outlook is [`Outlook::Finishes`].
    #[prost(uint64, optional, tag = "7")]
    pub remaining_seconds: Option<u64>,
}
