//! The changes of the catalog that are described in RabbitMQ's terms. The AMQP adapter knows those
//! terms, and serves the broker's own requests with this trait, whether or not it has a listener.

use crate::{Client, DryRun, Messaging, Result};
use futures_util::future::BoxFuture;
use std::sync::Arc;
pub use tidelog_proto_inspection::validation::{Step, StepKind};

/// Each step must satisfy [`Step::is_amqp`], and the client must be in the step's namespace.
pub trait AmqpSteps: Send + Sync {
    fn validate(
        &self,
        core: &dyn Messaging,
        run: &mut dyn DryRun,
        client: &Client,
        step: &Step,
    ) -> Result<()>;

    fn execute<'a>(
        &self,
        core: Arc<dyn Messaging>,
        client: &'a Client,
        step: &'a Step,
    ) -> BoxFuture<'a, Result<()>>;

    /// Returns the entries of all namespaces that the user may describe, as JSON.
    fn definitions(&self, core: Arc<dyn Messaging>, client: &Client) -> String;

    /// Returns the queues that these changes of policies would let discard messages, as JSON.
    fn shortened_by(&self, core: &dyn Messaging, client: &Client, policies: &[Step]) -> String;
}
