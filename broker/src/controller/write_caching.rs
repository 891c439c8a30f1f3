//! Checks that a topic may have the write caching setting that a client requests.

use crate::metadata::MetadataImage;
use crate::metadata::version::{self, FIRST_WITH_WRITE_CACHING};
use std::collections::BTreeMap;

const SETTING: &str = "write.caching";

/// Checks the settings that a request sets.
///
/// # Errors
/// Returns the reason for the rejection.
pub fn check(image: &MetadataImage, set: &BTreeMap<String, String>) -> Result<(), String> {
    if !set.contains_key(SETTING) {
        return Ok(());
    }
    // The setting would have no effect, and older brokers do not know it.
    version::require(image, FIRST_WITH_WRITE_CACHING)
        .map_err(|reason| format!("{SETTING}: {reason}"))
}
