//! Authentication and authorization.
//!
//! The principal of a client certificate is derived from its subject by [`NameRules`]. An
//! unauthenticated client is [`Principal::anonymous`]. The API table lists the [`Right`]s that each
//! request needs, and the [`Authorizer`] checks them against the ACLs ([`Rule`]).

mod access_control;
mod audit;
pub mod bearer;
mod escape;
mod java_pattern;
mod name_rules;
mod principal;
mod rights;
mod rule;
mod rule_filter;
mod rule_index;
pub mod sasl;
mod shared_map;
mod shared_set;
pub mod tokens;

pub use access_control::{AccessControl, Decision, Reason};
pub use audit::{Audit, Change, Counts as AuditCounts};
pub use escape::printable;
pub use name_rules::NameRules;
pub use principal::Principal;
pub use rights::{CLUSTER, Operation, Resource, Right};
pub use rule::{ANY, EVERYONE, Pattern, Rule};
pub use rule_filter::{Patterns, RuleFilter};
pub use rule_index::Rules;
