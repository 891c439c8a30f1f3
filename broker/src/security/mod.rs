//! Authentication and authorization.
//!
//! The principal of a client certificate is derived from its subject by [`PrincipalMapper`]. An
//! unauthenticated client is [`Principal::anonymous`]. The API table lists the [`Permission`]s that each
//! request needs, and the [`Authorizer`] checks them against the ACLs ([`Rule`]).

mod authorizer;
pub mod oauth;
pub mod sasl;
pub mod tokens;

pub use authorizer::{Authorizer, Decision, Reason};
