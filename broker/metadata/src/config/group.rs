//! The effective settings of consumer, share and streams groups.

use super::BrokerConfig;
use super::BrokerConfigs;
use super::table::entries::is_field_of;
use super::table::read_only::FIXED;
use super::table::{FixedValues, GROUP, GroupValues, TopicSetting};
use super::topic::broker_defaults;
use super::validate::{check, group_setting, nearest};
use super::value::Values as _;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// A group setting whose range is limited by broker settings.
struct Bounded {
    setting: &'static TopicSetting,
    value: fn(&mut GroupValues) -> &mut i32,
    /// `None` means 0.
    min: Option<Bound>,
    max: Bound,
}

/// The broker setting that provides a bound.
struct Bound {
    name: &'static str,
    value: fn(&FixedValues) -> i32,
}

/// The group setting stored in `field`. In a constant, a misspelled field fails to compile.
const fn group_setting_in(field: &str) -> &'static TopicSetting {
    let mut at = 0;
    while !is_field_of(GROUP[at].name, field) {
        at += 1;
    }
    &GROUP[at]
}

/// Like [`group_setting_in`], but returns the name of a broker setting.
const fn name_in(field: &str) -> &'static str {
    let mut at = 0;
    while !is_field_of(FIXED[at].name, field) {
        at += 1;
    }
    FIXED[at].name
}

macro_rules! bounded {
    ($field:ident, $min:expr, $max:expr) => {
        Bounded {
            setting: group_setting_in(stringify!($field)),
            value: |values| &mut values.$field,
            min: $min,
            max: $max,
        }
    };
}

macro_rules! bound {
    ($field:ident) => {
        Bound {
            name: name_in(stringify!($field)),
            value: |fixed| fixed.$field,
        }
    };
}

const NO_MAX: Bound = Bound {
    name: "2147483647",
    value: |_| i32::MAX,
};

static BOUNDED: [Bounded; 14] = [
    bounded!(
        consumer_heartbeat_interval_ms,
        Some(bound!(group_consumer_min_heartbeat_interval_ms)),
        bound!(group_consumer_max_heartbeat_interval_ms)
    ),
    bounded!(
        consumer_session_timeout_ms,
        Some(bound!(group_consumer_min_session_timeout_ms)),
        bound!(group_consumer_max_session_timeout_ms)
    ),
    bounded!(
        consumer_assignment_interval_ms,
        Some(bound!(group_consumer_min_assignment_interval_ms)),
        bound!(group_consumer_max_assignment_interval_ms)
    ),
    bounded!(
        share_heartbeat_interval_ms,
        Some(bound!(group_share_min_heartbeat_interval_ms)),
        bound!(group_share_max_heartbeat_interval_ms)
    ),
    bounded!(
        share_session_timeout_ms,
        Some(bound!(group_share_min_session_timeout_ms)),
        bound!(group_share_max_session_timeout_ms)
    ),
    bounded!(
        share_assignment_interval_ms,
        Some(bound!(group_share_min_assignment_interval_ms)),
        bound!(group_share_max_assignment_interval_ms)
    ),
    bounded!(
        share_record_lock_duration_ms,
        Some(bound!(group_share_min_record_lock_duration_ms)),
        bound!(group_share_max_record_lock_duration_ms)
    ),
    bounded!(
        share_partition_max_record_locks,
        Some(bound!(group_share_min_partition_max_record_locks)),
        bound!(group_share_max_partition_max_record_locks)
    ),
    bounded!(
        streams_heartbeat_interval_ms,
        Some(bound!(group_streams_min_heartbeat_interval_ms)),
        bound!(group_streams_max_heartbeat_interval_ms)
    ),
    bounded!(
        streams_session_timeout_ms,
        Some(bound!(group_streams_min_session_timeout_ms)),
        bound!(group_streams_max_session_timeout_ms)
    ),
    bounded!(
        streams_assignment_interval_ms,
        Some(bound!(group_streams_min_assignment_interval_ms)),
        bound!(group_streams_max_assignment_interval_ms)
    ),
    bounded!(
        streams_num_standby_replicas,
        None,
        bound!(group_streams_max_standby_replicas)
    ),
    bounded!(
        streams_num_warmup_replicas,
        None,
        bound!(group_streams_max_warmup_replicas)
    ),
    bounded!(
        streams_task_offset_interval_ms,
        Some(bound!(group_streams_min_task_offset_interval_ms)),
        NO_MAX
    ),
];

