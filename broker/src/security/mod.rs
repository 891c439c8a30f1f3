//! Authentication and authorization.
//!
//! The principal of a client certificate is derived from its subject by [`NameRules`]. An
//! unauthenticated client is [`Principal::anonymous`]. The API table lists the [`Right`]s that each
//! request needs, and the [`Authorizer`] checks them against the ACLs ([`Rule`]).

mod access_control;
pub mod bearer;
pub mod sasl;
pub mod tokens;

pub use access_control::{AccessControl, Decision, Reason};
