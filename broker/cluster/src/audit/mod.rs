//! The audit log: denied requests, authentications and changes. Each event is one line of JSON, in
//! a separate file (`audit.log.file`) or in the broker's log.
//!
//! Events wait in a [`queue`] for a writer thread. If it cannot write them, they are dropped and
//! counted without affecting clients, unless `audit.log.required` forbids unaudited activity. In
//! that case a request that produces events faster than the thread writes them waits for it. One
//! client's [`denials`] are summarized beyond a limit.

mod denials;
mod event;
mod file;
mod queue;

use crate::budget::{HTTP, KAFKA};
use crate::listeners::listener::Listener;
use crate::listeners::session::Session;
use crate::security::Decision;
use denials::DenialBudgets;
use event::{Event, Kind, Outcome, lost_line, reason, truncate_change, truncate_text};
use file::LogFile;
use parking_lot::{Condvar, Mutex, MutexGuard};
use queue::{Queue, QueuedEvent};
use std::collections::VecDeque;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tidelog_broker_metadata::acl::Permission;
use tidelog_broker_metadata::acl::Principal;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::config::BrokerConfig;
use tidelog_values::clock::now_ms;

/// The target of events in the broker's log. Users' programs find the events by it.
const LOG_TARGET: &str = "tidelog_broker::audit";
/// Memory limit for queued events.
const QUEUE_BYTES: usize = 4 << 20;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A writer that takes no events for this long counts as stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the broker logs that the audit log cannot be written.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);
const NAMES_OMITTED: &str = "too many different denials of this client; names are omitted";

pub struct Audit {
    /// Whether events other than SASL authentications are recorded.
    is_enabled: bool,
    records_allowed: bool,
    /// Hashes events to their deduplication keys.
    keys: RandomState,
    shared: Arc<Shared>,
}

struct Shared {
    /// `None` means the broker's log.
    path: Option<PathBuf>,
    is_required: bool,
    max_bytes: usize,
    /// Interval between checks of the repeat counters, and between write retries.
    retry_interval: Duration,
    state: Mutex<State>,
    changed: Condvar,
    /// Set while requests must be rejected because they could not be audited.
    is_rejecting: AtomicBool,
    written: AtomicU64,
    lost: AtomicU64,
}

struct State {
    queue: Queue,
    denials: DenialBudgets,
    /// How often the writer has emptied the queue.
    takes: u64,
    /// Set if the last write failed or hangs, so waiting for the writer is pointless.
    is_stalled: bool,
    is_running: bool,
    is_closing: bool,
}

/// The counters that `/metrics` exposes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Counts {
    pub written: u64,
    pub lost: u64,
}

/// A change to users, ACLs, quotas or settings that a client requested.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The type of the changed resource; `name` is its name.
    pub resource: &'static str,
    pub name: String,
    /// The requested change, without secrets.
    pub requested: String,
    /// The reason why the change was rejected.
    pub rejection: Option<String>,
}

impl Audit {
    /// Creates the audit log from the configuration. It costs nothing until the first event.
    ///
    /// # Errors
    /// Fails if the log is required and its file cannot be opened.
    pub fn of(config: &BrokerConfig) -> Result<Audit, String> {
        let fixed = &config.fixed;
        let path = Some(PathBuf::from(&fixed.audit_log_file));
        let path = path.filter(|path| !path.as_os_str().is_empty());
        let is_enabled = path.is_some() || !fixed.authorizer_class_name.is_empty();
        let is_required = fixed.audit_log_required;
        let mut audit = Audit::new(path, is_required, (QUEUE_BYTES, RETRY_INTERVAL));
        (audit.is_enabled, audit.records_allowed) = (is_enabled, fixed.audit_log_allowed);
        let opened = audit.shared.path.as_deref().map(LogFile::new);
        match opened.map(|mut file| file.current()) {
            Some(Err(error)) if is_required => {
                return Err(format!(
                    "cannot open audit.log.file = {}: {error}; the broker does not start \
                     without it when audit.log.required = true",
                    fixed.audit_log_file
                ));
            }
            Some(Err(error)) => audit.shared.log_write_error(&error),
            _ => {}
        }
        Ok(audit)
    }

