//! Parses the path of a request into the resource that it names.

use crate::azure::entity::split_at_word;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource<'a> {
    Namespace,
    Queues,
    Topics,
    /// A queue or a topic.
    Entity(&'a str),
    /// The subscriptions of a topic.
    Subscriptions(&'a str),
    /// A subscription, given by the names of its topic and of itself.
    Subscription(&'a str, &'a str),
    Rules(&'a str, &'a str),
    /// A rule, given by the names of its topic, of its subscription and of itself.
    Rule(&'a str, &'a str, &'a str),
}

impl<'a> Resource<'a> {
    /// Returns the resource at `path`, or `None` if the API has no such path. `path` must be
    /// decoded, and have no slash at either end. The name of a queue or a topic may contain
    /// slashes.
    pub fn at(path: &'a str) -> Option<Resource<'a>> {
        let is = |text: &str, word: &str| text.eq_ignore_ascii_case(word);
        if let Some((topic, rest)) = split_at_word(path, "/subscriptions/") {
            return match Vec::from_iter(rest.split('/'))[..] {
                [name] => Some(Resource::Subscription(topic, name)),
                [name, rules] if is(rules, "rules") => Some(Resource::Rules(topic, name)),
                [name, rules, rule] if is(rules, "rules") => {
                    Some(Resource::Rule(topic, name, rule))
                }
                _ => None,
            };
        }
        match path.rsplit_once('/') {
            Some((topic, last)) if is(last, "subscriptions") => {
                Some(Resource::Subscriptions(topic))
            }
            _ if is(path, "$namespaceinfo") => Some(Resource::Namespace),
            _ if is(path, "$resources/queues") => Some(Resource::Queues),
            _ if is(path, "$resources/topics") => Some(Resource::Topics),
            _ if path.is_empty() || path.starts_with('$') => None,
            _ => Some(Resource::Entity(path)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_a_path_match_in_any_case() {
        for (path, expected) in [
            ("$Resources/Queues", Some(Resource::Queues)),
            ("eu/Orders", Some(Resource::Entity("eu/Orders"))),
            ("subscriptions", Some(Resource::Entity("subscriptions"))),
            ("a/b/Subscriptions", Some(Resource::Subscriptions("a/b"))),
            (
                "t/subscriptions/rules",
                Some(Resource::Subscription("t", "rules")),
            ),
            ("t/Subscriptions/s/Rules", Some(Resource::Rules("t", "s"))),
            (
                "t/subscriptions/s/rules/$Default",
                Some(Resource::Rule("t", "s", "$Default")),
            ),
            ("t/subscriptions/s/messages", None),
            ("$Resources/Relays", None),
            ("", None),
        ] {
            assert_eq!(Resource::at(path), expected, "{path}");
        }
    }
}
