//! Verifies all replicas of this broker in the background, and has their damage repaired.
//!
//! `progress` is what survives a restart, and says when a pass is due. `pass` walks the replicas at the
//! `pace` that other work allows. [`ask_all`] serves the command and the findings.

mod pace;
mod pass;
mod progress;

use futures_util::future::join_all;
use parking_lot::Mutex;
use progress::Progress;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::rpc::{self, PeerCall};
use tidelog_proto_recovery::scrub::{Action, ScrubReport, ScrubRequest, ScrubResponse, Unrepaired};
use tidelog_replication::state_files::{self, SCRUB};
use tidelog_values::clock::now_ms;
use tokio::sync::{Notify, OnceCell};
use tokio::time::{Instant, timeout};

const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How often the schedule is checked and changed progress is saved.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub struct Scrubber {
    cluster: Arc<Cluster>,
    /// Is read from the disk when it is first needed.
    progress: OnceCell<Mutex<Progress>>,
    /// What the file holds, and when a write was last tried.
    saved: tokio::sync::Mutex<(Option<Progress>, Instant)>,
    requested: Notify,
}

impl Scrubber {
    pub fn new(cluster: &Arc<Cluster>) -> Scrubber {
        Scrubber {
            cluster: cluster.clone(),
            progress: OnceCell::new(),
            saved: tokio::sync::Mutex::new((None, Instant::now())),
            requested: Notify::new(),
        }
    }

    /// Runs the passes.
    pub async fn run(self: Arc<Self>) {
        let progress = self.load().await;
        pass::recheck(&self, progress).await;
        loop {
            let interval_ms = self.interval_ms();
            if progress.lock().begin_if_due(now_ms(), interval_ms) {
                pass::run(&self, progress).await;
                continue;
            }
            let _ = timeout(CHECK_INTERVAL, self.requested.notified()).await;
            self.save_if_due().await;
        }
    }

    /// Carries out a request for this broker.
    pub async fn handle(&self, request: ScrubRequest) -> ScrubReport {
        let progress = self.load().await;
        match request.action() {
            Action::Describe => return self.report().unwrap_or_default(),
            Action::Start => progress.lock().request(now_ms()),
            Action::SlowDown => progress.lock().slow_down(),
        }
        self.requested.notify_one();
        // The request should survive a crash, but a hanging disk must not delay the response.
        let _ = timeout(CALL_TIMEOUT / 3, self.save()).await;
        self.report().unwrap_or_default()
    }

    /// `None` until the saved progress has been read.
    pub fn report(&self) -> Option<ScrubReport> {
        let (now_ms, progress) = (now_ms(), self.current()?);
        let unrepaired = progress.damage().map(|damage| Unrepaired {
            topic: damage.topic.clone(),
            partition: damage.partition,
            offset: damage.offset,
        });
        Some(ScrubReport {
            broker: self.cluster.id.0,
            running: progress.running.as_ref().map(|pass| pass.describe()),
            ended: progress.ended.as_ref().map(|pass| pass.describe()),
            is_overdue: progress.is_overdue(now_ms, self.interval_ms()),
            repaired: progress.repaired,
            since_repair_ms: progress.repaired_ms.map(|ms| (now_ms - ms).abs()),
            unrepaired: BTreeSet::from_iter(unrepaired).into_iter().collect(),
        })
    }

    fn interval_ms(&self) -> i64 {
        self.cluster.settings().broker.log_scrub_interval_ms
    }

    /// The progress, with the latest results of all repairs.
    fn current(&self) -> Option<Progress> {
        let mut progress = self.progress.get()?.lock();
        let image = self.cluster.metadata.load();
        progress.lasting.retain(|damage| {
            let replica = damage.replica(&self.cluster, &image);
            let is_deleted = replica.is_some_and(|r| r.log().local_start_offset() > damage.offset);
            damage.is_assigned(&self.cluster, &image) && !is_deleted
        });
        progress.count_repairs(self.cluster.node.repairs(), now_ms());
        Some(progress.clone())
    }

    async fn load(&self) -> &Mutex<Progress> {
        let read = async || {
            let dir = self.cluster.data_dir().to_owned();
            let read = move || state_files::read_json::<Progress>(&dir, SCRUB);
            let read = self.cluster.node.host().spawn_blocking(read).await;
            let read = read.map_err(std::io::Error::other).flatten();
            Mutex::new(match read {
                Ok(Some(progress)) => progress,
                Ok(None) => Progress::first(now_ms()),
                Err(error) => {
                    tracing::warn!("cannot read {SCRUB}, so a new pass begins: {error}");
                    let mut progress = Progress::first(now_ms());
                    progress.begin(now_ms(), false);
                    progress
                }
            })
        };
        self.progress.get_or_init(read).await
    }

    async fn save_if_due(&self) {
        if self.saved.lock().await.1.elapsed() >= CHECK_INTERVAL {
            self.save().await;
        }
    }

    /// A pass goes on if this fails, because a restart then only repeats some of it.
    async fn save(&self) {
        let mut saved = self.saved.lock().await;
        let Some(progress) = self.current().filter(|now| saved.0.as_ref() != Some(now)) else {
            return;
        };
        let dir = self.cluster.data_dir().to_owned();
        let write = move || state_files::write_json(&dir, SCRUB, &progress).map(|()| progress);
        let written = self.cluster.node.host().spawn_blocking(write).await;
        let written = written.map_err(std::io::Error::other).flatten();
        let written = written.inspect_err(|error| tracing::debug!("cannot write {SCRUB}: {error}"));
        *saved = (written.ok(), Instant::now());
    }
}

/// Sends a request to all brokers. The reports name only the topics that the user may see.
pub async fn ask_all(
    cluster: &Cluster,
    action: Action,
    is_visible: &(dyn Fn(&str) -> bool + Sync),
) -> ScrubResponse {
    let (image, alive) = (cluster.metadata.load_full(), cluster.node.alive_brokers());
    let ask = async |broker| {
        let action = action.into();
        let call = PeerCall::Scrub(ScrubRequest { action });
        let reply = match alive.contains(&broker) {
            true => rpc::send(cluster, broker, call, CALL_TIMEOUT).await.ok(),
            false => None,
        };
        (broker, reply.and_then(|reply| reply.scrub))
    };
    let mut response = ScrubResponse::default();
    let brokers = BTreeSet::from_iter(image.brokers.keys().copied().chain([cluster.id]));
    for (broker, report) in join_all(brokers.into_iter().map(ask)).await {
        response.silent.extend(report.is_none().then_some(broker.0));
        response.brokers.extend(report);
    }
    let all = response.brokers.iter_mut().flat_map(|b| &mut b.unrepaired);
    for damage in all.filter(|damage| !is_visible(&damage.topic)) {
        *damage = Unrepaired::default();
    }
    response
}
