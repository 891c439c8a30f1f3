//! The state that the tasks of one broker share. None of it needs to survive a restart.

use crate::error::{Error, Result};
use crate::peer::{Peer, Topology};
use crate::progress::Progress;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_api::link::{Definitions, LedReplica, LinkHost, LinkView};
use tidelog_client::{Admin, ByteStream, ClientConfig, Connector};
use tidelog_proto_link::{Link, Mirror, Missing, Scope};
use tidelog_values::clock::now_ms;

/// Why the links of a [held](LinkView::is_held) cluster do nothing.
pub const HELD: &str = "the cluster was restored from copies or has moved, and contacts no source until `tidelog cluster release`";
const CLIENT_ID: &str = "tidelog-link";
/// Tasks repeat their rounds, so they wait only briefly for a hung broker.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// For each link and job.
const WARNINGS_MAX: usize = 20;

/// The tasks of a link. All but the first run only on the controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    Fetch,
    Topics,
    /// Also the state of a whole cluster, and promotions, whose last sync no periodic one may overwrite.
    Offsets,
    Acls,
    Transitions,
    Conflicts,
    SavedMessages,
}

pub type Warnings = BTreeSet<String>;

/// The results of one link's tasks on this broker.
#[derive(Default)]
pub struct Report {
    pub warnings: BTreeMap<Job, Warnings>,
    /// By number, the condition that each promotion waits for.
    pub waits: BTreeMap<u64, String>,
    pub copied_bytes: u64,
    pub conflicting_topics: u64,
    pub findings: Findings,
}

/// The parts of a link's [`tidelog_proto_link::Coverage`] that this controller has found itself.
#[derive(Default)]
pub struct Findings {
    pub missing: BTreeMap<Scope, Vec<Missing>>,
    /// The selected topics that had a mirror when the missing topics were last listed.
    pub mirrored: Mirrored,
    pub contact_ms: i64,
    pub state_synced_ms: i64,
    pub kept_groups: Option<Vec<String>>,
}

/// The ids of source topics, by name.
pub type Mirrored = BTreeMap<String, Vec<u8>>;

/// Definitions, and the digest of their list.
pub type Listing = Arc<(Definitions, u64)>;

pub struct Context {
    pub host: Arc<dyn LinkHost>,
    sources: BTreeMap<String, ClientConfig>,
    /// By profile. `None` is this cluster.
    peers: Mutex<BTreeMap<Option<String>, Peer>>,
    /// By link.
    pub reports: Mutex<BTreeMap<String, Report>>,
    /// By topic id and partition.
    progress: Mutex<BTreeMap<(Vec<u8>, i32), SharedProgress>>,
    /// This cluster's latest definitions, the newest first.
    pub listings: Arc<Mutex<VecDeque<Listing>>>,
}

pub type SharedProgress = Arc<Mutex<Progress>>;

impl Context {
    pub fn new(host: Arc<dyn LinkHost>, sources: BTreeMap<String, ClientConfig>) -> Context {
        Context {
            host,
            sources,
            peers: Mutex::default(),
            reports: Mutex::default(),
            progress: Mutex::default(),
            listings: Arc::default(),
        }
    }

    /// Opens a new client of a source, or of this cluster.
    pub async fn connect(&self, profile: Option<&str>, request_timeout: Duration) -> Result<Peer> {
        let mut config = match profile {
            Some(_) if self.host.view().is_held => return Err(Error::new(HELD)),
            Some(name) => self.sources.get(name).cloned().ok_or_else(|| {
                let broker = self.host.broker_id();
                Error::new(format!(
                    "broker {broker} lacks the setting link.source.{}.bootstrap.servers",
                    name.escape_debug()
                ))
            })?,
            None => ClientConfig::new(&self.host.own_address())
                .with_connector(Arc::new(InProcess(self.host.clone()))),
        };
        config.connect_timeout = CONNECT_TIMEOUT;
        let config = config
            .with_client_id(CLIENT_ID)
            .with_call_timeout(CALL_TIMEOUT);
        Ok(Peer(
            Admin::new(config.with_request_timeout(request_timeout)).await?,
        ))
    }

    /// The shared client of a source, or of this cluster.
    pub async fn peer(&self, profile: Option<&str>) -> Result<Peer> {
        let key = profile.map(str::to_owned);
        if let Some(peer) = self.peers.lock().get(&key) {
            return Ok(peer.clone());
        }
        let peer = Box::pin(self.connect(profile, CALL_TIMEOUT)).await?;
        Ok(self.peers.lock().entry(key).or_insert(peer).clone())
    }