    fn new(
        path: Option<PathBuf>,
        is_required: bool,
        (max_bytes, retry_interval): (usize, Duration),
    ) -> Audit {
        // Leave headroom for the events of requests that are in flight when the queue fills up.
        let headroom = if is_required { 2 } else { 1 };
        let state = State {
            queue: Queue::new(headroom * max_bytes),
            denials: DenialBudgets::default(),
            takes: 0,
            is_stalled: false,
            is_running: false,
            is_closing: false,
        };
        let shared = Shared {
            path,
            is_required,
            max_bytes,
            retry_interval,
            state: Mutex::new(state),
            changed: Condvar::new(),
            is_rejecting: AtomicBool::new(false),
            written: AtomicU64::new(0),
            lost: AtomicU64::new(0),
        };
        Audit {
            is_enabled: true,
            records_allowed: false,
            keys: RandomState::new(),
            shared: Arc::new(shared),
        }
    }

    /// Whether [`Audit::record_authorization`] would record the decision.
    pub fn records(&self, decision: &Decision) -> bool {
        self.is_enabled && (!decision.is_allowed || self.records_allowed)
    }

    /// Records an authorization decision.
    pub fn record_authorization(
        &self,
        session: &Session,
        api: &str,
        (permission, name): (Permission, &str),
        decision: &Decision,
    ) {
        if !self.records(decision) {
            return;
        }
        let (principal, address) = (&session.principal, session.peer.ip().to_canonical());
        let listener = &*session.listener.name;
        let action = (api, permission, name, decision.is_allowed);
        let identity = (principal.as_text(), address, listener, protocol_of(session));
        let key = self.keys.hash_one((Kind::Access, identity, action));
        let event = |name: Option<&str>, reason: String| Event {
            event: Kind::Access,
            result: match decision.is_allowed {
                true => Outcome::Allowed,
                false => Outcome::Denied,
            },
            api: Some(api.to_owned()),
            operation: Some(format!("{:?}", permission.operation)),
            resource: Some(format!("{:?}", permission.resource)),
            name: name.map(truncate_text),
            reason: Some(reason),
            protocol: protocol_of(session),
            ..client_event(principal, session.peer, &session.listener)
        };
        self.enqueue(|state, now_ms| {
            let client = || self.keys.hash_one((principal.as_text(), address));
            let is_named = decision.is_allowed
                || state.queue.is_recent(key)
                || state.denials.take(client(), now_ms);
            if is_named {
                let named = || event(Some(name), reason(decision));
                return state.queue.record(Some(key), now_ms, named);
            }
            let key = self
                .keys
                .hash_one((Kind::Access, identity, api, permission));
            let summary = || event(None, NAMES_OMITTED.to_owned());
            state.queue.record_summary(key, now_ms, summary)
        });
    }

    /// Records a successful or failed authentication. On failure, `principal` is the claimed name.
    /// The reason is for operators; clients may receive less detail.
    pub fn record_authentication(
        &self,
        principal: &Principal,
        (peer, listener): (SocketAddr, &Listener),
        mechanism: &str,
        outcome: Result<(), &str>,
    ) {
        self.record_login(principal, (peer, listener, None), mechanism, outcome);
    }

    /// Like [`Audit::record_authentication`], with the protocol of a session.
    pub fn record_session_authentication(
        &self,
        (principal, session): (&Principal, &Session),
        mechanism: &str,
        outcome: Result<(), &str>,
    ) {
        let origin = (session.peer, &*session.listener, protocol_of(session));
        self.record_login(principal, origin, mechanism, outcome);
    }

