//! Reading as a member of a consumer group: its partitions come and go, and it commits what is
//! printed.

use anyhow::Result;
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{
    Assignor, ClientConfig, Committer, Consumer, Error, GroupConfig, RebalanceHook, TopicPartition,
    WaitHook,
};
use tokio::sync::Notify;
use tokio::time::sleep;

/// A process that was killed keeps its partitions from the others for so long.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Members that keep reading while others join give partitions away in a second round, after a
/// heartbeat or two: nobody is left out before that.
const LEFT_OUT_AFTER: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A new group waits for members for three seconds (`group.initial.rebalance.delay.ms`): that is
/// nothing to tell of.
const JOIN_PATIENCE: Duration = Duration::from_secs(8);

/// A member that shares an assignor with every other client, and commits when told only.
pub fn config(group: &str) -> GroupConfig {
    GroupConfig::new(group)
        .with_assignors(Assignor::ALL)
        .with_session_timeout(SESSION_TIMEOUT)
        .with_auto_commit(None)
}

/// Tells as other commands do what it waits for, but later.
#[derive(Debug)]
struct Patient(Arc<dyn WaitHook>);

impl WaitHook for Patient {
    fn patience(&self) -> Duration {
        JOIN_PATIENCE
    }

    fn waits(&self, waited: Duration, cause: &Error) {
        self.0.waits(waited, cause);
    }
}

/// The same cluster, for a member.
pub fn client(client: ClientConfig) -> ClientConfig {
    match client.wait_hook.clone() {
        Some(hook) => client.with_wait_hook(Arc::new(Patient(hook))),
        None => client,
    }
}

pub struct Member {
    committer: Committer,
    changes: Arc<Notify>,
}

/// Tells that partitions have come or gone.
struct Changes(Arc<Notify>);

impl RebalanceHook for Changes {
    fn assigned(&mut self, _: &[TopicPartition]) {
        self.0.notify_one();
    }

    fn revoked<'a>(&'a mut self, _: &'a [TopicPartition], _: &'a Committer) -> BoxFuture<'a, ()> {
        self.0.notify_one();
        Box::pin(async {})
    }

    fn lost(&mut self, _: &[TopicPartition]) {
        self.0.notify_one();
    }
}

impl Member {
    /// Begins to join the group that `consumer` is configured for.
    pub async fn join(consumer: &mut Consumer, topics: Vec<String>) -> Result<Member> {
        let changes = Arc::new(Notify::new());
        consumer.set_rebalance_hook(Changes(changes.clone()));
        consumer.subscribe(topics).await?;
        let committer = consumer.committer()?;
        Ok(Member { committer, changes })
    }

    /// Waits until partitions come or go; for ever without a group.
    pub async fn changed(member: Option<&Member>) {
        match member {
            Some(member) => member.changes.notified().await,
            None => pending().await,
        }
    }

    /// Waits until the group has left this member without partitions for a while; for ever without
    /// a group. To be asked only while there are none.
    pub async fn left_out(member: Option<&Member>) {
        let Some(member) = member else {
            return pending().await;
        };
        let mut without = Duration::ZERO;
        while without < LEFT_OUT_AFTER {
            sleep(LOOK_EVERY).await;
            // While the group still waits for others, nobody has anything.
            without = match member.committer.generation() {
                Some(_) => without + LOOK_EVERY,
                None => Duration::ZERO,
            };
        }
    }

    /// The group goes on at `next`.
    pub async fn commit(&self, place: &TopicPartition, next: i64) -> Result<()> {
        let offsets = BTreeMap::from([(place.clone(), next)]);
        match self.committer.commit(&offsets).await {
            Err(Error::Rebalanced { .. }) => {
                eprintln!(
                    "tidelog: {place} went to another member before offset {next} was committed; \
                     some of its records may be read again"
                );
                Ok(())
            }
            done => Ok(done?),
        }
    }
}
