//! The `queue` workload: share group members that acquire records and accept, release, reject,
//! renew or abandon them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tidelog_client::{Admin, ByteStream, ConfigChange, ConfigResource, ErrorCode};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::clients::Client;
use super::random::Random;
use super::share_session::{
    Acknowledgements, FetchLimits, SessionParams, ShareResponse, ShareSession,
};
use super::{Run, key_of};
use crate::history::{AckType, AcquiredRecord, Key, Kind, Op, Value};

/// The topic whose records are jobs.
pub(super) const QUEUE: &str = "queue";
/// The dead-letter topic.
pub(super) const DEAD_LETTERS: &str = "dlq.queue";
/// The share group.
pub(super) const GROUP: &str = "workers";
/// Members per partition. Each fetches from all partitions of one leader.
pub(super) const MEMBERS: i32 = 2;

/// The delivery count limit.
pub(super) const DELIVERY_LIMIT: i64 = 5;
/// The lock duration, comparable to that of many faults.
const LOCK: Duration = Duration::from_secs(3);
/// The maximum redelivery backoff.
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// A member that receives nothing for this long knows that the queue is drained. It exceeds the
/// lock, the backoff, and the four seconds by which the fifth broker delays a final delivery.
const QUIET: Duration = Duration::from_millis(8_500);
/// The queue must be drained this long after the last write.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(36);
/// A connection without a response for this long is dropped.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Multiples of the first value are always released, and multiples of the second always rejected.
const ALWAYS_RELEASED: Value = 53;
const ALWAYS_REJECTED: Value = 59;

/// Kafka's INVALID_RECORD_STATE: the member has not acquired the record, and nothing was changed.
const INVALID_RECORD_STATE: ErrorCode = ErrorCode(121);

/// Session numbers are unique across all members.
static NEXT_SESSION: AtomicU64 = AtomicU64::new(1);

/// Configures the share group.
///
/// # Errors
/// Fails if the brokers reject the settings.
pub(super) async fn configure(run: &Run) -> Result<()> {
    let settings = [
        ("share.auto.offset.reset", "earliest".to_owned()),
        (
            "share.record.lock.duration.ms",
            LOCK.as_millis().to_string(),
        ),
        ("share.delivery.count.limit", DELIVERY_LIMIT.to_string()),
        ("share.retry.backoff.ms", "20".to_owned()),
        (
            "share.retry.backoff.max.ms",
            MAX_BACKOFF.as_millis().to_string(),
        ),
        ("errors.deadletterqueue.topic.name", DEAD_LETTERS.to_owned()),
    ];
    let changes = settings.map(|(name, value)| ConfigChange::Set(name.to_owned(), value));
    let admin = Admin::new(run.client()).await?;
    let group = ConfigResource::Group(GROUP.to_owned());
    admin.alter_configs(&group, &changes, false).await?;
    // These members fetch without joining the group. A joining member would look up the coordinator
    // first, which creates the offsets topic, so trigger that here.
    admin.group_offsets(GROUP).await?;
    Ok(())
}

/// What a member does with an acquired record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Acknowledge(AckType),
    /// Renews the lock, as if processing took longer than the lock lasts.
    Renew,
    /// Does nothing, so that the lock expires.
    Abandon,
}

fn action_for(value: Value, is_draining: bool, random: &mut Random) -> Action {
    if value.is_multiple_of(ALWAYS_RELEASED) {
        return Action::Acknowledge(AckType::Release);
    }
    if value.is_multiple_of(ALWAYS_REJECTED) {
        return Action::Acknowledge(AckType::Reject);
    }
    match random.between(0, 100) {
        _ if is_draining => Action::Acknowledge(AckType::Accept),
        0..8 => Action::Acknowledge(AckType::Release),
        8..12 => Action::Abandon,
        12..16 => Action::Renew,
        _ => Action::Acknowledge(AckType::Accept),
    }
}

/// One member of the share group.
pub struct Member {
    client: Client,
    /// The partition whose leader the member connects to.
    home: i32,
    random: Random,
    /// The drain deadline, set once the writers have stopped.
    deadline: Option<Instant>,
    /// An abandoned session whose connection the broker may still consider open.
    former: Option<ShareSession>,
}

