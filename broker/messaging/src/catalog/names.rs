//! The names of topics and groups that are derived from those of queues and exchanges. ACLs apply
//! to them, so they never change between versions.

use super::DEFAULT_NAMESPACE;

/// The maximum length of the name of a namespace, queue, exchange or policy.
pub const NAME_BYTES_MAX: usize = 255;

/// Returns the name of the queue that is created for the dead letters of `queue`.
pub fn dead_letter_queue(queue: &str) -> String {
    format!("{queue}.dlq")
}
/// Kafka's limit for the name of a topic.
const RESOURCE_BYTES_MAX: usize = 249;
const PREFIX_BYTES_MAX: usize = 100;
/// The length of a hash suffix, which is a hyphen and eight hexadecimal digits.
const SUFFIX_BYTES: usize = 9;

/// Hashes the bytes with FNV-1a, followed by the finalizer of SplitMix64.
pub(crate) fn stable_hash(seed: u64, bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    let hash = bytes.iter().fold(seed ^ 0xcbf2_9ce4_8422_2325, step);
    let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

fn is_legal(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-')
}

fn sanitized(name: &str, bytes_max: usize, seed: u64, is_kept: impl Fn(char) -> bool) -> String {
    let kept = name.chars().map(|c| if is_kept(c) { c } else { '_' });
    let kept: String = kept.take(bytes_max - SUFFIX_BYTES).collect();
    format!("{kept}-{:08x}", stable_hash(seed, name.as_bytes()) >> 32)
}

/// Returns the prefix of a namespace's derived names. It is empty for the default namespace, and
/// otherwise the namespace's name and a period. That is the only period, so that no prefix begins
/// with another.
pub fn namespace_prefix(namespace: &str) -> String {
    let is_kept = |c| is_legal(c) && c != '.';
    if namespace == DEFAULT_NAMESPACE {
        String::new()
    } else if namespace.len() <= PREFIX_BYTES_MAX && namespace.chars().all(is_kept) {
        format!("{namespace}.")
    } else {
        sanitized(namespace, PREFIX_BYTES_MAX, 0, is_kept) + "."
    }
}

/// Returns the derived name of an exchange, and of a queue unless another queue or topic has it. A
/// name that a topic cannot have is sanitized and gets a hash suffix.
pub fn resource_name(namespace: &str, name: &str) -> String {
    let plain = namespace_prefix(namespace) + name;
    let is_valid = plain.len() <= RESOURCE_BYTES_MAX
        && plain.chars().all(is_legal)
        && !matches!(&*plain, "" | "." | "..");
    match is_valid {
        true => plain,
        false => suffixed_resource_name(namespace, name, 0),
    }
}

/// Returns a derived name with a hash suffix, which differs for each `attempt`.
pub fn suffixed_resource_name(namespace: &str, name: &str, attempt: u64) -> String {
    let prefix = namespace_prefix(namespace);
    let rest = sanitized(name, RESOURCE_BYTES_MAX - prefix.len(), attempt, is_legal);
    prefix + &rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn legal_names_are_kept_and_others_get_a_fixed_suffix() {
        assert_eq!(resource_name("/", "jobs.eu-1"), "jobs.eu-1");
        assert_eq!(resource_name("shop", "jobs"), "shop.jobs");
        assert_eq!(resource_name("/", "celery@host"), "celery_host-1c76d8b6");
        assert_eq!(resource_name("/a.b", "jobs"), "_a_b-59471022.jobs");
    }

    proptest! {
        #[test]
        fn derived_names_are_valid_topic_names_within_the_prefix(
            namespace in "/|[a./é]{1,4}|a{95,255}",
            name in "[a._ é]{0,4}|a{140,255}",
        ) {
            let prefix = namespace_prefix(&namespace);
            prop_assert_eq!(prefix.find('.'), prefix.len().checked_sub(1));
            let (plain, suffixed) = (resource_name(&namespace, &name), suffixed_resource_name(&namespace, &name, 1));
            prop_assert_ne!(&plain, &suffixed);
            for derived in [plain, suffixed] {
                prop_assert!(derived.starts_with(&prefix) && derived.chars().all(is_legal));
                prop_assert!(derived.len() <= RESOURCE_BYTES_MAX && !matches!(&*derived, "" | "." | ".."));
            }
        }
    }
}
