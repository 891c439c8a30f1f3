//! Parses the values that people write in settings, flags and forms: addresses, sizes, durations,
//! times, positions in a partition and quotas. Brokers, the client, commands and the console share
//! these parsers, so a value means the same everywhere. [`text`] reads the files that people
//! write. [`clock`] and [`backoff`] are the times that all of them
//! use, [`cold`] sorts what they list, [`numbers`] formats what they count, and [`escape`] makes users' text
//! safe to show. [`problems`] and [`sentences`] let programs decide about an error that another program reports.
//!
//! This crate depends on no other crate of the workspace. The feature `date-time` adds the modules
//! that need a calendar.

#![warn(missing_docs)]

pub mod address;
pub mod backoff;
pub mod clock;
pub mod cold;
#[cfg(feature = "date-time")]
pub mod date_time;
pub mod escape;
pub mod hosts;
pub mod mqtt_routes;
pub mod numbers;
#[cfg(feature = "date-time")]
pub mod position;
pub mod problems;
pub mod quota;
pub mod sentences;
pub mod text;
pub mod units;
