//! Looks up settings by name and validates values.

use super::Address;
use super::OffsetReset;
use super::connections::parse_overrides;
use super::endpoint;
use super::table::{BROKER, CLIENT_METRICS, GROUP, Kind, Setting, TOPIC, TopicSetting};
use crate::topic_name::check_topic_name;
use tidelog_values::units::plain_number;

/// The broker setting `name`.
pub fn broker_setting(name: &str) -> Option<&'static Setting> {
    BROKER.iter().find(|s| s.name == name)
}

/// The topic setting `name`.
pub fn topic_setting(name: &str) -> Option<&'static TopicSetting> {
    TOPIC.iter().find(|s| s.name == name)
}

/// The group setting `name`.
pub fn group_setting(name: &str) -> Option<&'static TopicSetting> {
    GROUP.iter().find(|s| s.name == name)
}

/// The setting `name` of a client metrics subscription.
pub fn client_metrics_setting(name: &str) -> Option<&'static TopicSetting> {
    CLIENT_METRICS.iter().find(|s| s.name == name)
}

/// Normalizes `value` to its stored form. As in Kafka, surrounding whitespace is ignored and
/// booleans are case-insensitive, since Python and Ansible print them capitalized. Addresses lose a
/// redundant `PLAINTEXT://` prefix.
pub fn normalize(kind: Kind, value: &str) -> String {
    let addresses = match kind {
        Kind::Listener => Address::parse_listener(value).ok().map(|a| a.to_string()),
        Kind::Listeners => endpoint::listeners(value)
            .ok()
            .map(|all| endpoint::format_list(&all)),
        Kind::Advertised => endpoint::advertised(value)
            .ok()
            .map(|all| endpoint::format_list(&all)),
        _ => None,
    };
    if let Some(addresses) = addresses {
        return addresses;
    }
    match kind {
        Kind::Text | Kind::Secret => value.to_owned(),
        Kind::Bool | Kind::Only(Kind::Bool, ..) => value.trim().to_lowercase(),
        Kind::List => value
            .split(',')
            .map(str::trim)
            .collect::<Vec<_>>()
            .join(","),
        _ => value.trim().to_owned(),
    }
}

/// Validates and normalizes a value from a file or a command line, converting sizes and durations
/// to plain numbers. Kafka clients know only plain numbers, so the protocol handlers use just
/// [`check`] and [`normalize`].
///
/// # Errors
/// Returns the reason why the value is invalid for the setting.
pub fn parse_user_value(setting: &Setting, value: &str) -> Result<String, String> {
    // Kafka's number syntax allows a fraction or an exponent.
    if check(setting.kind, value).is_ok() {
        return Ok(normalize(setting.kind, value));
    }
    let number = plain_number(setting.name, value).map_err(|error| error.to_string())?;
    let number = number.map(|number| number.to_string());
    let value = number.as_deref().unwrap_or(value);
    check(setting.kind, value)?;
    Ok(normalize(setting.kind, value))
}

