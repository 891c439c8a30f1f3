//! Feeds, which read the newest records of each Kafka topic that has subscribers at this broker. A
//! topic is read once for all of its subscribers.

mod fanout;

pub use fanout::{End, Next};

use crate::layout::DOCUMENT;
use crate::server::Core;
use fanout::Fanout;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tidelog_messaging::{Result, Scanned, Selection, Topic};
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

/// How often a feed looks for new partitions and a new layout, and retries a partition without a
/// leader.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub struct Feeds {
    core: Arc<dyn Core>,
    by_topic: Mutex<HashMap<[u8; 16], Weak<Feed>>>,
    buffered_bytes: Arc<AtomicUsize>,
}

/// The reader of one topic. Its task ends when its last subscriber leaves.
struct Feed {
    topic: Arc<Topic>,
    fanout: Arc<Mutex<Fanout>>,
    task: AbortHandle,
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Feeds {
    pub fn new(core: Arc<dyn Core>) -> Arc<Feeds> {
        Arc::new(Feeds {
            core,
            by_topic: Mutex::default(),
            buffered_bytes: Arc::default(),
        })
    }

    /// Subscribes to the topic's feed, and starts the feed at `ends` if there is none. `wake` is
    /// notified whenever [`Tap::next`] has something new.
    pub fn tap(&self, topic: &Topic, ends: &[i64], wake: Arc<Notify>) -> Tap {
        let mut by_topic = self.by_topic.lock();
        let feed = by_topic
            .get(&topic.id)
            .and_then(Weak::upgrade)
            .filter(|feed| feed.topic.recovery >= topic.recovery)
            .unwrap_or_else(|| {
                let topic = Arc::new(topic.clone());
                let fanout = Arc::new(Mutex::new(Fanout::new(ends, self.buffered_bytes.clone())));
                fanout
                    .lock()
                    .set_layout(self.core.document_version(DOCUMENT));
                let (core, followed, shared) = (self.core.clone(), topic.clone(), fanout.clone());
                let attempt =
                    move || follow(core.clone(), followed.clone(), shared.clone()).boxed();
                let task =
                    tokio::spawn(self.core.repeat("mqtt-feed", Box::new(attempt))).abort_handle();
                let feed = Arc::new(Feed {
                    topic,
                    fanout,
                    task,
                });
                by_topic.retain(|_, feed| feed.strong_count() > 0);
                by_topic.insert(feed.topic.id, Arc::downgrade(&feed));
                feed
            });
        drop(by_topic);
        let id = feed.fanout.lock().join(wake);
        Tap { feed, id }
    }
}

/// Reads the records of a partition from `position` on. It then waits for the metadata, so that
/// this broker knows the layout under which the records were written.
async fn read(core: &dyn Core, of: (&Topic, usize), position: i64) -> Result<Scanned> {
    let scanned = core.scan(of, position..i64::MAX, Selection::All).await?;
    if !scanned.records.is_empty() {
        core.await_metadata().await?;
    }
    Ok(scanned)
}

async fn follow(core: Arc<dyn Core>, topic: Arc<Topic>, fanout: Arc<Mutex<Fanout>>) {
    let mut tails = JoinSet::new();
    while let Some(current) = core
        .find_topic(&topic.name)
        .filter(|current| current.id == topic.id)
    {
        if current.recovery > topic.recovery {
            return fanout.lock().close(End::TopicRecovered);
        }
        fanout.lock().set_layout(core.document_version(DOCUMENT));
        for partition in tails.len()..current.partitions {
            let mut position = fanout.lock().open(partition);
            let (core, topic, fanout) = (core.clone(), topic.clone(), fanout.clone());
            tails.spawn(async move {
                loop {
                    match read(&*core, (&topic, partition), position).await {
                        Ok(scanned) => {
                            position = scanned.offsets.end;
                            fanout.lock().set_layout(core.document_version(DOCUMENT));
                            fanout.lock().distribute(partition, scanned);
                            tokio::task::yield_now().await;
                        }
                        Err(_) => sleep(CHECK_INTERVAL).await,
                    }
                }
            });
        }
        sleep(CHECK_INTERVAL).await;
        if let Some(Err(error)) = tails.try_join_next()
            && error.is_panic()
        {
            std::panic::resume_unwind(error.into_panic());
        }
    }
    fanout.lock().close(End::TopicDeleted);
}

/// One session's subscription to a feed.
pub struct Tap {
    feed: Arc<Feed>,
    id: u64,
}

impl Tap {
    pub fn topic(&self) -> &Arc<Topic> {
        &self.feed.topic
    }

    /// Adds a filter, which selects the records from the offsets `starts` on.
    pub fn add_filter(&self, filter: &str, starts: &[i64]) {
        self.feed.fanout.lock().add_filter(self.id, filter, starts);
    }

    pub fn remove_filter(&self, filter: &str) {
        self.feed.fanout.lock().remove_filter(self.id, filter);
    }

    /// Returns the selection with which a scan of the log finds the records for this tap's filters.
    pub fn selection(&self) -> Selection {
        self.feed.fanout.lock().selection(self.id)
    }

    /// Moves each cursor over the records that no filter has selected. `layout` is the session's
    /// version of the layout. If the feed has seen a later version, the cursors stay where they
    /// are, because the session may then need other filters or another order.
    pub fn skip(&self, cursors: &mut Vec<i64>, layout: Option<u64>) {
        let mut fanout = self.feed.fanout.lock();
        if layout >= fanout.layout() {
            fanout.skip(self.id, cursors);
        }
    }

    /// Returns whether the cursors have passed all records that the feed has read.
    pub fn is_at_end(&self, cursors: &[i64]) -> bool {
        self.feed.fanout.lock().is_at_end(cursors)
    }

    /// Returns the record or the event that follows the cursors. The caller must move the cursor
    /// over a record before it calls this method again, or calls [`Tap::skip`].
    pub fn next(&self, cursors: &mut Vec<i64>, layout: Option<u64>) -> Option<Next> {
        let mut fanout = self.feed.fanout.lock();
        match layout >= fanout.layout() {
            true => fanout.next(self.id, cursors),
            false => Some(Next::Outdated),
        }
    }
}

impl Drop for Tap {
    fn drop(&mut self) {
        self.feed.fanout.lock().leave(self.id);
    }
}