    fn record_login(
        &self,
        principal: &Principal,
        (peer, listener, protocol): (SocketAddr, &Listener, Option<&'static str>),
        mechanism: &str,
        outcome: Result<(), &str>,
    ) {
        let identity = (principal.as_text(), peer.ip().to_canonical(), protocol);
        let action = (&*listener.name, mechanism, outcome);
        let key = self.keys.hash_one((Kind::Login, identity, action));
        self.record(Some(key), || Event {
            event: Kind::Login,
            result: match outcome {
                Ok(()) => Outcome::Allowed,
                Err(_) => Outcome::Denied,
            },
            mechanism: Some(truncate_text(mechanism)),
            reason: outcome.err().map(truncate_text),
            protocol,
            ..client_event(principal, peer, listener)
        });
    }

    /// Whether events other than SASL authentications are recorded.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Records the authentication of a client by its certificate.
    pub fn record_tls_authentication(&self, session: &Session) {
        if self.is_enabled && session.principal != Principal::anonymous() {
            self.record_session_authentication((&session.principal, session), "SSL", Ok(()));
        }
    }

    /// Records a change that a client made or failed to make.
    pub fn record_change(&self, session: &Session, api: &str, change: &Change) {
        self.record(None, || Event {
            event: Kind::Change,
            result: match &change.rejection {
                None => Outcome::Done,
                Some(_) => Outcome::Failed,
            },
            api: Some(api.to_owned()),
            resource: Some(change.resource.to_owned()),
            name: Some(truncate_text(&change.name)),
            requested: Some(truncate_change(&change.requested)),
            reason: change.rejection.as_deref().map(truncate_text),
            protocol: protocol_of(session),
            ..client_event(&session.principal, session.peer, &session.listener)
        });
    }

    /// Records a change that the operating system's user `uid` has ordered in the data directory: as
    /// allowed when the broker finds the order, and with its outcome once it `has_ended`.
    pub fn record_order(&self, uid: Option<u32>, change: &Change, has_ended: bool) {
        self.record(None, || Event {
            event: Kind::Change,
            result: match (has_ended, &change.rejection) {
                (false, _) => Outcome::Allowed,
                (true, None) => Outcome::Done,
                (true, Some(_)) => Outcome::Failed,
            },
            principal: uid.map_or_else(|| "Uid:unknown".to_owned(), |uid| format!("Uid:{uid}")),
            address: std::net::Ipv4Addr::LOCALHOST.into(),
            listener: "data.dir".to_owned(),
            protocol: None,
            api: None,
            mechanism: None,
            operation: None,
            resource: Some(change.resource.to_owned()),
            name: Some(truncate_text(&change.name)),
            requested: Some(truncate_change(&change.requested)),
            reason: change.rejection.as_deref().map(truncate_text),
        });
    }

    /// The reason why all requests must be rejected, if they currently cannot be audited.
    pub fn rejection_reason(&self) -> Option<&'static str> {
        let is_rejecting = self.shared.is_rejecting.load(Ordering::Relaxed);
        is_rejecting.then_some(
            "audit.log.required = true, and the audit log cannot be written: free disk space \
             for audit.log.file, or give the broker write permission",
        )
    }

    pub fn counts(&self) -> Counts {
        Counts {
            written: self.shared.written.load(Ordering::Relaxed),
            lost: self.shared.lost.load(Ordering::Relaxed),
        }
    }

    /// Waits up to `limit` until all events are written, and stops the thread. Blocks.
    pub fn close(&self, limit: Duration) {
        let deadline = Instant::now() + limit;
        let mut state = self.shared.state.lock();
        state.is_closing = true;
        self.shared.changed.notify_all();
        while state.is_running {
            let waited = self.shared.changed.wait_until(&mut state, deadline);
            if waited.timed_out() {
                return;
            }
        }
    }

    fn record(&self, key: Option<u64>, event: impl FnOnce() -> Event) {
        self.enqueue(|state, now_ms| state.queue.record(key, now_ms, event));
    }

    /// Calls `add` with the current time to queue one event. `add` returns whether the queue had
    /// space.
    fn enqueue(&self, add: impl FnOnce(&mut State, i64) -> bool) {
        let shared = &self.shared;
        let mut state = shared.lock_with_backpressure();
        let is_queued = !state.is_closing && add(&mut state, now_ms());
        if !is_queued {
            shared.lost.fetch_add(1, Ordering::Relaxed);
            return;
        }
        shared.update_rejecting(&state);
        if state.is_running {
            shared.changed.notify_all();
            return;
        }
        let writer = shared.clone();
        match tidelog_storage::threads::spawn("audit", move || writer.run()) {
            Ok(_) => state.is_running = true,
            Err(error) => tracing::error!("cannot start the audit log writer thread: {error}"),
        }
    }
}

impl Drop for Audit {
    fn drop(&mut self) {
        self.shared.state.lock().is_closing = true;
        self.shared.changed.notify_all();
    }
}

/// The listeners of several protocols can have the same name.
fn protocol_of(session: &Session) -> Option<&'static str> {
    let unnamed = [KAFKA.protocol, HTTP.protocol];
    (session.account.protocol()).filter(|protocol| !unnamed.contains(protocol))
}

/// The fields that all events of a client share.
fn client_event(principal: &Principal, peer: SocketAddr, listener: &Listener) -> Event {
    Event {
        event: Kind::Access,
        result: Outcome::Allowed,
        principal: truncate_text(principal.as_text()),
        address: peer.ip().to_canonical(),
        listener: listener.name.clone(),
        protocol: None,
        api: None,
        mechanism: None,
        operation: None,
        resource: None,
        name: None,
        requested: None,
        reason: None,
    }
}

