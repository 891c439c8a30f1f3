//! The code that the adapters for AMQP 0-9-1, AMQP 1.0 and STOMP share, so that a queue or a topic
//! behaves the same in all three.
//!
//! # Specification
//!
//! This crate implements no wire protocol. It implements the conventions that three brokers add to
//! those protocols: the declarations and error texts of the RabbitMQ release in
//! [`RABBITMQ_VERSION`], the destination names of ActiveMQ Classic in its default configuration,
//! and the entities of Azure Service Bus. The documentation of those brokers is its specification.
//!
//! # Concepts
//!
//! | Broker | Its concept | The messaging core |
//! |---|---|---|
//! | RabbitMQ | declaration, with its arguments | an entry of the catalog, with its settings |
//! | RabbitMQ | reply code and text | an error of the core |
//! | ActiveMQ | queue | a queue that is created on first use |
//! | ActiveMQ | topic | a routing key of the exchange `amq.topic` |
//! | ActiveMQ | subscription, or queue of a virtual topic | a queue that is bound to `amq.topic` |
//! | ActiveMQ | composite destination | one copy, consumer or binding for each member |
//! | Service Bus | queue | a queue, and the queue `NAME.dlq` for its dead letters |
//! | Service Bus | topic | a queue that forwards to the exchange of the same name |
//! | Service Bus | subscription | a queue that is bound to that exchange |
//! | Service Bus | rule | one of those bindings |
//!
//! # Modules
//!
//! | Module | Job |
//! |---|---|
//! | [`error`] | Defines RabbitMQ's reply codes and error texts. |
//! | [`arguments`] | Translates declarations of queues and exchanges to the catalog and back. |
//! | [`destination`] | Creates queues on first use, and subscriptions to exchanges. |
//! | [`activemq`] | Recognizes composite destinations, virtual topics and wildcard queues. |
//! | [`ineffective`] | Logs a warning for each argument or header that has no effect here. |
//! | [`service_bus`] | Maps the entities of Azure Service Bus to the catalog. |
//! | [`subscriber`] | Consumes a queue at the speed of the adapter's socket. |
//! | [`composite`] | Consumes the queues of a composite destination as if they were one. |
//!
//! # Dependencies
//!
//! This crate reaches the broker only through the traits of [`tidelog_messaging`]. It may also use
//! the crates in `proto/`, but not the broker's implementation or an adapter.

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
