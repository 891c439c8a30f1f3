//! Validates a series of changes, each of which may depend on the earlier ones, and says what they would
//! bring about.

use crate::catalog::{Binding, Exchange, Policy, QueueDefinition, QueueSettings};
use crate::plans::PlanResponse;
use crate::{Client, DeleteConditions, Result, SeekTarget, Table, User};
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;

/// The parts of a new topic that differ from the defaults.
pub struct TopicOptions {
    pub partitions: Option<i32>,
    pub replication_factor: Option<i16>,
    pub settings: BTreeMap<String, String>,
}

/// A change of a queue's messages, which only the leaders of its partitions can judge.
pub enum MessageChange {
    Purge { includes_dead_letters: bool },
    Seek(SeekTarget),
}

/// Makes changes to a private copy of the metadata. Each method fails as the real change would, and may
/// block the thread.
///
/// The methods authorize the changes of queues, exchanges and bindings. The caller authorizes the others.
pub trait DryRun: Send {
    fn create_topic(&mut self, name: &str, options: TopicOptions) -> Result<()>;
    fn add_partitions(&mut self, topic: &str, total: i32) -> Result<()>;
    fn delete_topic(&mut self, name: &str) -> Result<()>;
    fn create_namespace(&mut self, client: &Client) -> Result<()>;
    fn set_policy(&mut self, client: &Client, policy: &Policy) -> Result<()>;
    fn create_queue(
        &mut self,
        client: &Client,
        definition: &QueueDefinition,
        topic_settings: BTreeMap<String, String>,
    ) -> Result<()>;
    /// Returns the declared settings of a queue, if the client may change them.
    fn alterable_settings(&self, client: &Client, name: &str) -> Result<QueueSettings>;
    fn alter_queue(&mut self, client: &Client, name: &str, settings: &QueueSettings) -> Result<()>;
    fn set_queue_attributes(
        &mut self,
        client: &Client,
        name: &str,
        attributes: Table,
    ) -> Result<()>;
    fn delete_queue(
        &mut self,
        client: &Client,
        name: &str,
        conditions: DeleteConditions,
    ) -> Result<()>;
    fn change_messages(&mut self, client: &Client, name: &str, change: MessageChange);
    fn create_exchange(&mut self, client: &Client, exchange: &Exchange) -> Result<()>;
    fn delete_exchange(&mut self, client: &Client, name: &str) -> Result<()>;
    fn set_binding(&mut self, client: &Client, binding: &Binding, is_bound: bool) -> Result<()>;
    /// Compares the copy with the real metadata. It fails with the refusals that depend on a queue's
    /// messages or consumers.
    fn effects(self: Box<Self>, viewer: User) -> BoxFuture<'static, Result<PlanResponse>>;
}
