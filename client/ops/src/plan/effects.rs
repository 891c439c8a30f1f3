//! A plan's effects, and the token that binds a confirmation to them.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher as _};

/// Everything that a change would bring about, as far as its user may see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// Differs for a resource that was created again.
    incarnation: u64,
    pub effects: Vec<Effect>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Note,
    /// No present message is affected, but later ones can be lost.
    Risk,
    /// Messages can be lost, repeated or exposed, or a user can be locked out.
    Harm,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effect {
    /// A stable name for programs, such as `records-deleted`.
    pub code: Cow<'static, str>,
    pub severity: Severity,
    /// A clause without a capital letter or a full stop. It must not begin with a user's text.
    pub text: String,
    /// Kafka's name of the affected topic, queue or group, or nothing.
    pub resource: String,
    /// Tells the effect from others with its code.
    scope: u64,
    count: u64,
}

/// Another build may compute other digests. The user then sees the plan again.
fn digest(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Effect {
    pub fn note(code: impl Into<Cow<'static, str>>, text: impl Into<String>) -> Effect {
        let code = code.into();
        Effect {
            scope: digest(&code),
            code,
            severity: Severity::Note,
            text: text.into(),
            resource: String::new(),
            count: 0,
        }
    }

    pub fn risk(code: &'static str, text: impl Into<String>) -> Effect {
        Effect {
            severity: Severity::Risk,
            ..Effect::note(code, text)
        }
    }

    pub fn harm(code: impl Into<Cow<'static, str>>, text: impl Into<String>) -> Effect {
        Effect {
            severity: Severity::Harm,
            ..Effect::note(code, text)
        }
    }

    /// Names the affected resource. A confirmation covers the effect only for that one.
    #[must_use]
    pub fn on(self, resource: &str) -> Effect {
        Effect {
            resource: resource.to_owned(),
            ..self.of(resource)
        }
    }

    /// Lets a confirmation cover the effect only for the same resources or limits.
    #[must_use]
    pub fn of(self, scope: impl Hash) -> Effect {
        let scope = digest((self.scope, scope));
        Effect { scope, ..self }
    }

    /// Lets a confirmation cover the effect only up to this count. Give no count that grows merely
    /// because records arrive, or a busy resource could never be confirmed.
    #[must_use]
    pub fn up_to(self, count: u64) -> Effect {
        Effect { count, ..self }
    }

    pub fn is_harm(&self) -> bool {
        self.severity == Severity::Harm
    }

    pub fn sentence(&self) -> String {
        let mut characters = self.text.chars();
        let first = characters.next().map(|it| it.to_ascii_uppercase());
        first.into_iter().chain(characters).chain(['.']).collect()
    }
}

impl Plan {
    /// A plan without effects, for the resource with this identity, such as a topic's ID.
    pub fn new(incarnation: impl Hash) -> Plan {
        Plan {
            incarnation: digest(incarnation),
            effects: Vec::new(),
        }
    }

    /// Adds to the identity, for a resource that has no ID.
    #[must_use]
    pub fn identified_by(self, state: impl Hash) -> Plan {
        let incarnation = digest((self.incarnation, state));
        Plan {
            incarnation,
            ..self
        }
    }

    pub fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub fn harms(&self) -> impl Iterator<Item = &Effect> {
        self.effects.iter().filter(|it| it.is_harm())
    }

    pub fn is_harmful(&self) -> bool {
        self.harms().next().is_some()
    }

    /// What a confirmation of this plan must bring back. It is safe in a URL.
    pub fn token(&self) -> String {
        let harms = self.harms();
        let harms = harms.map(|it| format!(".{:x}-{}", it.scope, it.count));
        format!("{:x}{}", self.incarnation, String::from_iter(harms))
    }

    /// Whether the plan with this token was for the same resource, and named all present harms.
    pub fn is_covered_by(&self, token: &str) -> bool {
        let mut parts = token.split('.');
        let is_same = parts.next() == Some(&format!("{:x}", self.incarnation));
        let shown = Vec::from_iter(parts.filter_map(|part| {
            let (scope, count) = part.split_once('-')?;
            Some((u64::from_str_radix(scope, 16).ok()?, count.parse().ok()?))
        }));
        let was_shown = |harm: &Effect| {
            let mut shown = shown.iter();
            shown.any(|&(scope, count): &(u64, u64)| scope == harm.scope && count >= harm.count)
        };
        is_same && self.harms().all(was_shown)
    }
}

impl Extend<Effect> for Plan {
    fn extend<I: IntoIterator<Item = Effect>>(&mut self, effects: I) {
        self.effects.extend(effects);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn plan(id: u8, harms: &BTreeMap<u8, u64>) -> Plan {
        let mut plan = Plan::new(id);
        let harm = |(queue, count): (&u8, &u64)| Effect::harm("lost", "").of(queue).up_to(*count);
        plan.extend(harms.iter().map(harm));
        plan
    }

    proptest! {
        #[test]
        fn a_token_covers_the_same_resource_with_no_more_harm(
            ids in (0..2u8, 0..2u8),
            shown in prop::collection::btree_map(0..3u8, 0..3u64, 0..4),
            now in prop::collection::btree_map(0..3u8, 0..3u64, 0..3),
        ) {
            let is_less = now.iter().all(|(queue, count)| shown.get(queue) >= Some(count));
            let mut present = plan(ids.1, &now);
            present.push(Effect::note("kept", "the topic stays"));
            let is_covered = present.is_covered_by(&plan(ids.0, &shown).token());
            prop_assert_eq!(is_covered, ids.0 == ids.1 && is_less);
            prop_assert!(!present.is_covered_by(""));
        }
    }
}
