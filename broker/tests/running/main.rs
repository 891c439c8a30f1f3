//! Tests of brokers that run in this process, without a client protocol.

mod definitions;
mod messaging;
mod tasks;
