//! Raises a cluster from below the floor in one command (decision 0067).

use super::Rule;
use crate::metadata::command::{Migrate, Reply};
use crate::metadata::image::MetadataImage;
use crate::metadata::recoveries::begin::begin;

/// The first level at which a cluster needs no migration, as far as this command is concerned. It is
/// part of the command's meaning, and stays when the floor rises.
const UNCHANGED_FROM: u32 = 10;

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
