//! Reads the layout from the metadata, and adds generations and cuts to it.

use super::history::offset_of;
use super::{DOCUMENT, Layout};
use crate::codec::Reason;
use crate::failure::{Failure, Result};
use crate::routes::Routes;
use crate::server::Core;
use crate::session::state::Offsets;
use futures_util::future::try_join_all;
use parking_lot::RwLock;
use prost::Message as _;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tidelog_messaging::{Document, Topic};
use tidelog_values::clock::now_ms;
use tokio::time::timeout;

/// The time for which earlier routes still apply to new records. A write that arrives later is not
/// acknowledged.
const CLOSE_AFTER_MS: i64 = 60_000;
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// The inputs that have determined the partition of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Placement {
    pub generation: u64,
    /// The number of partitions of the topic, or 0 if an earlier attempt has determined the
    /// partition.
    pub partitions: usize,
}

enum Change {
    /// Makes this broker's routes those of the cluster.
    Adopt,
    /// Closes the earlier generations, if they have been open for long enough.
    Close,
    /// Records a cut before this broker writes to the topic.
    CutBefore(Topic),
    /// Records a cut after the records of a partition up to this offset.
    CutAfter(Topic, usize, i64),
}

pub struct Layouts {
    core: Arc<dyn Core>,
    configured: Routes,
    cached: RwLock<Arc<Layout>>,
    /// Whether this broker has recorded its routes. It does so only once, so that the routes of the
    /// broker that started last prevail.
    has_adopted: AtomicBool,
    /// The latest version that all live brokers are known to have.
    announced: AtomicU64,
    changing: tokio::sync::Mutex<()>,
}

fn unavailable(reason: &str) -> Failure {
    let text = format!("cannot record a change of the routes or partitions: {reason}");
    Failure::new(Reason::UNAVAILABLE, text)
}

impl Layouts {
    pub fn new(core: Arc<dyn Core>, configured: Routes) -> Arc<Layouts> {
        Arc::new(Layouts {
            core,
            cached: RwLock::new(Arc::new(Layout::new(None, &configured))),
            configured,
            has_adopted: AtomicBool::new(false),
            announced: AtomicU64::new(0),
            changing: tokio::sync::Mutex::default(),
        })
    }

    pub fn is_current(&self, layout: &Layout) -> bool {
        layout.version == self.core.document_version(DOCUMENT)
    }

    pub fn current(&self) -> Arc<Layout> {
        let cached = self.cached.read().clone();
        if self.is_current(&cached) {
            return cached;
        }
        let layout = Arc::new(Layout::new(self.core.document(DOCUMENT), &self.configured));
        *self.cached.write() = layout.clone();
        layout
    }

    /// Records this broker's routes as those of the cluster, once the broker has the metadata.
    /// Only a broker with MQTT listeners calls this method.
    pub async fn adopt(self: &Arc<Self>) -> Result<()> {
        if !self.has_adopted.load(Ordering::Acquire) && self.current().version.is_some() {
            self.change(Change::Adopt).await?;
        }
        Ok(())
    }

    pub async fn close_generations(self: &Arc<Self>) -> Result<()> {
        if self.needs(&Change::Close, &self.current()) {
            self.change(Change::Close).await?;
        }
        Ok(())
    }

    /// Returns whether a write may go to the topic now. If not, the caller must first call
    /// [`Layouts::prepare`].
    pub fn admits(&self, layout: &Layout, topic: &Topic) -> bool {
        let is_announced = || layout.version <= Some(self.announced.load(Ordering::Acquire));
        self.is_current(layout)
            && (!layout.is_recorded()
                || (layout.orders(topic) && (layout.cuts().is_empty() || is_announced())))
    }

    pub async fn prepare(self: &Arc<Self>, topic: Topic) -> Result<()> {
        self.change(Change::CutBefore(topic)).await
    }