/// Validates `value` against `kind`, and returns the reason if it is invalid.
pub fn check(kind: Kind, value: &str) -> Result<(), String> {
    let value = normalize(kind, value);
    let between = |min: i64, max: i64| match value.parse::<i64>() {
        Ok(n) if (min..=max).contains(&n) => Ok(()),
        Ok(_) => Err(format!("must be between {min} and {max}")),
        Err(_) => Err("must be a whole number".to_owned()),
    };
    match kind {
        Kind::Text | Kind::Secret | Kind::List => Ok(()),
        Kind::Bool => match &*value {
            "true" | "false" => Ok(()),
            _ => Err("must be true or false".to_owned()),
        },
        Kind::Int(min, max) => between(min, max),
        Kind::IntOr(other, min, max) => match value.parse::<i64>() {
            Ok(n) if n == other => Ok(()),
            _ => between(min, max).map_err(|reason| format!("{reason}, or {other}")),
        },
        Kind::Double => match value.parse::<f64>() {
            Ok(n) if (0.0..=1.0).contains(&n) => Ok(()),
            _ => Err("must be a number between 0 and 1".to_owned()),
        },
        Kind::Number => match value.parse::<f64>() {
            Ok(n) if n > 0.0 => Ok(()),
            _ => Err("must be a number above 0".to_owned()),
        },
        Kind::Word(words) if words.contains(&&*value) => Ok(()),
        Kind::Word(words) => {
            let shown = words
                .iter()
                .map(|word| if word.is_empty() { "empty" } else { word });
            Err(format!("must be {}", Vec::from_iter(shown).join(" or ")))
        }
        Kind::Words(_) if value.is_empty() => Ok(()),
        Kind::Words(words) | Kind::SomeWords(words) => {
            let all_known = value.split(',').all(|w| words.contains(&w.trim()));
            if all_known {
                Ok(())
            } else {
                Err(format!("must be any of {}", words.join(", ")))
            }
        }
        Kind::Counts if parse_overrides(&value).all(|count| count.is_some()) => Ok(()),
        Kind::Counts => Err("must be a list of IP:COUNT; host names are not resolved".to_owned()),
        Kind::Listener => match Address::parse_listener(&value) {
            Ok(_) => Ok(()),
            Err(error) => Err(error.to_string()),
        },
        Kind::Listeners => endpoint::listeners(&value).map(drop),
        Kind::Advertised => endpoint::advertised(&value).map(drop),
        Kind::Replicas if value.is_empty() || value == "*" => Ok(()),
        Kind::Replicas => {
            let is_number = |text: &str| text.trim().parse::<u32>().is_ok();
            let is_replica = |word: &str| {
                let parts = word.split_once(':');
                parts.is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
            };
            if value.split(',').all(is_replica) {
                Ok(())
            } else {
                Err("must be * or a list of PARTITION:BROKER".to_owned())
            }
        }
        Kind::Topic if value.is_empty() => Ok(()),
        Kind::Topic if value.starts_with("__") => Err("must not begin with __".to_owned()),
        Kind::Topic => check_topic_name(&value).map_err(|error| error.message),
        Kind::OffsetReset => value.parse::<OffsetReset>().map(drop),
        Kind::Only(of, only, why) => {
            check(*of, &value)?;
            if value == only {
                Ok(())
            } else {
                Err(format!("must be {only}: {why}"))
            }
        }
    }
}

/// A longer name is not a typo of any setting.
const MAX_SUGGESTED_BYTES: usize = 128;

