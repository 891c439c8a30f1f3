//! Raises a cluster from below the floor in one command (decision 0067).

use super::Rule;
use crate::metadata::command::Reply;
use crate::metadata::image::MetadataImage;
use crate::metadata::recoveries::begin::begin;
use crate::metadata::recoveries::commands::BeginRecovery;
use prost::Message;

/// The first level at which a cluster needs no migration, as far as this command is concerned. It is
/// part of the command's meaning, and stays when the floor rises.
const UNCHANGED_FROM: u32 = 10;

/// Unlike an update of the feature, this command ignores the levels that brokers support, because a
/// dead broker would block it for ever.
#[derive(Clone, PartialEq, Message)]
pub struct Migrate {
    /// The newest level of the controller's binary.
    #[prost(uint32, tag = "1")]
    pub level: u32,
    /// Messages that have arrived until this time keep their time to live.
    #[prost(int64, tag = "2")]
    pub now_ms: i64,
    /// The forced recoveries on which the survivors have agreed, and which the old level has rejected.
    /// They begin with the same entry, so that no broker uses an id of the lost history in between.
    #[prost(message, repeated, tag = "3")]
    pub recoveries: Vec<BeginRecovery>,
}

pub(in crate::metadata) fn migrate(image: &mut MetadataImage, command: &Migrate) -> Reply {
    if image.metadata_version() >= UNCHANGED_FROM {
        return Reply::default();
    }
    if !image.follows(Rule::TypedSettings) {
        image.catalog.keep_former_policies();
    }
    image.set_metadata_version(command.level);
    for recovery in &command.recoveries {
        // A recovery that has already begun is rejected, and changes nothing.
        begin(image, recovery);
    }
    Reply::default()
}
