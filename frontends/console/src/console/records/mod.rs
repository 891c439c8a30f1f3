//! Records of a topic, for people.
//!
//! [`spans`] finds out which offsets are meant, [`cursor`] reads one partition in either direction,
//! [`walk`] joins all of them to pages, and [`search`] goes through them with a [`filter`]. What
//! comes of it is made text by [`shown`], and lines of lists by [`row`].

mod condition;
pub mod cursor;
pub mod filter;
mod indent;
#[cfg(test)]
mod model;
mod path;
pub mod row;
pub mod search;
pub mod shown;
pub mod spans;
pub mod walk;

use tidelog_client::{Compression, ConsumerRecord};

/// A record, with what is known of its batch.
#[derive(Debug, Clone)]
pub struct Found {
    pub record: ConsumerRecord,
    /// None where it is not known here.
    pub compression: Option<Compression>,
    /// Its time is when the broker got it.
    pub has_append_time: bool,
}
