//! The topics in a value of the setting `mqtt.routes`, for code that authorizes or reserves them.
//! The MQTT adapter validates the value.

/// The level of a route's filter that stands for the user's name.
pub const USER_LEVEL: &str = "{user}";

/// The topic of one route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Target<'a> {
    /// The Kafka topic that stores the messages.
    pub topic: &'a str,
    /// Whether the route confines each user to its own names.
    pub has_subtrees: bool,
}

/// Returns the target of each route of the form `FILTER=TOPIC` or `FILTER=TOPIC:LEVELS`.
pub fn targets(routes: &str) -> impl Iterator<Item = Target<'_>> {
    routes.split(',').filter_map(|route| {
        let (filter, target) = route.rsplit_once('=')?;
        Some(Target {
            topic: target.split(':').next()?.trim(),
            has_subtrees: filter.trim().split('/').any(|level| level == USER_LEVEL),
        })
    })
}
