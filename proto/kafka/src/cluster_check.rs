//! Tidelog's extension that checks whether a cluster is fit for production.
//!
//! The empty tagged field [`TAG`] travels in a DescribeConfigs request without resources. The response
//! has a [`CheckResponse`] of version 0 in the same field. A broker without the extension responds
//! without the field.

use kafka_protocol::protocol::StrBytes;

/// Far above the tags that Kafka assigns.
pub const TAG: i32 = 10_004;
/// With this value in the request's field, only rebuilds and lost replicas are reported.
pub const RECOVERY_ONLY: &[u8] = b"recovery";

/// The name of each check, and the runbook that says what to do about its findings.
pub const CHECKS: [(&str, &str); 41] = [
    (
        "replicas",
        "docs/runbooks/risks.md#one-failure-would-stop-writes",
    ),
    (
        "racks",
        "docs/runbooks/risks.md#one-failure-would-stop-writes",
    ),
    ("quorum", "docs/runbooks/broker-down.md"),
    (
        "maintenance",
        "docs/runbooks/risks.md#maintenance-was-not-finished",
    ),
    ("disk-full", "docs/runbooks/disks.md"),
    ("disk-hangs", "docs/runbooks/disks.md"),
    ("disk-failing", "docs/runbooks/disks.md"),
    (
        "unrepaired",
        "docs/runbooks/damaged-files.md#damage-that-remains",
    ),
    (
        "repaired",
        "docs/runbooks/damaged-files.md#verify-all-records",
    ),
    (
        "scrub-overdue",
        "docs/runbooks/damaged-files.md#verify-all-records",
    ),
    ("network", "docs/runbooks/network-faults.md"),
    ("network-pair", "docs/runbooks/network-faults.md"),
    ("network-tunnel", "docs/runbooks/network-faults.md"),
    ("tls", "docs/runbooks/risks.md#a-port-is-not-secured"),
    (
        "certificates",
        "docs/runbooks/risks.md#a-certificate-expires",
    ),
    (
        "authentication",
        "docs/runbooks/risks.md#a-port-is-not-secured",
    ),
    (
        "authorization",
        "docs/runbooks/risks.md#a-port-is-not-secured",
    ),
    ("peer-port", "docs/runbooks/risks.md#a-port-is-not-secured"),
    ("syncs", "docs/runbooks/disks.md#a-slow-disk"),
    ("clocks", "docs/runbooks/risks.md#a-setting-needs-a-change"),
    ("disk", "docs/runbooks/disks.md"),
    ("disk-speed", "docs/runbooks/disks.md#a-slow-disk"),
    ("space", "docs/runbooks/disks.md#no-space-for-copies"),
    ("overfill", "docs/runbooks/disks.md#no-space-for-copies"),
    (
        "moves-paused",
        "docs/runbooks/risks.md#maintenance-was-not-finished",
    ),
    (
        "erasures",
        "docs/runbooks/risks.md#an-erasure-is-not-finished",
    ),
    (
        "features",
        "docs/runbooks/risks.md#maintenance-was-not-finished",
    ),
    ("rebuild", "docs/runbooks/lost-broker.md"),
    (
        "lost",
        "docs/runbooks/lost-broker.md#reopen-lost-partitions",
    ),
    ("conflict", "docs/runbooks/conflicting-copies.md"),
    ("recovery", "docs/runbooks/lost-majority.md"),
    (
        "absent",
        "docs/runbooks/lost-majority.md#bring-the-lost-brokers-back",
    ),
    (
        "held",
        "docs/runbooks/restore-snapshots.md#release-the-cluster",
    ),
    ("seeds", "docs/runbooks/risks.md#a-setting-needs-a-change"),
    (
        "producer-states",
        "docs/runbooks/risks.md#a-setting-needs-a-change",
    ),
    (
        "queue-settings",
        "docs/runbooks/risks.md#a-setting-needs-a-change",
    ),
    (
        "dead-letters",
        "docs/runbooks/stuck-consumers.md#dead-letters",
    ),
    (
        "reserved-names",
        "docs/runbooks/risks.md#a-setting-needs-a-change",
    ),
    (
        "acl-principals",
        "docs/runbooks/risks.md#a-setting-needs-a-change",
    ),
    (
        "unconfirmed-acls",
        "docs/runbooks/risks.md#a-setting-needs-a-change",
    ),
    ("unchecked", "docs/runbooks/broker-down.md"),
];

/// The page for the findings of `check`. A check that only a newer broker knows gets the index of
/// the runbooks.
#[must_use]
pub fn page(check: &str) -> &'static str {
    let known = CHECKS.into_iter().find(|(name, _)| *name == check);
    known.map_or("docs/runbooks/index.md", |(_, page)| page)
}

response!(CheckResponse, 0-0, flexible 0+);

tables! {
    CheckResponse {
        error_code: i16, 0+;
        error_message: Option<StrBytes> = None, 0+, null 0+;
        findings: Vec<CheckFinding>, 0+;
    }

    CheckFinding {
        /// The name of the check, which never changes.
        check: StrBytes, 0+;
        problem: StrBytes, 0+;
        remedy: StrBytes, 0+;
        brokers: Vec<i32>, 0+;
        /// The affected topics that the user may describe.
        topics: Vec<StrBytes>, 0+;
    }
}
