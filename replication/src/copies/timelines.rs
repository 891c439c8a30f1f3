//! The timelines that one broker knows: its own, and what it has seen of each peer.

use super::file::TimelineFile;
use super::timeline::{self, UNANNOUNCED, UNKNOWN_END};
use crate::ids::BrokerId;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, SystemTime};
use tidelog_proto_peer::peer::Timeline;
use tidelog_storage::journal::Journal;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The timelines of this broker's directory and of its peers' directories.
#[derive(Default)]
pub struct Timelines {
    state: Mutex<State>,
    /// Is locked before `state`.
    file: Mutex<Option<TimelineFile>>,
    /// Set once this run is durable. A run that a crash could forget is not shown to any peer.
    journal: OnceLock<Journal>,
    /// The envelopes carry the journal's end, from which the peers record this run.
    is_announced: AtomicBool,
    /// The next durable write of the file announces this run.
    must_announce: AtomicBool,
    /// The broker already takes part, but has not tried to announce this run.
    is_alone: watch::Sender<bool>,
    has_changed: AtomicBool,
    has_new_runs: AtomicBool,
    on_change: Notify,
    on_claim: Notify,
    /// The journal has not been written for a while.
    is_idle: AtomicBool,
    on_write_after_idle: Notify,
}

#[derive(Default)]
struct State {
    own: Option<Timeline>,
    seen: BTreeMap<BrokerId, Arc<Seen>>,
    claims: BTreeMap<BrokerId, Weak<Claim>>,
}

/// The timeline of a peer, whose end advances without a lock.
struct Seen {
    timeline: Timeline,
    journal_end: AtomicU64,
}

impl Seen {
    fn new(mut timeline: Timeline) -> Arc<Seen> {
        timeline::trim(&mut timeline);
        let journal_end = AtomicU64::new(timeline.journal_end);
        Arc::new(Seen {
            timeline,
            journal_end,
        })
    }

    fn current(&self) -> Timeline {
        Timeline {
            journal_end: self.journal_end.load(Ordering::Relaxed),
            ..self.timeline.clone()
        }
    }

    fn run_id(&self) -> Option<u64> {
        timeline::last(&self.timeline).map(|run| run.id)
    }
}

/// The hold of one process on a peer's broker id. All connections of that process share it.
pub struct Claim {
    peer: BrokerId,
    address: String,
    /// `None` if the hello has no timeline of its sender.
    seen: Option<Arc<Seen>>,
    /// The process has begun to take part, so `seen` is what this broker knows of the peer.
    is_recorded: AtomicBool,
    is_revoked: AtomicBool,
    contested_since: OnceLock<Instant>,
}

impl Claim {
    pub fn is_revoked(&self) -> bool {
        self.is_revoked.load(Ordering::Acquire)
    }

    fn revoke(&self) {
        self.is_revoked.store(true, Ordering::Release);
    }

    fn run_id(&self) -> Option<u64> {
        self.seen.as_ref()?.run_id()
    }
}

/// Whether a starting broker's journal is the one that its last run has written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JournalOrigin {
    Same,
    /// An older build may have run since, and may have lost and rebuilt the journal.
    Unknown,
    /// The journal is lost, and is being rebuilt.
    Lost,
}

impl JournalOrigin {
    /// The end of the last run, which has stored `stored_end` in its timeline.
    fn previous_end(self, found_end: u64, stored_end: u64) -> u64 {
        match self {
            JournalOrigin::Lost => UNKNOWN_END,
            JournalOrigin::Unknown if found_end < stored_end => UNKNOWN_END,
            JournalOrigin::Same | JournalOrigin::Unknown => found_end,
        }
    }
}

/// Another process holds the broker id.
pub struct Contest {
    /// The peer address of that process.
    pub address: String,
    /// For how long it has held the id against another one.
    pub duration: Duration,
}

