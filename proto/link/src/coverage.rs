//! What a link selects but does not copy.

/// The task of the controller that has found something to be missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Scope {
    Topics = 0,
    Groups = 1,
    Acls = 2,
    /// The catalog, users and the other metadata of a whole cluster.
    State = 3,
}

/// Something that a link selects, and that a failover would not have.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Missing {
    #[prost(enumeration = "Scope", tag = "1")]
    pub scope: i32,
    /// A word for the kind of resource, such as [`Missing::TOPIC`] or `group`.
    #[prost(string, tag = "2")]
    pub kind: String,
    #[prost(string, tag = "3")]
    pub name: String,
    #[prost(string, tag = "4")]
    pub reason: String,
    /// For a topic or its partitions, the offsets that the source has in them, if that is known.
    #[prost(int64, optional, tag = "5")]
    pub offsets: Option<i64>,
    /// The link is expected to copy it without an operator.
    #[prost(bool, tag = "6")]
    pub is_pending: bool,
}

impl Missing {
    pub const TOPIC: &str = "topic";
    /// Some partitions of the named topic.
    pub const PARTITIONS: &str = "partitions";
    /// The oldest records of the named topic.
    pub const RECORDS: &str = "records";
    /// The settings of the named topic.
    pub const SETTINGS: &str = "settings";

    pub fn new(scope: Scope, kind: &str, name: &str, reason: impl Into<String>) -> Missing {
        Missing {
            scope: scope.into(),
            kind: kind.to_owned(),
            name: name.to_owned(),
            reason: reason.into(),
            ..Missing::default()
        }
    }

    #[must_use]
    pub fn pending(self) -> Missing {
        Missing {
            is_pending: true,
            ..self
        }
    }

    pub fn is_same_resource(&self, other: &Missing) -> bool {
        (&self.kind, &self.name) == (&other.kind, &other.name)
    }
}

impl std::fmt::Display for Missing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Missing {
            kind, name, reason, ..
        } = self;
        match &**kind {
            _ if name.is_empty() => write!(f, "{kind}: {reason}"),
            Missing::PARTITIONS | Missing::RECORDS | Missing::SETTINGS => {
                write!(f, "{kind} of topic {name}: {reason}")
            }
            _ => write!(f, "{kind} {name}: {reason}"),
        }
    }
}

/// The controller's findings. They are stored, so that they outlast the controller and the source.
/// Times are in milliseconds since the Unix epoch, and 0 means never.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Coverage {
    #[prost(message, repeated, tag = "1")]
    pub missing: Vec<Missing>,
    /// When the source last responded.
    #[prost(int64, tag = "2")]
    pub contact_ms: i64,
    /// For a link of a whole cluster: it has all definitions, progress and sessions of this time.
    #[prost(int64, tag = "3")]
    pub state_synced_ms: i64,
    /// The groups with local commits that are ahead of the source.
    #[prost(string, repeated, tag = "4")]
    pub kept_groups: Vec<String>,
    /// Only in a response: the age of `state_synced_ms`.
    #[prost(uint64, optional, tag = "5")]
    pub state_lag_ms: Option<u64>,
    /// Only in a response: the controller has added its latest findings.
    #[prost(bool, tag = "6")]
    pub is_live: bool,
}
