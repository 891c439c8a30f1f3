//! Checks that a topic may have the cleanup policy that a client requests.

use std::collections::BTreeMap;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::version::{self, FIRST_WITH_MESSAGING};

/// Checks the settings that a request sets. Older brokers would apply their default policy in place
/// of `consumed`.
///
/// # Errors
/// Returns the reason for the rejection.
pub fn check(image: &MetadataImage, set: &BTreeMap<String, String>) -> Result<(), String> {
    let policy = set.get("cleanup.policy");
    if policy.is_none_or(|policy| !policy.contains("consumed")) {
        return Ok(());
    }
    version::require(image, FIRST_WITH_MESSAGING)
        .map_err(|reason| format!("cleanup.policy=consumed: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_broker_metadata::metadata::version::METADATA_VERSION;

    #[test]
    fn only_consumed_needs_version_7() {
        let check_at = |version, policy: &str| {
            let mut image = MetadataImage::default();
            image.features.insert(METADATA_VERSION.to_owned(), version);
            let set = [("cleanup.policy".to_owned(), policy.to_owned())];
            check(&image, &set.into())
        };
        assert_eq!(check_at(6, "compact,delete"), Ok(()));
        assert_eq!(check_at(7, "delete,consumed"), Ok(()));
        let refusal = check_at(6, "delete,consumed").unwrap_err();
        assert!(refusal.contains("metadata.version 7"), "{refusal}");
    }
}