    /// Checks that the placement of a write still applies, and records a cut after the write if it
    /// does not.
    ///
    /// The caller must call this method after the records before `end` are committed, and before it
    /// acknowledges them. If the placement is unchanged at that point, the records were committed
    /// before any cut for a later placement.
    pub async fn confirm(
        self: &Arc<Self>,
        (topic, partition): (&Topic, usize),
        placement: Placement,
        end: i64,
    ) -> Result<()> {
        let current = self.core.find_topic(&topic.name);
        let Some(current) = current.filter(|current| current.id == topic.id) else {
            return Ok(());
        };
        if (self.current().generation(), current.partitions)
            == (placement.generation, placement.partitions)
        {
            return Ok(());
        }
        self.change(Change::CutAfter(current, partition, end))
            .await?;
        let is_too_late = self.current().former().any(|(generation, _)| {
            generation.number == placement.generation
                && generation.is_closed
                && end > offset_of(&generation.ends, &topic.id, partition)
        });
        if is_too_late {
            let text = "mqtt.routes has changed during the publish";
            return Err(Failure::new(Reason::UNAVAILABLE, text));
        }
        Ok(())
    }

    fn needs(&self, change: &Change, layout: &Layout) -> bool {
        match change {
            Change::Adopt => {
                !self.has_adopted.load(Ordering::Acquire)
                    && (!layout.is_recorded() || layout.routes().text() != self.configured.text())
            }
            Change::Close => {
                let last = layout.history.generations.last();
                layout.former().any(|(generation, _)| !generation.is_closed)
                    && last.is_some_and(|last| now_ms() - last.started_ms >= CLOSE_AFTER_MS)
            }
            Change::CutBefore(topic) => layout.is_recorded() && !layout.orders(topic),
            Change::CutAfter(topic, partition, end) => {
                !layout.has_cut_after((topic, *partition), *end)
            }
        }
    }

    /// Applies a change, and resolves when all live brokers have a layout that no longer needs it.
    async fn change(self: &Arc<Self>, change: Change) -> Result<()> {
        let this = self.clone();
        // The change runs as a task, so that the holder of the lock makes progress even while its
        // connection waits for something else.
        let task = tokio::spawn(timeout(CHANGE_TIMEOUT, async move {
            let _turn = this.changing.lock().await;
            while !this.try_change(&change).await? {}
            if matches!(change, Change::Adopt) {
                this.has_adopted.store(true, Ordering::Release);
            }
            Ok::<_, Failure>(())
        }));
        let changed = task.await?.map_err(|_| unavailable("it has timed out"))?;
        changed.map_err(|failure| unavailable(&failure.text))
    }

    /// Makes one attempt to apply a change. Returns `false` if another broker has changed the
    /// layout first.
    async fn try_change(&self, change: &Change) -> Result<bool> {
        self.core.await_metadata().await?;
        let layout = self.current();
        let names: BTreeSet<&str> = match change {
            Change::Adopt if layout.is_recorded() => self.configured.topics().collect(),
            Change::Adopt => BTreeSet::new(),
            _ => layout.open_topics(),
        };
        let topics: Vec<Topic> = names
            .into_iter()
            .filter_map(|name| self.core.find_topic(name))
            .collect();
        // After this wait, every live broker has this layout, and therefore notices a write that
        // has followed an earlier one.
        self.core.await_live_brokers().await;
        let mut version = layout.version.unwrap_or(0);
        if self.needs(change, &layout) {
            let (mut history, ends) = (layout.history.clone(), self.ends(&topics).await?);
            match change {
                Change::Adopt => history.add_generation(self.configured.text(), ends, now_ms()),
                Change::Close => history.close_generations(ends),
                Change::CutBefore(_) | Change::CutAfter(..) => history.add_cut(ends),
            }
            version += 1;
            let value = history.encode_to_vec().into();
            if !self
                .core
                .replace_document(DOCUMENT, Document { version, value })
                .await?
            {
                return Ok(false);
            }
            if matches!(change, Change::Adopt) && layout.is_recorded() {
                let (old, new) = (layout.routes().text(), self.configured.text());
                tracing::info!("changed mqtt.routes from {old:?} to {new:?} for all brokers");
            }
        }
        self.announced.fetch_max(version, Ordering::AcqRel);
        Ok(true)
    }

    async fn ends(&self, topics: &[Topic]) -> Result<Vec<Offsets>> {
        let mut all = Vec::new();
        for topic in topics {
            let ends = (0..topic.partitions).map(|partition| self.core.log_end((topic, partition)));
            all.push(Offsets::new(topic, try_join_all(ends).await?));
        }
        Ok(all)
    }
}