impl Bounded {
    fn bounds(&self, fixed: &FixedValues) -> RangeInclusive<i32> {
        let min = self.min.as_ref().map_or(0, |min| (min.value)(fixed));
        min..=(self.max.value)(fixed)
    }
}

/// Finds a heartbeat interval that is not below its session timeout. A member must be able to send
/// a heartbeat before its session expires.
fn heartbeat_not_below_timeout(values: &GroupValues) -> Option<[&'static TopicSetting; 2]> {
    macro_rules! unless_below {
        ($heartbeat:ident, $session:ident) => {
            (values.$heartbeat >= values.$session).then_some(
                const {
                    [
                        group_setting_in(stringify!($heartbeat)),
                        group_setting_in(stringify!($session)),
                    ]
                },
            )
        };
    }
    unless_below!(consumer_heartbeat_interval_ms, consumer_session_timeout_ms)
        .or(unless_below!(
            share_heartbeat_interval_ms,
            share_session_timeout_ms
        ))
        .or(unless_below!(
            streams_heartbeat_interval_ms,
            streams_session_timeout_ms
        ))
}

/// Checks the broker's group defaults against its bounds.
///
/// # Errors
/// Returns the invalid setting and the reason.
pub fn check_bounds(broker: &BrokerConfig) -> Result<(), (&'static str, String)> {
    let mut values: GroupValues = broker_defaults(GROUP, broker, &BrokerConfigs::new());
    for bounded in &BOUNDED {
        let bounds = bounded.bounds(&broker.fixed);
        let max = bounded.max.name;
        if let Some(min) = &bounded.min
            && bounds.is_empty()
        {
            return Err((min.name, format!("is above {max} = {}", bounds.end())));
        }
        if !bounds.contains((bounded.value)(&mut values)) {
            let min = bounded.min.as_ref().map_or("0", |min| min.name);
            let name = broker_setting_of(bounded.setting);
            return Err((name, format!("must be between {min} and {max}")));
        }
    }
    match heartbeat_not_below_timeout(&values).map(|pair| pair.map(broker_setting_of)) {
        Some([heartbeat, session]) => Err((heartbeat, format!("must be below {session}"))),
        None => Ok(()),
    }
}

/// The name of the broker setting that provides the default.
fn broker_setting_of(setting: &'static TopicSetting) -> &'static str {
    setting.broker.unwrap_or(setting.name)
}

/// Validates the complete set of a group's overrides.
///
/// # Errors
/// Returns the reason why they are invalid. For an unknown name, it suggests the most similar valid
/// name.
pub fn check_group_settings(
    own: &BTreeMap<String, String>,
    broker: &BrokerConfig,
    overrides: &BrokerConfigs,
) -> Result<(), String> {
    for (name, value) in own {
        let Some(setting) = group_setting(name) else {
            let hint = nearest(name, GROUP.iter().map(|s| s.name))
                .map_or(String::new(), |n| format!("; did you mean {n}?"));
            return Err(format!("Unknown group config name: {name}{hint}"));
        };
        let invalid =
            |reason: String| format!("Invalid value {value} for configuration {name}: {reason}");
        check(setting.kind, value).map_err(invalid)?;
        let Some(bounded) = BOUNDED.iter().find(|b| b.setting.name == name) else {
            continue;
        };
        let (mut alone, bounds) = (GroupValues::default(), bounded.bounds(&broker.fixed));
        alone.layer(name, value);
        if !bounds.contains((bounded.value)(&mut alone)) {
            return Err(invalid(format!(
                "must be between {} and {}",
                bounds.start(),
                bounds.end()
            )));
        }
    }
    let values = broker_defaults::<GroupValues>(GROUP, broker, overrides).with(own);
    match heartbeat_not_below_timeout(&clamp_to_bounds(values, &broker.fixed)) {
        Some([heartbeat, session]) => {
            Err(format!("{} must be below {}", heartbeat.name, session.name))
        }
        None => Ok(()),
    }
}

/// Clamps values to the bounds, which may have been narrowed since the values were set.
pub fn clamp_to_bounds(mut values: GroupValues, fixed: &FixedValues) -> GroupValues {
    for bounded in &BOUNDED {
        let (bounds, value) = (bounded.bounds(fixed), (bounded.value)(&mut values));
        *value = (*value).clamp(*bounds.start(), *bounds.end());
    }
    values
}
