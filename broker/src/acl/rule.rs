//! A rule: who may, or may not, do what to what. Kafka calls it an ACL.

use super::principal::Principal;
use super::rights::{Operation, ResourceType};
use std::fmt;
use std::net::IpAddr;
use tidelog_values::hosts;

/// Everyone, every name, every address.
pub const ANY: &str = "*";
/// Everyone, as a principal.
pub const EVERYONE: &str = "User:*";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Rule {
    pub resource: ResourceType,
    pub pattern: Pattern,
    /// `User:NAME`, or [`EVERYONE`].
    pub principal: String,
    /// An IP address, a network, or [`ANY`].
    pub host: String,
    pub operation: Operation,
    /// Otherwise it allows.
    pub denies: bool,
}

/// Which names a rule is for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Pattern {
    /// That one, or with [`ANY`] all.
    Literal(String),
    /// All that begin so.
    Prefixed(String),
}

impl Pattern {
    pub fn name(&self) -> &str {
        let (Pattern::Literal(name) | Pattern::Prefixed(name)) = self;
        name
    }

    /// Whether it is for that name.
    pub fn covers(&self, name: &str) -> bool {
        match self {
            Pattern::Literal(own) => own == ANY || own == name,
            Pattern::Prefixed(beginning) => name.starts_with(beginning.as_str()),
        }
    }
}

impl Rule {
    /// Whether it is about that user at that address.
    pub fn is_for(&self, principal: &Principal, address: IpAddr) -> bool {
        let is_theirs = self.principal == EVERYONE || self.principal == principal.as_text();
        is_theirs && hosts::covers(&self.host, address)
    }

    /// Whether it says anything about that operation.
    pub fn is_about(&self, operation: Operation) -> bool {
        self.operation.covers(operation, self.denies)
    }
}

/// As people read it: `User:ann may Read Topic a- (prefixed) from *`.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (may, name) = (
            if self.denies { "may not" } else { "may" },
            self.pattern.name(),
        );
        let principal = &self.principal;
        let (operation, resource) = (self.operation, self.resource);
        write!(f, "{principal} {may} {operation:?} {resource:?} {name}")?;
        if matches!(self.pattern, Pattern::Prefixed(_)) {
            f.write_str(" (prefixed)")?;
        }
        match &*self.host {
            ANY => Ok(()),
            host => write!(f, " from {host}"),
        }
    }
}
