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

/// Appends a copy of each renamed metric family in `text` under its former name.
pub fn append_former_names(text: &mut String) {
    let mut copies = [const { String::new() }; RENAMED.len()];
    for line in text.lines() {
        let Some((prefix, rest)) = line.split_once("tidelog_") else {
            continue;
        };
        let name = rest.split([' ', '{']).next().unwrap_or_default();
        let name = name.strip_suffix("_total").unwrap_or(name);
        if let Some(index) = RENAMED.iter().position(|(current, _)| *current == name) {
            let (former, rest) = (RENAMED[index].1, &rest[name.len()..]);
            copies[index].extend([prefix, "tidelog_", former, rest, "\n"]);
        }
    }
    text.extend(copies);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renamed_family_is_repeated_under_its_former_name() {
        let family = |name: &str| {
            format!(
                "# HELP tidelog_{name} Help.\n# TYPE tidelog_{name} counter\n\
                 tidelog_{name}_total{{user=\"tidelog_raft_groups\"}} 3\n"
            )
        };
        let rendered = family("quota_throttles") + &family("elections");
        let mut text = rendered.clone();
        append_former_names(&mut text);
        assert_eq!(text, rendered + &family("quota_pauses"));
    }
}