impl Timelines {
    /// Loads the timelines and begins a run. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn begin_run(
        &self,
        data_dir: &Path,
        (broker, incarnation): (BrokerId, u128),
        journal: &Journal,
        origin: JournalOrigin,
    ) -> io::Result<()> {
        let (file, mut stored) = TimelineFile::open(data_dir)?;
        let incarnation = Bytes::copy_from_slice(&incarnation.to_be_bytes());
        let is_own = |one: &Timeline| one.broker == broker.0 && one.incarnation == incarnation;
        let own = stored.iter().position(is_own).map(|at| stored.remove(at));
        // The file may be all that is left of an earlier directory at this path.
        stored.retain(|_| own.is_some());
        let mut own = own.unwrap_or(Timeline {
            broker: broker.0,
            incarnation,
            ..Timeline::default()
        });
        let found_end = origin.previous_end(journal.recovered_batch() + 1, own.journal_end);
        let id = RandomState::new().hash_one(SystemTime::now());
        let is_repeated = timeline::repeat_run(&mut own, id);
        own.journal_end = end_of(journal);
        if !is_repeated {
            timeline::begin_run(&mut own, id, found_end);
        }
        let seen = |timeline: Timeline| (BrokerId(timeline.broker), Seen::new(timeline));
        *self.state.lock() = State {
            own: Some(own),
            seen: stored.into_iter().map(seen).collect(),
            claims: BTreeMap::new(),
        };
        *self.file.lock() = Some(file);
        match self.store(true) {
            Ok(()) => drop(self.journal.set(journal.clone())),
            Err(error) => tracing::warn!(
                "cannot record this start in {}, so the other brokers will not notice an older copy \
                 of the data directory until its next start: {error}",
                data_dir.join(super::FILE_NAME).display()
            ),
        }
        Ok(())
    }

    /// All timelines, with this broker's own first.
    pub fn all(&self) -> Vec<Timeline> {
        let state = self.state.lock();
        let mut own = state.own.clone();
        if let (Some(own), Some(journal)) = (&mut own, self.journal.get()) {
            own.journal_end = end_of(journal);
        }
        let seen = state.seen.values().map(|seen| seen.current());
        own.into_iter().chain(seen).collect()
    }

    /// The timelines for a hello.
    pub fn to_wire(&self) -> Vec<Timeline> {
        let is_own_hidden = self.journal.get().is_none();
        let all = self.all().into_iter();
        all.skip(usize::from(is_own_hidden)).collect()
    }

    /// The position that an envelope carries.
    pub fn journal_end(&self) -> u64 {
        let journal = self
            .journal
            .get()
            .filter(|_| self.is_announced.load(Ordering::Acquire));
        journal.map_or(UNANNOUNCED, end_of)
    }

    /// Makes this run a later state of the directory: first on the disk, and then for the peers. Blocks
    /// on the disk.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The next durable [`Timelines::store`] then announces the run.
    pub fn announce(&self) -> io::Result<()> {
        self.must_announce.store(true, Ordering::Release);
        self.store(true)
    }

    /// Records that the journal has not been written for a while.
    pub fn set_idle(&self) {
        self.is_idle.store(true, Ordering::Relaxed);
    }

    /// Records a durable write. Unless the journal was idle, this costs one atomic load.
    pub fn note_write(&self) {
        if self.is_idle.load(Ordering::Relaxed) && self.is_idle.swap(false, Ordering::Relaxed) {
            self.on_write_after_idle.notify_one();
        }
    }

    /// Waits for the first write of an idle journal. Only one task may wait.
    pub async fn written_after_idle(&self) {
        self.on_write_after_idle.notified().await;
    }

    /// Records that this broker has worked with a majority in this run.
    pub fn record_taking_part(&self) {
        let mut state = self.state.lock();
        if let Some(run) = state.own.as_mut().and_then(|own| own.runs.last_mut()) {
            run.has_taken_part = true;
        }
        self.note_new_runs();
    }

    /// Gives the id of `peer` to the process at `address`, whose own timeline is `announced`.
    ///
    /// # Errors
    /// Fails while another process on the same directory is connected and `is_alive`. Of two that
    /// have not begun to take part, all brokers prefer the same one.
    pub fn claim(
        &self,
        (peer, address): (BrokerId, &str),
        announced: Option<&Timeline>,
        is_alive: bool,
    ) -> Result<Arc<Claim>, Contest> {
        let seen = announced.cloned().map(Seen::new);
        let run_id = seen.as_ref().and_then(|seen| seen.run_id());
        let mut state = self.state.lock();
        let holder = state.claims.get(&peer).and_then(Weak::upgrade);
        if let Some(holder) = holder.filter(|holder| !holder.is_revoked()) {
            if holder.run_id() == run_id {
                return Ok(holder);
            }
            let is_stronger =
                holder.is_recorded.load(Ordering::Acquire) || holder.run_id() < run_id;
            if is_alive && is_stronger && holder.seen.is_some() && seen.is_some() {
                return Err(Contest {
                    address: holder.address.clone(),
                    duration: holder.contested_since.get_or_init(Instant::now).elapsed(),
                });
            }
            holder.revoke();
        }
        let claim = Arc::new(Claim {
            peer,
            address: address.to_owned(),
            seen,
            is_recorded: AtomicBool::new(false),
            is_revoked: AtomicBool::new(false),
            contested_since: OnceLock::new(),
        });
        state.claims.insert(peer, Arc::downgrade(&claim));
        self.on_claim.notify_one();
        Ok(claim)
    }

    /// Whether a peer has been accepted in this run.
    pub fn has_met_peer(&self) -> bool {
        !self.state.lock().claims.is_empty()
    }

    /// Lets the broker take part without announcing its run. Returns false if it has accepted a peer.
    pub fn begin_alone(&self) -> bool {
        let state = self.state.lock();
        self.is_alone.send_replace(state.claims.is_empty());
        state.claims.is_empty()
    }

    /// Records that the run is announced, or that it will not be.
    pub fn end_alone(&self) {
        self.is_alone.send_replace(false);
    }

    /// Waits until the broker may work with a peer that it has accepted. The peer would not record the
    /// votes and acknowledgements of an unannounced run, and so could not notice a copy that lacks them.
    pub async fn may_work_with_peer(&self) {
        // The channel cannot close, because this value holds its sender.
        let _ = self.is_alone.subscribe().wait_for(|alone| !alone).await;
    }

    /// Waits until a peer has been accepted in this run. Only one task may wait, and only once.
    pub async fn met_peer(&self) {
        self.on_claim.notified().await;
    }

    /// Ends the connections of the peers that match `is_selected`.
    pub fn revoke_claims(&self, is_selected: impl Fn(BrokerId) -> bool) {
        let state = self.state.lock();
        let claims = state.claims.values().filter_map(Weak::upgrade);
        claims
            .filter(|claim| is_selected(claim.peer))
            .for_each(|claim| claim.revoke());
    }

    /// Records the position from an envelope that follows the handshake.
    pub fn observe(&self, claim: &Claim, journal_end: u64) {
        if claim.seen.is_some() && journal_end == UNANNOUNCED {
            return;
        }
        if !claim.is_recorded.load(Ordering::Acquire) {
            self.record(claim);
        }
        if let Some(seen) = &claim.seen
            && seen.journal_end.fetch_max(journal_end, Ordering::AcqRel) < journal_end
        {
            self.note_change();
        }
    }

    fn record(&self, claim: &Claim) {
        let mut state = self.state.lock();
        if claim.is_revoked() || claim.is_recorded.swap(true, Ordering::AcqRel) {
            return;
        }
        let before = match &claim.seen {
            Some(seen) => state.seen.insert(claim.peer, seen.clone()),
            // An older build may lose and rebuild its journal without a trace in its timeline.
            None => state.seen.remove(&claim.peer),
        };
        if before.and_then(|seen| seen.run_id()) != claim.run_id() {
            self.note_new_runs();
        }
    }

    /// Adopts what an accepted peer knows of a third broker, if that is later than what this broker
    /// knows. A broker that is connected reports on itself.
    pub fn adopt(&self, reported: &Timeline) {
        let (broker, mut state) = (BrokerId(reported.broker), self.state.lock());
        let claim = state.claims.get(&broker).and_then(Weak::upgrade);
        let known = state.seen.get(&broker).map(|seen| seen.current());
        if claim.is_none_or(|claim| claim.is_revoked())
            && known.is_none_or(|known| timeline::continues(reported, &known))
        {
            state.seen.insert(broker, Seen::new(reported.clone()));
            self.note_new_runs();
        }
    }

    /// Forgets the directories of `peer` other than `incarnation`, which have been replaced.
    pub fn forget_others(&self, peer: BrokerId, incarnation: u128) {
        let is_other = |seen: &Seen| seen.timeline.incarnation[..] != incarnation.to_be_bytes();
        let mut state = self.state.lock();
        let claim = state.claims.get(&peer).and_then(Weak::upgrade);
        if let Some(claim) = claim.filter(|claim| claim.seen.as_deref().is_some_and(is_other)) {
            claim.revoke();
        }
        if state.seen.get(&peer).is_some_and(|seen| is_other(seen)) {
            state.seen.remove(&peer);
            self.note_new_runs();
        }
    }

    /// Forgets all peers durably, because a forced recovery ends their earlier promises. Blocks on the
    /// disk.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn forget_peers(&self) -> io::Result<()> {
        self.state.lock().seen.clear();
        self.store(true)
    }

    fn note_new_runs(&self) {
        self.has_new_runs.store(true, Ordering::Release);
        self.note_change();
    }

    fn note_change(&self) {
        if !self.has_changed.load(Ordering::Acquire) {
            self.has_changed.store(true, Ordering::Release);
            self.on_change.notify_one();
        }
    }

    /// Waits for a change that is not stored. Only one task may wait.
    pub async fn changed(&self) {
        self.on_change.notified().await;
    }

    /// Writes the timelines, durably if `is_durable` or if a run has changed. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn store(&self, is_durable: bool) -> io::Result<()> {
        let mut file = self.file.lock();
        self.has_changed.store(false, Ordering::SeqCst);
        let is_durable = self.has_new_runs.swap(false, Ordering::AcqRel) || is_durable;
        let is_announced = self.is_announced.load(Ordering::Acquire)
            || is_durable && self.must_announce.load(Ordering::Acquire);
        let mut all = self.all();
        if let Some(own) = all.first_mut().filter(|_| !is_announced) {
            own.journal_end = UNANNOUNCED;
        }
        if let Some(file) = file.as_mut() {
            file.write(all, is_durable)?;
            self.is_announced.store(is_announced, Ordering::Release);
        }
        Ok(())
    }

    /// Stores the timelines for the last time. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn close(&self) -> io::Result<()> {
        let stored = self.store(true);
        *self.file.lock() = None;
        stored
    }
}

