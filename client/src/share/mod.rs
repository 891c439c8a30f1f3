//! Share groups (KIP-932): a topic consumed as a queue, in which one member holds each record until
//! it acknowledges it.
//!
//! `job` is an acquired record, `worker` runs handlers, and `engine` is the background task behind
//! both. The engine decides on plain data: `in_flight` tracks acquired records, `acks` their
//! acknowledgements, `session` the share session with one leader, and `prefetch` how much to fetch.
//! `member` maintains the membership, `request` sends one request, `records` decodes the response,
//! and `ready` queues jobs for callers.

mod acks;
mod config;
mod engine;
mod in_flight;
mod job;
mod member;
mod prefetch;
mod ready;
mod records;
mod request;
mod session;
#[cfg(test)]
mod tests;
mod worker;

pub use config::ShareConfig;
pub use job::{Acknowledgement, Job};
pub use worker::{Verdict, Worker};

use crate::cluster::Cluster;
use crate::config::ClientConfig;
use crate::durations::cap_all;
use crate::error::{Error, Result};
use config::ErrorHook;
use engine::Engine;
use ready::Ready;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

/// Consumes records as a member of a share group. A member holds each record until it acknowledges
/// it or the acquisition lock expires. Any number of members can share a partition, without
/// ordering guarantees.
///
/// Any number of tasks may wait for jobs from one consumer. [`Worker`] runs the whole loop for a
/// handler.
///
/// ```no_run
/// # async fn example() -> tidelog_client::Result<()> {
/// use tidelog_client::{ClientConfig, ShareConfig, ShareConsumer};
///
/// let cluster = ClientConfig::new("localhost:9092");
/// let consumer = ShareConsumer::new(cluster, ShareConfig::new("mailers"), ["emails"]).await?;
/// loop {
///     let job = consumer.next().await?;
///     match send(&job).await {
///         Ok(()) => job.ack(),
///         Err(_) if job.deliveries() < 3 => job.retry(),
///         Err(_) => job.reject(),
///     };
/// }
/// # }
/// # async fn send(_: &tidelog_client::ConsumerRecord) -> Result<(), String> { Ok(()) }
/// ```
///
/// [`ShareConsumer::close`] releases the acquired records and leaves the group. Dropping the
/// consumer does the same in the background, provided that the runtime keeps running.
#[derive(Debug)]
pub struct ShareConsumer {
    ready: Arc<Ready>,
    engine: Mutex<Option<JoinHandle<()>>>,
    hook: ErrorHook,
}

impl ShareConsumer {
    /// Joins the share group with a subscription to these topics. Topics that do not exist yet are
    /// read once they are created.
    ///
    /// The group config `share.auto.offset.reset` determines where a new group starts: at the end
    /// of the topic, unless it is set to `earliest`.
    ///
    /// # Errors
    /// [`Error::NoBroker`] if no bootstrap server responds; [`Error::Config`] if the configuration
    /// is invalid or `topics` is empty.
    ///
    /// # Cancel safety
    /// This method is cancel safe. If it is cancelled, the consumer has not joined the group.
    pub async fn new<T: Into<String>>(
        client: ClientConfig,
        config: ShareConfig,
        topics: impl IntoIterator<Item = T>,
    ) -> Result<ShareConsumer> {
        config.check()?;
        let mut config = config;
        cap_all([&mut config.wait_max]);
        let topics: Vec<String> = topics.into_iter().map(Into::into).collect();
        if topics.is_empty() {
            return Err(Error::Config {
                setting: "topics",
                reason: "must not be empty".to_owned(),
            });
        }
        let cluster = Cluster::connect(client).await?;
        let ready = Arc::new(Ready::default());
        let hook = config.hook.clone();
        let engine = Engine::new(cluster, config, ready.clone(), topics);
        Ok(ShareConsumer {
            ready,
            engine: Mutex::new(Some(crate::tasks::spawn(engine.run()))),
            hook,
        })
    }

    /// Waits for the next record. Continues across leader changes and lost connections.
    ///
    /// # Errors
    /// [`Error::Timeout`] if no broker was reachable for the call timeout; [`Error::DamagedBatch`]
    /// for undecodable records, which are released; and any non-retriable error. The next call
    /// resumes where this one stopped, except after [`ShareConsumer::close`].
    ///
    /// # Cancel safety
    /// This method is cancel safe. A record that was fetched for a cancelled call goes to the next
    /// call, or back to the group.
    pub async fn next(&self) -> Result<Job> {
        self.ready.next(1).await
    }

    /// Like [`ShareConsumer::next`], for a caller with capacity for `count` jobs.
    async fn next_with_capacity(&self, count: usize) -> Result<Job> {
        self.ready.next(count).await
    }

    /// Stops fetching, sends pending acknowledgements, releases the remaining records and leaves
    /// the group. Brokers that cannot be reached within ten seconds, or a shorter call timeout,
    /// detect the departure by themselves.
    ///
    /// On Tidelog brokers, a record that was only prefetched uses up no delivery.
    ///
    /// # Cancel safety
    /// If the call is cancelled, closing continues in the background while the runtime keeps running.
    /// Another call waits for it.
    pub async fn close(&self) {
        self.ready.close();
        let mut engine = self.engine.lock().await;
        if let Some(task) = engine.as_mut() {
            // The task returns no result.
            let _ = task.await;
            *engine = None;
        }
    }
}

impl Drop for ShareConsumer {
    fn drop(&mut self) {
        self.ready.close();
    }
}