/// The known name that is most similar to `name`, for error messages.
pub fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    // Clients choose `name`, and comparing takes time in proportion to its length.
    if name.len() > MAX_SUGGESTED_BYTES {
        return None;
    }
    known
        .map(|k| (strsim::levenshtein(name, k), k))
        .min()
        .filter(|(distance, _)| *distance <= name.len().max(4) / 2)
        .map(|(_, k)| k)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid_and_names_sorted() {
        for s in BROKER {
            assert_eq!(check(s.kind, s.default), Ok(()), "{}", s.name);
        }
        for s in TOPIC {
            assert_eq!(check(s.kind, s.default), Ok(()), "{}", s.name);
            if let Some(broker) = s.broker {
                let broker = broker_setting(broker).expect("broker default exists");
                assert_eq!(broker.default, s.default, "{}", s.name);
            }
        }
        for s in GROUP {
            assert_eq!(check(s.kind, s.default), Ok(()), "{}", s.name);
            if let Some(broker) = s.broker {
                let broker = broker_setting(broker).expect("broker default exists");
                assert_eq!(broker.default, s.default, "{}", s.name);
            }
        }
        assert!(BROKER.is_sorted_by_key(|s| s.name));
        assert!(TOPIC.is_sorted_by_key(|s| s.name));
        assert!(GROUP.is_sorted_by_key(|s| s.name));
    }

    #[test]
    fn values_are_parsed_as_in_kafka() {
        let topic = |name: &str, value: &str| {
            let setting = topic_setting(name).expect("a topic setting");
            check(setting.kind, value).map(|()| normalize(setting.kind, value))
        };
        for (name, value, expected) in [
            ("preallocate", "True", "true"),
            ("preallocate", " FALSE", "false"),
            ("unclean.leader.election.enable", "False", "false"),
            ("remote.storage.enable", "False", "false"),
            ("local.retention.ms", "-2", "-2"),
            ("local.retention.bytes", "-2", "-2"),
            ("compression.type", "gzip ", "gzip"),
            ("compression.gzip.level", "-1", "-1"),
            ("compression.gzip.level", "9", "9"),
            ("compression.lz4.level", "17", "17"),
            ("compression.zstd.level", "-131072", "-131072"),
            (
                "leader.replication.throttled.replicas",
                "0:1,12:2",
                "0:1,12:2",
            ),
            ("follower.replication.throttled.replicas", "*", "*"),
            ("cleanup.policy", "", ""),
            ("cleanup.policy", "compact, delete", "compact, delete"),
        ] {
            assert_eq!(
                topic(name, value).as_deref(),
                Ok(expected),
                "{name}={value}"
            );
        }
        for (name, value, reason) in [
            ("preallocate", "yes", "true or false"),
            ("remote.storage.enable", "no", "true or false"),
            ("local.retention.ms", "-3", "between -2"),
            ("compression.gzip.level", "0", "between 1 and 9, or -1"),
            ("compression.lz4.level", "0", "between 1 and 17"),
            ("compression.zstd.level", "23", "between -131072 and 22"),
            (
                "leader.replication.throttled.replicas",
                "0:1,1",
                "PARTITION:BROKER",
            ),
            ("cleanup.policy", "delete,", "any of delete, compact"),
        ] {
            let error = topic(name, value).expect_err(name);
            assert!(error.contains(reason), "{name}={value}: {error}");
        }
        let assignors = broker_setting("group.consumer.assignors").expect("a setting");
        assert!(check(assignors.kind, "").is_err());
    }

    #[test]
    fn sizes_and_durations_accept_units() {
        let parse = |name, value| parse_user_value(broker_setting(name).expect("a setting"), value);
        for (name, value, expected) in [
            ("log.retention.ms", "7d", "604800000"),
            ("log.retention.hours", "7d", "168"),
            ("log.retention.ms", " 1000 ", "1000"),
            ("log.segment.bytes", "512 MiB", "536870912"),
            ("replication.throttled.rate", "10MB", "10000000"),
            ("num.partitions", "3", "3"),
            ("log.cleaner.io.max.bytes.per.second", "1.7E308", "1.7E308"),
        ] {
            assert_eq!(
                parse(name, value).as_deref(),
                Ok(expected),
                "{name}={value}"
            );
        }
        for (name, value, reason) in [
            ("log.retention.ms", "soon", "such as 7d or 1h30m"),
            ("log.segment.bytes", "1KiB", "between 1048576 and"),
            ("num.partitions", "3d", "must be a whole number"),
        ] {
            let error = parse(name, value).expect_err(name);
            assert!(error.contains(reason), "{name}={value}: {error}");
        }
        let retention = topic_setting("retention.ms").expect("a setting");
        assert!(
            check(retention.kind, "7d").is_err(),
            "the protocol accepts only Kafka's syntax"
        );
    }

    #[test]
    fn only_numeric_settings_accept_units() {
        let settings = BROKER.iter().map(|s| (s.name, s.kind));
        let entity_settings = TOPIC.iter().chain(GROUP).chain(CLIENT_METRICS);
        for (name, kind) in settings.chain(entity_settings.map(|s| (s.name, s.kind))) {
            let is_number = check(kind, "word").is_err_and(|reason| reason.contains("number"));
            let takes_unit = plain_number(name, "word").is_err();
            assert!(is_number || !takes_unit, "{name}");
        }
    }

    #[test]
    fn nearest_name_is_found() {
        let names = || BROKER.iter().map(|s| s.name);
        assert_eq!(nearest("brokerid", names()), Some("broker.id"));
        assert_eq!(
            nearest("log.segment.byte", names()),
            Some("log.segment.bytes")
        );
        assert_eq!(nearest("zzz", names()), None);
        let not_compared = std::iter::from_fn(|| -> Option<&str> { panic!("compared") });
        assert_eq!(nearest(&"x".repeat(32_000), not_compared), None);
    }
}
