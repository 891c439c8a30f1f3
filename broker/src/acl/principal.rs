//! Whom a connection belongs to.

use crate::escape::printable;
use std::fmt;
use std::sync::Arc;

/// Kafka's name of somebody who has not said who they are.
const ANONYMOUS: &str = "ANONYMOUS";
/// The one kind of principals there is.
const USER: &str = "User:";

/// A user, by the name that rules name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Principal {
    /// With its kind, as it stands in rules.
    text: Arc<str>,
}

impl Principal {
    /// Whoever came in by a listener without a login.
    pub fn anonymous() -> Principal {
        Principal::named(ANONYMOUS)
    }

    /// Whoever has proved to be the user of that name.
    pub fn named(name: &str) -> Principal {
        Principal {
            text: format!("{USER}{name}").into(),
        }
    }

    /// The user's name.
    pub fn name(&self) -> &str {
        self.text.strip_prefix(USER).unwrap_or(&self.text)
    }

    /// `User:NAME`, as rules have it.
    pub fn as_text(&self) -> &str {
        &self.text
    }
}

/// For people: what a terminal would take for a command is shown as text.
impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&printable(&self.text))
    }
}