/// What a member does after a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Fetch,
    /// Acknowledges in a separate request.
    Acknowledge,
    /// Acknowledges and closes the session.
    Leave,
    /// Drops the connection.
    Disconnect,
    /// Opens a new session while the old connection stays open.
    Replace,
}

impl Member {
    pub fn new(client: Client, home: i32) -> Self {
        let random = Random::new(u64::from(client.process));
        Self {
            client,
            home,
            random,
            deadline: None,
            former: None,
        }
    }

    /// Works until stopped, and then until the queue is drained.
    ///
    /// # Errors
    /// Fails if the queue does not drain, or delivers offsets that have no record.
    pub async fn work(mut self) -> Result<()> {
        loop {
            self.check_deadline()?;
            let opened = timeout(RESPONSE_TIMEOUT, self.open()).await;
            match opened.context("timed out connecting").flatten() {
                Ok(session) => {
                    if self.run_session(session).await? {
                        return Ok(());
                    }
                }
                Err(error) => self.client.recorder.error(&format!("{error:#}")),
            }
            sleep(Duration::from_millis(self.random.between(20, 200))).await;
        }
    }

    fn check_deadline(&mut self) -> Result<()> {
        if self.client.is_running() {
            return Ok(());
        }
        let now = Instant::now();
        if now > *self.deadline.get_or_insert(now + DRAIN_TIMEOUT) {
            bail!(
                "{} was not drained within {DRAIN_TIMEOUT:?}",
                self.key(self.home)
            );
        }
        Ok(())
    }

    fn key(&self, partition: i32) -> Key {
        key_of(&self.client.topic, partition)
    }

    /// Opens a session with the home partition's leader, for all partitions that it leads.
    async fn open(&mut self) -> Result<ShareSession> {
        let admin = Admin::new(self.client.config()).await?;
        let topic = admin.describe_topic(&self.client.topic).await?;
        let leader = topic.partition(self.home).and_then(|known| known.leader);
        let leader = leader.context("no leader")?;
        let brokers = admin.describe_cluster().await?.brokers;
        let broker = brokers.iter().find(|broker| broker.id == leader);
        let address = broker.context("the leader is unknown")?.address();
        let stream: Box<dyn ByteStream> = match &self.client.run.connector {
            Some(connector) => connector.connect(&address).await?,
            None => {
                let stream = TcpStream::connect(address).await?;
                stream.set_nodelay(true)?;
                // Reset on close, so that abandoned requests do not arrive late.
                stream.set_zero_linger()?;
                Box::new(stream)
            }
        };
        let led = topic.partitions.iter().filter(|p| p.leader == Some(leader));
        Ok(ShareSession::new(SessionParams {
            stream,
            group: GROUP.to_owned(),
            member: format!("member-{}", self.client.process),
            topic: topic.id,
            partitions: led.map(|partition| partition.index).collect(),
        }))
    }

    /// Runs one session. Returns true if the queue is drained, and false if a new session is
    /// needed.
    async fn run_session(&mut self, mut session: ShareSession) -> Result<bool> {
        let number = NEXT_SESSION.fetch_add(1, Ordering::Relaxed);
        let is_draining = !self.client.is_running();
        let mut quiet_since = Instant::now();
        let mut acks = Acknowledgements::new();
        let mut leaves: Option<Instant> = None;
        loop {
            self.check_deadline()?;
            let Some((response, taken)) = self.fetch(&mut session, number, &acks).await? else {
                return Ok(false);
            };
            acks.clear();
            if let Some((_, code)) = response.fetch_errors.first_key_value() {
                // Usually leadership has moved, and the new leader must know which records this
                // member still holds.
                self.client.recorder.error(&format!("share fetch: {code}"));
                let stays = self.random.pick(&[Duration::ZERO, LOCK]);
                leaves.get_or_insert_with(|| Instant::now() + stays);
            }
            if leaves.is_some_and(|leaves| is_draining || Instant::now() >= leaves) {
                return Ok(false);
            }
            if taken.contains_key(&self.home) {
                quiet_since = Instant::now();
            }
            let renewed = self.decide(&taken, is_draining, &mut acks);
            if !renewed.is_empty() {
                if !self.acknowledge(&mut session, number, &renewed).await {
                    return Ok(false);
                }
                for (partition, partition_acks) in renewed {
                    let accepted = partition_acks
                        .into_keys()
                        .map(|offset| (offset, AckType::Accept));
                    acks.entry(partition).or_default().extend(accepted);
                }
            }
            let is_done = is_draining && quiet_since.elapsed() > QUIET;
            match self.next(is_draining, is_done) {
                Next::Fetch => {}
                Next::Acknowledge => {
                    if !self.acknowledge(&mut session, number, &acks).await {
                        return Ok(false);
                    }
                    acks.clear();
                }
                Next::Leave => {
                    let is_drained = self.leave(session, number, &acks).await && is_done;
                    if is_drained {
                        let (group, key) = (GROUP.to_owned(), self.key(self.home));
                        self.client.event(Kind::Ok, Op::Drained { group, key });
                    }
                    return Ok(is_drained);
                }
                Next::Disconnect => return Ok(false),
                Next::Replace => {
                    self.former = Some(session);
                    return Ok(false);
                }
            }
            sleep(Duration::from_millis(self.random.between(0, 20))).await;
        }
    }

