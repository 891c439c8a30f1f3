//! Metrics that released versions exposed under another name. They are exposed under both.

/// The current name and the former one, without `tidelog_` and `_total`.
pub const RENAMED: [(&str, &str); 14] = [
    ("raft_groups", "groups"),
    ("raft_groups_led", "groups_led"),
    ("raft_groups_idle", "groups_at_rest"),
    ("quota_throttles", "quota_pauses"),
    ("quota_throttle_seconds", "quota_pause_seconds"),
    ("successful_authentications", "logins"),
    ("reauthentications", "renewed_logins"),
    ("failed_authentications", "refused_logins"),
    ("expired_authentications", "expired_logins"),
    ("tls_rejected_connections", "tls_refused_connections"),
    ("share_group_released", "share_group_tried"),
    ("share_group_completed", "share_group_done"),
    ("telemetry_dropped", "telemetry_left_out"),
    ("journal_referenced_bytes", "journal_referred_bytes"),
];
