//! Tests of the messaging core on brokers that run in this process, without a client protocol.

mod definitions;
mod messaging;
