//! The name of a client or a service.

use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Principal {
    pub components: Vec<String>,
    pub realm: String,
}

impl Principal {
    /// Whether no other principal is written in the same way. U+FFFD stands for any invalid UTF-8.
    pub(crate) fn is_unambiguous(&self) -> bool {
        let mut parts = self.components.iter().chain([&self.realm]);
        !self.components.is_empty() && parts.all(|part| !part.contains(['/', '@', '\u{fffd}']))
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.components.join("/"), self.realm)
    }
}
