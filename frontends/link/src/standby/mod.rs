//! Copies the state of a whole cluster besides its records.
//!
//! `definitions` follow at once, so that a revoked permission does not wait for a backlog of records.
//! The `progress` of queues, the `keyed` store and the documents name offsets. A snapshot of those is
//! applied only when the mirrors have every record that the source had after it was taken: otherwise
//! a failover would give new records offsets that count as finished, or lose a dead letter whose
//! original counts as finished. The `removals` of queues and mirrors wait in the same way. `barrier`
//! reports when the records are there, and `moved` which records it cannot do without. It has to `search`
//! the topics that cannot be copied for those. A mirror that must be deleted earlier has its messages
//! `saved`, by a `transfer`. `erasures` are repeated behind the barrier too. `export` is the source's side.

mod barrier;
mod definitions;
mod differences;
pub mod erasures;
pub mod export;
mod keyed;
mod moved;
mod progress;
mod removals;
pub mod saved;
mod search;
mod transfer;

use crate::context::{Context, Warnings};
use crate::coverage::{Failures, full_partitions};
use crate::error::{Error, Result, ensure};
use crate::peer::{Peer, Topology};
use crate::status;
use crate::sync::selection::unmirrored;
use barrier::{Barrier, Passage};
use definitions::DefinitionSync;
pub use definitions::{deleted_topics, protected_marks};
use erasures::ErasureSync;
use keyed::{KeyedChanges, KeyedSync};
use progress::ProgressChanges;
use removals::{Ids, Removals};
use saved::Saver;
use search::Search;
use std::time::Duration;
use tidelog_ops::link::{call, request};
use tidelog_proto_link::erasure::Copied;
use tidelog_proto_link::{
    Action, Definition, DefinitionsRequest, Link, LinkRequest, Missing, Scope, TopicStatus,
};
use tidelog_values::clock::now_ms;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(1);
/// A round that takes long is followed by a pause of this many times its duration.
const PAUSE_FACTOR: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Fails unless the source can be copied whole.
pub async fn check_source(source: &Peer) -> Result<()> {
    let probe = LinkRequest {
        definitions: Some(DefinitionsRequest {
            marks_of: Some(String::new()),
            ..DefinitionsRequest::default()
        }),
        ..request(Action::ExportDefinitions, "")
    };
    call(&source.0, &probe).await.map(drop).map_err(|error| {
        Error::new(format!(
            "to copy everything, the source must be a Tidelog cluster on which the link's user has Alter: {}",
            Error::from(error)
        ))
    })
}

/// The changes of the source's state that wait for their records.
struct Snapshot {
    /// When its first part was requested.
    taken_ms: i64,
    documents: Vec<Definition>,
    progress: ProgressChanges,
    erasures: Vec<Copied>,
    keyed: KeyedChanges,
    removals: Ids,
    barrier: Barrier,
}

impl Snapshot {
    /// Applies the progress of the queues that have moved no message, and reads the next progress. The
    /// time of the last sync stays, so the mirrors keep the unfinished messages of the other queues.
    async fn apply_without_moves(
        &mut self,
        context: &Context,
        link: &Link,
        local: &[TopicStatus],
    ) -> Result<()> {
        let states = progress::without_moves(context, &self.progress.states).await?;
        ensure!(context.host.is_controller(), "the controller has changed");
        progress::write(context, &states).await?;
        // The older parts of the snapshot may wait behind a later barrier, and need not be read again.
        let (source, topology) = context.source(link).await?;
        let next = progress::read(context, &source, &topology, false).await?;
        self.barrier = Barrier::at_ends(context, link, local, 0).await?;
        self.progress = next;
        Ok(())
    }
}

/// The periodic sync.
#[derive(Default)]
pub struct StateSync {
    definitions: DefinitionSync,
    erasures: ErasureSync,
    keyed: KeyedSync,
    saver: Saver,
    search: Search,
    snapshot: Option<Snapshot>,
    due: Option<Instant>,
    failures: Failures,
    pub warnings: Warnings,
}

impl StateSync {
    pub fn is_due(&self) -> bool {
        self.due.is_none_or(|due| Instant::now() >= due)
    }

    pub async fn run(&mut self, context: &Context, link: &Link) {
        let began = Instant::now();
        let result = Box::pin(self.round(context, link, false)).await;
        let pause = match &result {
            Ok(_) => (began.elapsed() * PAUSE_FACTOR).clamp(INTERVAL, PAUSE_MAX),
            Err(error) => {
                self.warnings.insert(error.message.clone());
                INTERVAL
            }
        };
        (self.failures.report(context, (link, Scope::State), &result)).await;
        self.due = Some(Instant::now() + pause);
    }

