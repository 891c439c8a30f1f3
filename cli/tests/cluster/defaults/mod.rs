//! Default settings and plain commands lose nothing, and let no stranger in.

mod clones;
mod data;
mod durability;
mod queues;
mod security;