    /// The link's source and its topics.
    pub fn source<'a>(&'a self, link: &'a Link) -> BoxFuture<'a, Result<(Peer, Topology)>> {
        Box::pin(async {
            let peer = self.peer(Some(&link.source)).await?;
            let topology = peer.topology(None).await?;
            topology.check_cluster(link)?;
            Ok((peer, topology))
        })
    }

    /// Replaces a job's warnings, and logs the new ones.
    pub fn warn(&self, link: &str, job: Job, all: Warnings) {
        let omitted = all.len().saturating_sub(WARNINGS_MAX);
        let printable = |text: String| text.replace(char::is_control, "\u{fffd}");
        let mut kept: Warnings = all.into_iter().take(WARNINGS_MAX).map(printable).collect();
        kept.extend((omitted > 0).then(|| format!("{omitted} similar warnings are omitted")));
        self.report(link, |report| {
            let known = report.warnings.entry(job).or_default();
            for warning in kept.difference(known) {
                tracing::warn!(link, "{warning}");
            }
            *known = kept;
        });
    }

    pub fn report<T>(&self, link: &str, access: impl FnOnce(&mut Report) -> T) -> T {
        access(self.reports.lock().entry(link.to_owned()).or_default())
    }

    /// The progress of a partition that this broker leads.
    pub fn progress(
        &self,
        mirror: &Mirror,
        index: i32,
        replica: &dyn LedReplica,
    ) -> SharedProgress {
        let epoch = replica.epoch();
        // Without a stored lag, the previous leader was current while the source responded.
        let new = || {
            let link = self.host.link(&mirror.link);
            let contact_ms = link.and_then(|link| Some(link.coverage.as_ref()?.contact_ms));
            let since_ms = contact_ms.filter(|ms| *ms > 0).unwrap_or_else(now_ms);
            Arc::new(Mutex::new(Progress::new(
                epoch,
                since_ms,
                replica.log().lag,
            )))
        };
        let mut all = self.progress.lock();
        let progress = all
            .entry((mirror.topic_id.clone(), index))
            .or_insert_with(new);
        if progress.lock().leader_epoch != epoch {
            *progress = new();
        }
        progress.clone()
    }

    /// Drops the state of links and mirrors that have ended.
    pub fn prune(&self, view: &LinkView) {
        let mirrors = view.mirrors.iter().map(|(mirror, _)| mirror);
        let ids: BTreeSet<_> = mirrors
            .filter(|m| m.has_lag())
            .map(|m| &m.topic_id)
            .collect();
        self.progress.lock().retain(|(id, _), _| ids.contains(id));
        let is_controller = self.host.is_controller();
        self.reports.lock().retain(|name, report| {
            let link = find_link(view, name);
            if !(is_controller && link.is_some_and(|link| is_following(view, link))) {
                report.findings = Findings::default();
            }
            link.is_some()
        });
        self.peers.lock().retain(|profile, _| match profile {
            Some(profile) => view.links.iter().any(|link| link.source == *profile),
            None => true,
        });
    }
}

pub fn find_link<'a>(view: &'a LinkView, name: &str) -> Option<&'a Arc<Link>> {
    view.links.iter().find(|link| link.name == name)
}

pub fn find_mirror<'a>(view: &'a LinkView, topic: &str) -> Option<&'a Mirror> {
    let position = view
        .mirrors
        .binary_search_by_key(&topic, |(mirror, _)| &mirror.topic);
    Some(&view.mirrors[position.ok()?].0)
}

/// The topics of a link, without those of a deleted link that had its name and another source.
pub fn mirrors_of<'a>(view: &'a LinkView, link: &Link) -> Vec<&'a Mirror> {
    let all = view.mirrors.iter().map(|(mirror, _)| &**mirror);
    all.filter(|m| m.link == link.name && m.source_cluster_id == link.source_cluster_id)
        .collect()
}

/// Whether the link copies anything, unless it is paused.
pub fn is_following(view: &LinkView, link: &Link) -> bool {
    !link.has_ended || mirrors_of(view, link).iter().any(|it| it.is_copying())
}

/// Runs work that grows with the size of the metadata off the async workers.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|error| Error::new(format!("the broker is stopping: {error}")))
}

struct InProcess(Arc<dyn LinkHost>);

impl std::fmt::Debug for InProcess {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("InProcess")
    }
}

impl Connector for InProcess {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let stream = self.0.connect_as_broker(address);
        Box::pin(async { Ok(Box::new(stream?) as Box<dyn ByteStream>) })
    }
}