    /// Copies the definitions, applies the snapshot if its records are there, and takes the next one.
    async fn round(
        &mut self,
        context: &Context,
        link: &Link,
        is_last: bool,
    ) -> Result<Vec<Missing>> {
        self.warnings.clear();
        let (source, topology) = context.source(link).await?;
        let local = status::gather(context, &link.name, Vec::new()).await.topics;
        // In this order, the queues of a snapshot that is ready have their topics, and so are defined.
        let mut removals = Removals::default();
        let passed = self.pass_barrier(context, link, (&local, &topology), &mut removals, is_last);
        // Revocations must follow after an error too.
        let is_ready = Box::pin(passed).await;
        let taken_ms = now_ms();
        let copied =
            self.definitions
                .copy(context, link, &source, &mut removals, &mut self.warnings);
        let mut missing = copied.await?;
        missing.extend(full_partitions(&local));
        if !unmirrored(context, link, &topology)?.replaced.is_empty() {
            // The definitions on a topic that waits for its name have not failed.
            self.failures.excuse(&missing);
        }
        Box::pin(saved::release(context, link, &mut removals)).await?;
        if is_ready? {
            self.apply(context, link, &local).await?;
            if is_last {
                return Ok(missing);
            }
        }
        if self.snapshot.is_none() {
            let topology = source.topology(None).await?;
            let erasures = Box::pin(self.erasures.read(context, &source)).await?;
            if erasures.iter().any(|it| it.is_settled) {
                // The source has also erased the tombstones in its keyed store.
                self.keyed = KeyedSync::default();
            }
            self.snapshot = Some(Snapshot {
                erasures,
                taken_ms,
                documents: self.definitions.documents.clone(),
                removals: removals.waiting,
                progress: progress::read(context, &source, &topology, is_last).await?,
                keyed: self.keyed.read(&source).await?,
                barrier: Barrier::at_ends(context, link, &local, 0).await?,
            });
        }
        Ok(missing)
    }

    /// Returns whether the snapshot's records are there, and says in `removals` what may be deleted.
    async fn pass_barrier(
        &mut self,
        context: &Context,
        link: &Link,
        (local, source): (&[TopicStatus], &Topology),
        removals: &mut Removals,
        is_last: bool,
    ) -> Result<bool> {
        let Some(snapshot) = &mut self.snapshot else {
            return Ok(false);
        };
        match snapshot
            .barrier
            .passage(context, link, (local, source), &mut self.search, is_last)
            .await?
        {
            Passage::Waiting => {}
            Passage::Searching(name) => {
                self.warnings.insert(format!("the queues' progress waits while the link searches topic {name}, which it cannot copy, for dead letters"));
            }
            Passage::Held(name) => {
                self.warnings.insert(format!("the progress of the queues that have moved messages is not copied until topic {name} is, because that has dead letters"));
                Box::pin(snapshot.apply_without_moves(context, link, local)).await?;
            }
            Passage::Blocked(names) if snapshot.barrier.has_records(&names) => {
                let mirrors =
                    Vec::from_iter(local.iter().filter(|it| names.contains(&it.mirror.topic)));
                let saved = self.saver.save(context, link, &mirrors).await;
                removals.blocking = saved.map_err(|error| {
                    Error::new(format!(
                        "cannot save the messages of a recreated topic: {error}"
                    ))
                })?;
            }
            Passage::Blocked(names) => {
                // The dead letters of these mirrors may have been redriven since the snapshot.
                let (peer, topology) = context.source(link).await?;
                let present = progress::read(context, &peer, &topology, false).await?;
                progress::write(context, &present.reopenings).await?;
                removals.blocking = names;
            }
            Passage::Reached => {
                progress::write(context, &snapshot.progress.reopenings).await?;
                removals.released = snapshot.removals.clone();
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Copies all of the state of a sealed source whose records are copied. Returns what is missing.
    pub async fn copy_last(&mut self, context: &Context, link: &Link) -> Result<Vec<Missing>> {
        self.snapshot = None;
        // The first round takes a snapshot, and the second one applies it.
        self.round(context, link, true).await?;
        let missing = self.round(context, link, true).await?;
        ensure!(
            self.snapshot.is_none(),
            "a mirror has not reached the end of its source"
        );
        Ok(missing)
    }

    /// Every part can be repeated, so the snapshot stays after a failure.
    async fn apply(&mut self, context: &Context, link: &Link, local: &[TopicStatus]) -> Result<()> {
        let Some(snapshot) = &self.snapshot else {
            return Ok(());
        };
        ensure!(context.host.is_controller(), "the controller has changed");
        definitions::copy_documents(context, link, &snapshot.documents).await?;
        progress::write(context, &snapshot.progress.states).await?;
        self.keyed.write(context, &snapshot.keyed).await?;
        Box::pin((self.erasures).write(context, &snapshot.erasures, local, &mut self.warnings))
            .await;
        context.report(&link.name, |report| {
            report.findings.state_synced_ms = snapshot.taken_ms
        });
        self.snapshot = None;
        Ok(())
    }
}
