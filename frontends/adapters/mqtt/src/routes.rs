//! Maps topic names and filters to Kafka topics.

use crate::system::is_system_filter;
use crate::topic::{self, covers, covers_levels, first_level, overlaps};
use std::str::FromStr;
use tidelog_values::mqtt_routes::USER_LEVEL;

/// The prefix of the names `$kafka/TOPIC/KEY`, which address any Kafka topic directly.
const DIRECT: &str = "$kafka/";
const SHARED: &str = "$share/";

#[derive(Debug, Clone)]
pub struct Route {
    /// The route as the setting writes it, without white space around its parts.
    text: String,
    /// The route's topic filter, with `+` in place of `{user}`.
    filter: String,
    user_levels: Vec<usize>,
    pub topic: String,
    hashed_levels: usize,
}

impl Route {
    /// Returns whether the name, or some name that the filter matches, is in the user's subtree.
    pub fn admits(&self, name_or_filter: &str, user: &str) -> bool {
        let mut levels = self
            .user_levels
            .iter()
            .filter_map(|at| name_or_filter.split('/').nth(*at));
        levels.all(|level| [user, "+", "#"].contains(&level))
    }

    /// Returns the part of the name that is hashed to choose the partition.
    pub fn hashed<'a>(&self, name: &'a str) -> &'a str {
        name.match_indices('/')
            .nth(self.hashed_levels - 1)
            .map_or(name, |(at, _)| &name[..at])
    }

    fn parse(text: &str) -> Option<Route> {
        let (pattern, target) = text.rsplit_once('=')?;
        let (pattern, target) = (pattern.trim(), target.trim());
        let (name, hashed_levels) = match target.split_once(':') {
            Some((name, levels)) => (name, levels.parse().ok().filter(|levels| *levels > 0)?),
            None => (target, topic::LEVELS_MAX),
        };
        let filter = pattern.replace(USER_LEVEL, "+");
        let is_valid = topic::is_filter(&filter)
            && !filter.contains(['{', '}'])
            && ![DIRECT, SHARED]
                .iter()
                .any(|prefix| filter.starts_with(prefix))
            && is_kafka_topic(name)
            && !name.starts_with("__");
        let user_levels = pattern
            .split('/')
            .enumerate()
            .filter(|(_, level)| *level == USER_LEVEL);
        is_valid.then(|| Route {
            text: format!("{pattern}={target}"),
            filter,
            user_levels: user_levels.map(|(at, _)| at).collect(),
            topic: name.to_owned(),
            hashed_levels,
        })
    }
}

fn is_kafka_topic(name: &str) -> bool {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    name.len() < 250 && name.chars().all(is_legal) && !matches!(name, "" | "." | "..")
}

/// The setting `mqtt.routes`. The first route that matches a name applies.
#[derive(Debug, Clone, Default)]
pub struct Routes(Vec<Route>);

impl FromStr for Routes {
    type Err = String;

    fn from_str(text: &str) -> Result<Routes, String> {
        let parse = |route: &str| {
            Route::parse(route).ok_or_else(|| {
                format!("the route {route:?} is invalid: write FILTER=TOPIC or FILTER=TOPIC:LEVELS")
            })
        };
        let routes = text
            .split(',')
            .map(str::trim)
            .filter(|route| !route.is_empty());
        routes.map(parse).collect::<Result<_, _>>().map(Routes)
    }
}

impl Routes {
    /// Returns a value of the setting that yields these routes.
    pub(crate) fn text(&self) -> String {
        Vec::from_iter(self.0.iter().map(|route| &*route.text)).join(",")
    }

    pub(crate) fn of(&self, name: &str) -> Option<&Route> {
        self.0.iter().find(|route| covers(&route.filter, name))
    }

    /// Returns the routes of the names that the filter may match.
    pub(crate) fn reached_by(&self, filter: &str) -> Vec<&Route> {
        let last = self
            .0
            .iter()
            .position(|route| covers(&route.filter, filter));
        let candidates = self.0.iter().take(last.map_or(usize::MAX, |last| last + 1));
        candidates
            .filter(|route| overlaps(&route.filter, filter))
            .collect()
    }