fn end_of(journal: &Journal) -> u64 {
    journal.progress().batch + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: BrokerId = BrokerId(2);

    fn process(run_id: u64) -> Timeline {
        let mut timeline = Timeline {
            broker: PEER.0,
            ..Timeline::default()
        };
        timeline::begin_run(&mut timeline, run_id, 0);
        timeline
    }

    fn claim(timelines: &Timelines, run_id: u64, is_alive: bool) -> Option<Arc<Claim>> {
        let claim = timelines.claim((PEER, "b:1"), Some(&process(run_id)), is_alive);
        claim.ok()
    }

    #[test]
    fn only_an_older_build_can_have_set_the_journal_back_behind_its_timeline() {
        assert_eq!(JournalOrigin::Unknown.previous_end(5, 9), UNKNOWN_END);
        assert_eq!(JournalOrigin::Unknown.previous_end(9, 9), 9);
        assert_eq!(JournalOrigin::Same.previous_end(5, 9), 5);
    }

    fn begin_run(dir: &Path) -> (Timelines, Journal) {
        let config = tidelog_storage::journal::JournalConfig {
            dir: dir.join("journal"),
            file_bytes: 1 << 20,
            ..Default::default()
        };
        let (journal, _) = crate::host::Host::System
            .open_journal(config)
            .expect("a journal");
        let timelines = Timelines::default();
        timelines
            .begin_run(dir, (PEER, 7), &journal, JournalOrigin::Same)
            .expect("a run");
        (timelines, journal)
    }

    /// Starts a broker on the directory, and returns its own timeline as a peer sees it.
    fn start(dir: &Path, is_accepted: bool) -> Timeline {
        let (timelines, journal) = begin_run(dir);
        if is_accepted {
            timelines.announce().expect("stored");
        }
        assert_eq!(timelines.journal_end() != UNANNOUNCED, is_accepted);
        journal.close();
        timelines.to_wire().remove(0)
    }

    #[test]
    fn refused_starts_neither_hide_a_copy_nor_turn_the_original_into_one() {
        let dir = tempfile::tempdir().expect("a directory");
        let (dir, file) = (dir.path(), dir.path().join(crate::copies::FILE_NAME));
        start(dir, true);
        let copy = std::fs::read(&file).expect("read");
        let seen = [start(dir, true)];
        let verdict = || timeline::compare(BrokerId(1), &seen, PEER, &[start(dir, false)]);
        for _ in 0..3 {
            assert_eq!(verdict(), timeline::Verdict::Compatible);
        }
        std::fs::write(&file, copy).expect("written");
        // More starts than a timeline has runs.
        for _ in 0..40 {
            assert_eq!(verdict(), timeline::Verdict::OlderCopy(PEER));
        }
    }

    #[test]
    fn an_announcement_that_has_failed_is_made_by_the_next_durable_write() {
        let dir = tempfile::tempdir().expect("a directory");
        let (timelines, journal) = begin_run(dir.path());
        // The file must grow for this timeline, and a directory is in the way of its successor.
        timelines.adopt(&Timeline {
            broker: 1,
            incarnation: vec![1; 1 << 16].into(),
            ..process(5)
        });
        let obstacle = dir.path().join("timelines.tmp");
        std::fs::create_dir(&obstacle).expect("created");
        assert!(timelines.announce().is_err());
        std::fs::remove_dir(&obstacle).expect("removed");
        for is_durable in [false, true] {
            timelines.store(is_durable).expect("stored");
            let (_, stored) = TimelineFile::open(dir.path()).expect("read");
            assert_eq!(stored[0].journal_end != UNANNOUNCED, is_durable);
            assert_eq!(timelines.journal_end() != UNANNOUNCED, is_durable);
        }
        journal.close();
    }

    #[tokio::test]
    async fn a_process_is_recorded_only_once_it_takes_part() {
        let timelines = Timelines::default();
        let claim = claim(&timelines, 5, false).expect("the only process");
        timelines.observe(&claim, 0);
        assert_eq!(timelines.all(), []);
        for journal_end in [7, 9, 8] {
            timelines.observe(&claim, journal_end);
        }
        assert_eq!(timelines.all()[0].journal_end, 9);
        timelines.forget_others(PEER, 77);
        assert!(timelines.all().is_empty() && claim.is_revoked());
    }

    #[tokio::test]
    async fn a_process_that_takes_part_keeps_its_id_while_it_is_connected_and_alive() {
        let timelines = Timelines::default();
        let first = claim(&timelines, 5, false).expect("the only process");
        timelines.observe(&first, 1);
        assert!(claim(&timelines, 4, true).is_none() && claim(&timelines, 5, true).is_some());
        let second = claim(&timelines, 4, false).expect("the first one is suspected");
        assert!(first.is_revoked());
        timelines.observe(&second, 1);
        drop(second);
        assert!(claim(&timelines, 3, true).is_some());
    }

    #[tokio::test]
    async fn only_a_later_state_of_a_broker_that_is_not_connected_is_adopted() {
        let timelines = Timelines::default();
        let at = |run_id, journal_end| Timeline {
            journal_end,
            ..process(run_id)
        };
        for reported in [at(5, 7), at(5, 9), at(5, 8), at(6, 20)] {
            timelines.adopt(&reported);
        }
        let _connected = claim(&timelines, 5, true);
        timelines.adopt(&at(5, 30));
        assert_eq!(timelines.all(), [at(5, 9)]);
    }

    #[tokio::test]
    async fn of_two_starting_processes_every_broker_prefers_the_same() {
        for order in [[4, 5], [5, 4]] {
            let timelines = Timelines::default();
            let claims = order.map(|run_id| claim(&timelines, run_id, true));
            let valid = claims.iter().flatten().filter(|claim| !claim.is_revoked());
            assert_eq!(Vec::from_iter(valid.map(|claim| claim.run_id())), [Some(4)]);
        }
    }
}
