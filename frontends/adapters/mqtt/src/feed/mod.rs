//! Reads the tail of each Kafka topic that has subscribers at this broker, once for all of them.

mod fanout;

pub use fanout::{End, Next};

use fanout::Fanout;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tidelog_messaging::{Selection, Topic, Topics};
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

/// How often a feed looks for new partitions, and retries a partition without a leader.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub struct Feeds {
    core: Arc<dyn Topics>,
    by_topic: Mutex<HashMap<[u8; 16], Weak<Feed>>>,
    buffered_bytes: Arc<AtomicUsize>,
}

/// Ends with its last subscriber.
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
    pub fn new(core: Arc<dyn Topics>) -> Arc<Feeds> {
        Arc::new(Feeds {
            core,
            by_topic: Mutex::default(),
            buffered_bytes: Arc::default(),
        })
    }

    /// A new feed starts at `ends`. `wake` is notified whenever [`Tap::next`] has something new.
    pub fn tap(&self, topic: &Topic, ends: &[i64], wake: Arc<Notify>) -> Tap {
        let mut by_topic = self.by_topic.lock();
        let feed = by_topic
            .get(&topic.id)
            .and_then(Weak::upgrade)
            .filter(|feed| feed.topic.recovery >= topic.recovery)
            .unwrap_or_else(|| {
                let topic = Arc::new(topic.clone());
                let fanout = Arc::new(Mutex::new(Fanout::new(ends, self.buffered_bytes.clone())));
                let task = tokio::spawn(follow(self.core.clone(), topic.clone(), fanout.clone()))
                    .abort_handle();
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

async fn follow(core: Arc<dyn Topics>, topic: Arc<Topic>, fanout: Arc<Mutex<Fanout>>) {
    let mut tails = JoinSet::new();
    while let Some(current) = core
        .find_topic(&topic.name)
        .filter(|current| current.id == topic.id)
    {
        if current.recovery > topic.recovery {
            return fanout.lock().close(End::TopicRecovered);
        }
        for partition in tails.len()..current.partitions {
            let mut position = fanout.lock().open(partition);
            let (core, topic, fanout) = (core.clone(), topic.clone(), fanout.clone());
            tails.spawn(async move {
                loop {
                    match core
                        .scan((&topic, partition), position..i64::MAX, Selection::All)
                        .await
                    {
                        Ok(scanned) => {
                            position = scanned.offsets.end;
                            fanout.lock().distribute(partition, scanned);
                            tokio::task::yield_now().await;
                        }
                        Err(_) => sleep(CHECK_INTERVAL).await,
                    }
                }
            });
        }
        sleep(CHECK_INTERVAL).await;
    }
    fanout.lock().close(End::TopicDeleted);
}

/// One session's place in a feed.
pub struct Tap {
    feed: Arc<Feed>,
    id: u64,
}

impl Tap {
    pub fn topic(&self) -> &Arc<Topic> {
        &self.feed.topic
    }

    /// The filter selects records from `starts` on.
    pub fn add_filter(&self, filter: &str, starts: &[i64]) {
        self.feed.fanout.lock().add_filter(self.id, filter, starts);
    }

    pub fn remove_filter(&self, filter: &str) {
        self.feed.fanout.lock().remove_filter(self.id, filter);
    }

    /// What a scan of the log must return for the filters.
    pub fn selection(&self) -> Selection {
        self.feed.fanout.lock().selection(self.id)
    }

    /// Moves each cursor over the records that no filter has selected.
    pub fn skip(&self, cursors: &mut Vec<i64>) {
        self.feed.fanout.lock().skip(self.id, cursors);
    }

    /// What follows the cursors. The caller must move the cursor over it before it calls again, or
    /// calls [`Tap::skip`].
    pub fn next(&self, cursors: &mut Vec<i64>) -> Option<Next> {
        self.feed.fanout.lock().next(self.id, cursors)
    }
}

impl Drop for Tap {
    fn drop(&mut self) {
        self.feed.fanout.lock().leave(self.id);
    }
}
