//! The identity of a connection.

use std::fmt;
use std::sync::Arc;
use tidelog_values::escape::printable;

/// Kafka's name for an unauthenticated client.
const ANONYMOUS: &str = "ANONYMOUS";
/// The only supported principal type.
const USER: &str = "User:";
const BROKER: &str = "Broker";

/// A user, as ACLs name it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Principal {
    /// Includes the type prefix, as in ACLs.
    text: Arc<str>,
}

impl Principal {
    /// The principal of a client on a listener without authentication.
    pub fn anonymous() -> Principal {
        Principal::named(ANONYMOUS)
    }

    /// The principal of the brokers' own requests, to which no ACLs apply. It lacks the type prefix,
    /// so no client can authenticate as it.
    pub fn broker() -> Principal {
        Principal {
            text: BROKER.into(),
        }
    }

    pub fn is_broker(&self) -> bool {
        &*self.text == BROKER
    }

    /// The principal of the authenticated user `name`.
    pub fn named(name: &str) -> Principal {
        Principal {
            text: format!("{USER}{name}").into(),
        }
    }

    /// The user's name.
    pub fn name(&self) -> &str {
        self.text.strip_prefix(USER).unwrap_or(&self.text)
    }

    /// `User:NAME`, as in ACLs.
    pub fn as_text(&self) -> &str {
        &self.text
    }
}

/// Escapes characters that a terminal would interpret as commands.
impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&printable(&self.text))
    }
}