impl Shared {
    /// Locks the state. If the log is required and the queue is half full, first waits for the
    /// writer. On a healthy disk a burst then slows its client down, and no request is rejected.
    fn lock_with_backpressure(&self) -> MutexGuard<'_, State> {
        let state = self.state.lock();
        let can_wait = |state: &State| state.is_running && !state.is_stalled && !state.is_closing;
        if !self.is_required || state.queue.bytes() < self.max_bytes / 2 || !can_wait(&state) {
            return state;
        }
        let takes = state.takes;
        drop(state);
        blocking(|| {
            let deadline = Instant::now() + STALL_TIMEOUT;
            let mut state = self.state.lock();
            while state.takes == takes && can_wait(&state) {
                if self.changed.wait_until(&mut state, deadline).timed_out() {
                    state.is_stalled = state.takes == takes;
                }
            }
        });
        self.state.lock()
    }

    /// Updates whether requests must be rejected.
    fn update_rejecting(&self, state: &State) {
        let is_rejecting = self.is_required && state.queue.bytes() >= self.max_bytes;
        if self.is_rejecting.swap(is_rejecting, Ordering::Relaxed) != is_rejecting {
            match is_rejecting {
                true => tracing::error!("rejecting requests until the audit log can be written"),
                false => tracing::info!("serving requests again: the audit log can be written"),
            }
        }
    }

    /// The writer thread.
    fn run(&self) {
        let mut log = self.path.as_deref().map(LogFile::new);
        let (mut lines, mut reported_lost) = (VecDeque::new(), 0);
        let mut last_error_at = None;
        loop {
            let is_last = self.next(&mut lines);
            let outcome = self.write(&mut log, &mut lines);
            let lost = self.lost.load(Ordering::Relaxed);
            match outcome {
                Ok(()) if lost > reported_lost => {
                    let line = lost_line(now_ms(), lost - reported_lost);
                    if self.write(&mut log, &mut [line].into()).is_ok() {
                        reported_lost = lost;
                    }
                }
                Ok(()) => {}
                Err(error) => {
                    self.state.lock().is_stalled = true;
                    self.changed.notify_all();
                    if last_error_at.is_none_or(|at: Instant| at.elapsed() > ERROR_LOG_INTERVAL) {
                        last_error_at = Some(Instant::now());
                        self.log_write_error(&error);
                    }
                    if !self.is_required || is_last {
                        self.lost.fetch_add(lines.len() as u64, Ordering::Relaxed);
                        lines.clear();
                    }
                }
            }
            if is_last {
                break;
            }
        }
        self.state.lock().is_running = false;
        self.changed.notify_all();
    }

    /// Waits for events and appends their lines to those that could not be written. Returns whether
    /// they are the last.
    fn next(&self, lines: &mut VecDeque<String>) -> bool {
        let mut state = self.state.lock();
        if !lines.is_empty() {
            let again = Instant::now() + self.retry_interval;
            while !state.is_closing && !self.changed.wait_until(&mut state, again).timed_out() {}
            if !state.is_closing {
                return false;
            }
        }
        loop {
            let is_closing = state.is_closing;
            state.queue.flush_repeats(now_ms(), is_closing);
            if is_closing || !state.queue.is_empty() {
                break;
            }
            match state.queue.has_recent() {
                true => drop(self.changed.wait_for(&mut state, self.retry_interval)),
                false => self.changed.wait(&mut state),
            }
        }
        let events = state.queue.take();
        state.takes += 1;
        state.is_stalled = false;
        self.changed.notify_all();
        self.update_rejecting(&state);
        let is_last = state.is_closing;
        drop(state);
        lines.extend(events.iter().map(QueuedEvent::line));
        is_last
    }

    fn write(&self, log: &mut Option<LogFile>, lines: &mut VecDeque<String>) -> io::Result<()> {
        let count = lines.len();
        let outcome = match log {
            Some(file) => file.write(lines),
            None => {
                let texts = lines.drain(..);
                texts.for_each(|line| tracing::info!(target: LOG_TARGET, "{}", line.trim_end()));
                Ok(())
            }
        };
        let written = count - lines.len();
        self.written.fetch_add(written as u64, Ordering::Relaxed);
        outcome
    }

    fn log_write_error(&self, error: &io::Error) {
        let shown = self.path.as_deref().unwrap_or(Path::new("")).display();
        let consequence = match self.is_required {
            true => "requests are rejected once too many events are queued (audit.log.required)",
            false => "events are lost",
        };
        tracing::error!("cannot write to audit.log.file = {shown}: {error}; {consequence}");
    }
}

#[cfg(test)]
mod tests;
