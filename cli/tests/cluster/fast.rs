//! The cluster tests without those marked `#[slow]`.

// Only slow tests use some of the items. The target `cluster` reports those that no test uses.
#![allow(dead_code, unused_imports, unused_macros)]

include!("main.rs");
