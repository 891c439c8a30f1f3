//! MQTT sessions and their stored state. A session has one owner at a time, which is either a
//! connection or a broker that acts for a connection that has ended.

mod absence;
pub mod discards;
pub mod groups;
mod owned;
mod ownership;
pub mod rewind;
pub mod state;
mod subscriptions;

pub use owned::{Session, key};
pub use ownership::{TAKE_OVER, reap_sessions, take_over};
