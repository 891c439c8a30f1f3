//! What the adapters for AMQP 0-9-1, AMQP 1.0 and STOMP share, so that a queue or a topic is the same
//! in all three.
//!
//! | Module | Job |
//! |---|---|
//! | [`error`], [`arguments`] | RabbitMQ's error texts and declarations |
//! | [`destination`] | queues that are created on first use, and subscriptions to exchanges |
//! | [`activemq`] | the names of composite destinations, virtual topics and wildcard queues |
//! | [`ineffective`] | a warning for each argument or header that has no effect here |
//! | [`service_bus`] | how the catalog stores the entities of Azure Service Bus |
//! | [`composite`] | a consumer of one queue or of several |
//! | [`subscriber`] | a consumer whose deliveries follow the speed of its socket |

pub mod activemq;
pub mod arguments;
pub mod composite;
pub mod destination;
pub mod error;
pub mod ineffective;
pub mod service_bus;
pub mod subscriber;

/// The RabbitMQ version whose behaviour clients can expect.
pub const RABBITMQ_VERSION: &str = "4.2.0";