    fn next(&mut self, is_draining: bool, is_done: bool) -> Next {
        if is_draining {
            return if is_done { Next::Leave } else { Next::Fetch };
        }
        match self.random.between(0, 150) {
            _ if !self.client.is_running() => Next::Leave,
            0 => Next::Leave,
            1 => Next::Disconnect,
            2 => Next::Replace,
            3..50 => Next::Acknowledge,
            _ => Next::Fetch,
        }
    }

    /// Adds the acknowledgements for `taken` to `acks`, and returns the renewals.
    fn decide(
        &mut self,
        taken: &BTreeMap<i32, Vec<AcquiredRecord>>,
        is_draining: bool,
        acks: &mut Acknowledgements,
    ) -> Acknowledgements {
        let mut renewed = Acknowledgements::new();
        for (partition, records) in taken {
            for record in records {
                let (list, ack_type) = match action_for(record.value, is_draining, &mut self.random)
                {
                    Action::Acknowledge(ack_type) => (&mut *acks, ack_type),
                    Action::Renew => (&mut renewed, AckType::Renew),
                    Action::Abandon => continue,
                };
                let list = list.entry(*partition).or_default();
                list.insert(record.offset, ack_type);
            }
        }
        renewed
    }

    /// Fetches records and sends the pending acknowledgements. Returns `None` if the session has
    /// failed.
    async fn fetch(
        &mut self,
        session: &mut ShareSession,
        number: u64,
        acks: &Acknowledgements,
    ) -> Result<Option<(ShareResponse, BTreeMap<i32, Vec<AcquiredRecord>>)>> {
        let limits = FetchLimits {
            records: self.random.between(1, 60) as i32,
            is_strict: self.random.between(0, 2) == 0,
            wait_ms: self.random.between(50, 400) as i32,
        };
        let began_ms = self.client.recorder.now_ms();
        self.record_acks(number, Kind::Invoke, acks, 0);
        self.record_fetch(number, Kind::Invoke, 0, &BTreeMap::new());
        let response = timeout(RESPONSE_TIMEOUT, session.fetch(limits, acks)).await;
        let response = match response.context("timed out fetching").flatten() {
            Ok(response) => response,
            Err(error) => {
                self.client.recorder.error(&format!("{error:#}"));
                self.record_acks(number, Kind::Info, acks, 0);
                self.record_fetch(number, Kind::Info, 0, &BTreeMap::new());
                return Ok(None);
            }
        };
        // The new session has replaced the old one on the broker.
        self.former = None;
        self.record_response(number, acks, &response);
        let taken = response.acquired_records()?;
        self.record_fetch(number, Kind::Ok, response.lock_ms, &taken);
        let count = taken.values().map(Vec::len).sum();
        if count > 0 {
            self.client.timed("take", began_ms, Kind::Ok, count);
        }
        Ok(Some((response, taken)))
    }

