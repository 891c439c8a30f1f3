//! Who asks, and what they may do.
//!
//! Who has shown a certificate is the user that [`NameRules`] make of its name; whoever has not
//! proved to be anybody is [`Principal::anonymous`]. The table of APIs says which [`Right`]s each
//! request needs, and [`AccessControl`] decides by [`Rule`]s whether somebody has them.

mod access_control;
pub mod bearer;
pub mod sasl;
pub mod tokens;

pub use access_control::{AccessControl, Decision, Reason};
