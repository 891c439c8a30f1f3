//! `metadata.version`: which commands, snapshots and files the brokers of a cluster may write.
//!
//! [`super::history`] lists the versions up to the [`FLOOR`].
//!
//! | Version | Adds |
//! |---|---|
//! | 11 | the default dead-letter queues with the topics of their sources, and `dead.letter.discard`; dead letters that wait for every target of Tidelog's own commands; the records that a forced recovery has set aside; the migration from below the floor, and the queues that keep their former policies; groups, confirmed ACLs of groups, revocations, previous passwords and audit rules; erasures |
//!
//! The version in use is an ordinary feature level ([`super::features`]). A new cluster starts at
//! the newest version that its builds support. An existing cluster keeps its version until an
//! operator raises it, which is rejected until every registered broker supports it. It never
//! decreases. Nothing of a version is written before it is in use, so older builds can be started
//! again. Afterwards they are rejected by their own data directory (`broker.json` has the version),
//! by their peers, and at registration. Only a cluster below the floor is raised without an operator,
//! by [a migration](super::history::migration).
//!
//! A broker should therefore never see a command that it does not support. If it does, it stops:
//! the metadata would diverge if some brokers skipped a command that others apply.
//!
//! A new command, a new field that changes a command's effect, a new snapshot field or a new kind
//! of journal entry needs a version that no release has (see `tests/previous`): raise [`NEWEST`] if
//! it is released, extend the table above, and update [`Command::version`].

use super::command::{Command, Envelope, Rejection, Reply, rejected};
use super::image::MetadataImage;
use prost::Message as _;

/// The feature name is Kafka's. The levels are Tidelog's own.
pub const METADATA_VERSION: &str = "metadata.version";
/// The version of clusters that predate versioning.
pub const FIRST: u32 = 1;
/// The oldest version at which a broker of this build serves: that of the previous release.
pub const FLOOR: u32 = 10;
/// The newest version that this build supports.
pub const NEWEST: u32 = 11;
/// The first version in which no message is discarded as a side effect of a default.
pub const FIRST_WITH_SAFE_DEFAULTS: u32 = 11;
/// The first version in which the report of a forced recovery lists the records that it has set aside.
pub const FIRST_WITH_SET_ASIDE: u32 = 11;
/// The first version with groups, revocations, previous passwords and the rules of the audit log.
pub const FIRST_WITH_GROUPS: u32 = 11;
/// The first version in which brokers record the use of topics and the clients of users.
pub const FIRST_WITH_USAGE: u32 = 11;
/// The first version in which records can be erased.
pub const FIRST_WITH_ERASURES: u32 = 11;

impl MetadataImage {
    /// The `metadata.version` in use.
    pub fn metadata_version(&self) -> u32 {
        self.feature_level(METADATA_VERSION)
            .max(1)
            .unsigned_abs()
            .into()
    }
}

/// Checks that the version of `image` allows `command`.
///
/// # Errors
/// Names the required version and how to raise it.
pub fn check(image: &MetadataImage, command: &Command) -> Result<(), String> {
    // The commands that raise the version have checks of their own.
    match command {
        Command::UpdateFeatures(_) | Command::Migrate(_) => Ok(()),
        command => require(image, command.version()),
    }
}

/// Checks that the version of `image` is at least `needed`.
///
/// # Errors
/// Names the required version and how to raise it.
pub fn require(image: &MetadataImage, needed: u32) -> Result<(), String> {
    let present = image.metadata_version();
    if needed <= present {
        return Ok(());
    }
    Err(format!(
        "this needs metadata.version {needed}, and the cluster is at {present}: once every \
         broker runs a build that supports it, raise it with `tidelog cluster feature set \
         metadata.version {needed}`"
    ))
}

/// The result of decoding a committed command.
pub enum Decoded {
    Command(Envelope),
    /// Every broker skips the command.
    Rejected(Reply),
    /// Other brokers may apply the command, so this broker must stop.
    Unsupported(String),
}

/// Decodes a command from an entry of the metadata group. `versioned` is the flag that it was
/// proposed with.
pub fn decode(bytes: &[u8], versioned: bool) -> Decoded {
    let envelope = Envelope::decode(bytes);
    if !versioned {
        // Version 1 builds skip unknown commands, so every build skips them in unversioned entries.
        let known = envelope.ok().filter(|envelope| {
            let command = envelope.command.as_ref();
            envelope.version == FIRST && command.is_some_and(|c| c.version() == FIRST)
        });
        return known.map_or_else(
            || {
                Decoded::Rejected(rejected(
                    Rejection::UnsupportedVersion,
                    "unknown metadata command",
                ))
            },
            Decoded::Command,
        );
    }
    match envelope {
        Ok(envelope) if envelope.version > NEWEST => {
            Decoded::Unsupported(too_new(envelope.version))
        }
        Ok(envelope) if envelope.command.is_some() => Decoded::Command(envelope),
        Ok(_) => Decoded::Unsupported(
            "this build does not support a command in the metadata log: start this broker with \
             the build of the other brokers"
                .to_owned(),
        ),
        Err(error) => Decoded::Unsupported(format!(
            "cannot decode a command in the metadata log: {error}"
        )),
    }
}

/// The error message for a version that this build does not support.
pub fn too_new(version: u32) -> String {
    format!(
        "the cluster's metadata.version is {version}, but this build supports {FIRST} to \
         {NEWEST}: start this broker with the build of the other brokers"
    )
}
