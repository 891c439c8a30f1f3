//! ACLs as plain data: principals, resources, operations, filters and the index that finds the ACLs
//! of a resource. The metadata image holds them, and [`crate::security`] authorizes with them.

mod principal;
mod rights;
mod rule;
mod rule_filter;
mod rule_index;
mod shared_map;
mod shared_set;

pub use principal::Principal;
pub use rights::{CLUSTER, Operation, ResourceType, Right};
pub use rule::{ANY, EVERYONE, Pattern, Rule};
pub use rule_filter::{Patterns, RuleFilter};
pub use rule_index::{RuleIndex, Rules, Verdict};