    /// Returns whether a name that the filter matches may be stored in the Kafka topic.
    pub(crate) fn reaches(&self, filter: &str, topic: &str) -> bool {
        self.reached_by(filter)
            .iter()
            .any(|route| route.topic == topic)
    }

    pub(crate) fn topics(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|route| &*route.topic)
    }

    /// Returns whether a route confines users to their subtrees of the Kafka topic.
    pub(crate) fn confines(&self, topic: &str) -> bool {
        self.0
            .iter()
            .any(|route| route.topic == topic && !route.user_levels.is_empty())
    }
}

/// Splits a name or filter under `$kafka/` into the Kafka topic and the rest.
pub fn direct(text: &str) -> Option<(&str, Option<&str>)> {
    text.strip_prefix(DIRECT).map(first_level)
}

/// Returns the name under `$kafka/` of a record with this topic and key.
pub fn direct_name(topic: &str, key: &str) -> String {
    let slash = if key.is_empty() { "" } else { "/" };
    format!("{DIRECT}{topic}{slash}{key}")
}

/// The parts of a subscription's filter.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Address<'a> {
    pub group: Option<&'a str>,
    /// The Kafka topic, if the filter is under `$kafka/`.
    pub direct: Option<&'a str>,
    /// The filter on the records' keys.
    pub keys: &'a str,
}

impl<'a> Address<'a> {
    pub fn of(filter: &'a str) -> Address<'a> {
        let shared = filter.strip_prefix(SHARED).map(first_level);
        let inner = shared.map_or(filter, |(_, rest)| rest.unwrap_or_default());
        let direct = direct(inner);
        Address {
            group: shared.map(|(group, _)| group),
            direct: direct.map(|(topic, _)| topic),
            keys: direct.map_or(inner, |(_, rest)| rest.unwrap_or_default()),
        }
    }

    pub fn is_valid(&self) -> bool {
        self.group.is_none_or(topic::is_name)
            && self.direct.map_or(!self.keys.is_empty(), is_kafka_topic)
    }

    /// Returns whether the subscription gets the broker's own values under `$SYS`.
    pub fn is_system(&self) -> bool {
        self.group.is_none() && self.direct.is_none() && is_system_filter(self.keys)
    }

    /// Returns whether the filter matches a record's key. The caller passes the empty string for a
    /// key that is not a topic name.
    pub fn matches(&self, key: &str) -> bool {
        match self.direct {
            Some(_) if key.is_empty() => matches!(self.keys, "" | "#"),
            Some(_) => covers_levels(self.keys, key),
            None => !key.is_empty() && covers(self.keys, key),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_route_applies() {
        let routes: Routes = "d/{user}/# = devices:2, #=mqtt,".parse().unwrap();
        assert_eq!(routes.text(), "d/{user}/#=devices:2,#=mqtt");
        let route = routes.of("d/ann/x").unwrap();
        assert_eq!(
            (&*route.topic, route.hashed("d/ann/x")),
            ("devices", "d/ann")
        );
        assert!(route.admits("d/ann/x", "ann") && route.admits("#", "ann"));
        assert!(!route.admits("d/ann/x", "bob") && !route.admits("d/ann/x", "+"));
        assert!(routes.of("$SYS/x").is_none());
        let reached = ["d/+/x", "d/#", "e", "$SYS/#"].map(|filter| routes.reached_by(filter).len());
        assert_eq!(reached, [1, 2, 1, 0]);
    }

    #[test]
    fn invalid_routes_and_addresses_are_refused() {
        for text in [
            "#",
            "#=",
            "#=a b",
            "#=a:0",
            "a{user}=t",
            "{usr}/#=t",
            "$kafka/#=t",
            "#=__keyed_state",
        ] {
            assert!(text.parse::<Routes>().is_err(), "{text}");
        }
        for filter in [
            "$share/g",
            "$share//a",
            "$share/+/a",
            "$kafka/#",
            "$share/g/$kafka/+/a",
        ] {
            assert!(!Address::of(filter).is_valid(), "{filter}");
        }
    }
}