    /// Sends acknowledgements. Returns whether the session is still usable.
    async fn acknowledge(
        &mut self,
        session: &mut ShareSession,
        number: u64,
        acks: &Acknowledgements,
    ) -> bool {
        if acks.is_empty() {
            return true;
        }
        self.record_acks(number, Kind::Invoke, acks, 0);
        let response = timeout(RESPONSE_TIMEOUT, session.acknowledge(acks)).await;
        self.record_result(
            number,
            acks,
            response
                .context("timed out waiting for a response")
                .flatten(),
        )
    }

    /// Closes the session. Returns whether the broker responded.
    async fn leave(&mut self, session: ShareSession, number: u64, acks: &Acknowledgements) -> bool {
        self.record_acks(number, Kind::Invoke, acks, 0);
        let close = Op::CloseSession { session: number };
        self.client.event(Kind::Info, close);
        let response = timeout(RESPONSE_TIMEOUT, session.close(acks)).await;
        self.record_result(
            number,
            acks,
            response
                .context("timed out waiting for a response")
                .flatten(),
        )
    }

    fn record_result(
        &self,
        number: u64,
        acks: &Acknowledgements,
        response: Result<ShareResponse>,
    ) -> bool {
        match response {
            Ok(response) => {
                self.record_response(number, acks, &response);
                true
            }
            Err(error) => {
                self.client.recorder.error(&format!("{error:#}"));
                self.record_acks(number, Kind::Info, acks, 0);
                false
            }
        }
    }

    /// Records the result of the acknowledgements for each partition.
    fn record_response(&self, number: u64, acks: &Acknowledgements, response: &ShareResponse) {
        for (partition, partition_acks) in acks {
            let kind = match response.ack_results.get(partition).copied() {
                Some(ErrorCode(0)) => Kind::Ok,
                Some(INVALID_RECORD_STATE) => Kind::Fail,
                code => {
                    let code = code.map_or("no response".to_owned(), |code| code.to_string());
                    let error = format!("share acknowledge: {code}");
                    self.client.recorder.error(&error);
                    Kind::Info
                }
            };
            let partition_acks = Acknowledgements::from([(*partition, partition_acks.clone())]);
            self.record_acks(number, kind, &partition_acks, response.lock_ms);
        }
    }

    fn record_acks(&self, session: u64, kind: Kind, acks: &Acknowledgements, lock_ms: u64) {
        if acks.is_empty() {
            return;
        }
        let records = acks.iter().map(|(partition, partition_acks)| {
            let partition_acks = partition_acks
                .iter()
                .map(|(offset, ack_type)| (*offset, *ack_type));
            (self.key(*partition), partition_acks.collect())
        });
        let op = Op::Settle {
            group: GROUP.to_owned(),
            session,
            at_ms: self.client.recorder.now_ms(),
            lock_ms,
            records: records.collect(),
        };
        self.client.event(kind, op);
    }

    fn record_fetch(
        &self,
        session: u64,
        kind: Kind,
        lock_ms: u64,
        taken: &BTreeMap<i32, Vec<AcquiredRecord>>,
    ) {
        let records = taken.iter();
        let records = records.map(|(partition, taken)| (self.key(*partition), taken.clone()));
        let op = Op::Take {
            group: GROUP.to_owned(),
            session,
            at_ms: self.client.recorder.now_ms(),
            lock_ms,
            records: records.collect(),
        };
        self.client.event(kind, op);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_use_every_action() {
        let mut random = Random::new(1);
        let actions: Vec<Action> = (1..1_000)
            .map(|v| action_for(v, false, &mut random))
            .collect();
        for ack_type in [AckType::Accept, AckType::Release, AckType::Reject] {
            assert!(
                actions.contains(&Action::Acknowledge(ack_type)),
                "{ack_type:?}"
            );
        }
        assert!(actions.contains(&Action::Renew) && actions.contains(&Action::Abandon));
        // While draining, every record that can be processed is accepted.
        let all = (1..1_000).map(|v| (v, action_for(v, true, &mut random)));
        for (value, action_for) in
            all.filter(|(_, action_for)| *action_for != Action::Acknowledge(AckType::Accept))
        {
            assert!(
                value % ALWAYS_RELEASED == 0 || value % ALWAYS_REJECTED == 0,
                "{action_for:?}"
            );
        }
    }
}
