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
use super::share_session::{Answer, Appetite, Opening, Said, ShareSession};
use super::{Run, key_of};
use crate::history::{Key, Kind, Op, Settled, Taken, Value};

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
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// A member that receives nothing for this long knows that the queue is drained. It exceeds the
/// lock, the backoff, and the four seconds by which the fifth broker delays a final delivery.
const QUIET: Duration = Duration::from_millis(8_500);
/// The queue must be drained this long after the last write.
const DRAIN_LIMIT: Duration = Duration::from_secs(36);
/// A connection without a response for this long is dropped.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// Multiples of the first value are always released, and multiples of the second always rejected.
const HOPELESS: Value = 53;
const REFUSED: Value = 59;

/// Kafka's INVALID_RECORD_STATE: the member has not acquired the record, and nothing was changed.
const NOT_ITS: ErrorCode = ErrorCode(121);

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
            BACKOFF_MAX.as_millis().to_string(),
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
enum Fate {
    Say(Settled),
    /// Renews the lock, as if processing took longer than the lock lasts.
    Renew,
    /// Does nothing, so that the lock expires.
    Forget,
}

fn fate(value: Value, is_last: bool, random: &mut Random) -> Fate {
    if value.is_multiple_of(HOPELESS) {
        return Fate::Say(Settled::Release);
    }
    if value.is_multiple_of(REFUSED) {
        return Fate::Say(Settled::Reject);
    }
    match random.between(0, 100) {
        _ if is_last => Fate::Say(Settled::Accept),
        0..8 => Fate::Say(Settled::Release),
        8..12 => Fate::Forget,
        12..16 => Fate::Renew,
        _ => Fate::Say(Settled::Accept),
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
    Ask,
    /// Acknowledges in a separate request.
    Say,
    /// Acknowledges and closes the session.
    Leave,
    /// Drops the connection.
    Break,
    /// Opens a new session while the old connection stays open.
    Forsake,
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
            let opened = timeout(ANSWER_LIMIT, self.open()).await;
            match opened.context("timed out connecting").flatten() {
                Ok(session) => {
                    if self.converse(session).await? {
                        return Ok(());
                    }
                }
                Err(error) => self.client.recorder.error(&format!("{error:#}")),
            }
            sleep(Duration::from_millis(self.random.between(20, 200))).await;
        }
    }

    fn check_deadline(&mut self) -> Result<()> {
        if self.client.goes_on() {
            return Ok(());
        }
        let now = Instant::now();
        if now > *self.deadline.get_or_insert(now + DRAIN_LIMIT) {
            bail!(
                "{} was not drained within {DRAIN_LIMIT:?}",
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
        Ok(ShareSession::new(Opening {
            stream,
            group: GROUP.to_owned(),
            member: format!("member-{}", self.client.process),
            topic: topic.id,
            partitions: led.map(|partition| partition.index).collect(),
        }))
    }

    /// Runs one session. Returns true if the queue is drained, and false if a new session is
    /// needed.
    async fn converse(&mut self, mut session: ShareSession) -> Result<bool> {
        let number = NEXT_SESSION.fetch_add(1, Ordering::Relaxed);
        let is_last = !self.client.goes_on();
        let mut quiet_since = Instant::now();
        let mut say = Said::new();
        let mut leaves: Option<Instant> = None;
        loop {
            self.check_deadline()?;
            let Some((answer, taken)) = self.ask(&mut session, number, &say).await? else {
                return Ok(false);
            };
            say.clear();
            if let Some((_, code)) = answer.refused.first_key_value() {
                // Usually leadership has moved, and the new leader must know which records this
                // member still holds.
                self.client.recorder.error(&format!("share fetch: {code}"));
                let stays = self.random.pick(&[Duration::ZERO, LOCK]);
                leaves.get_or_insert_with(|| Instant::now() + stays);
            }
            if leaves.is_some_and(|leaves| is_last || Instant::now() >= leaves) {
                return Ok(false);
            }
            if taken.contains_key(&self.home) {
                quiet_since = Instant::now();
            }
            let renewed = self.decide(&taken, is_last, &mut say);
            if !renewed.is_empty() {
                if !self.settle(&mut session, number, &renewed).await {
                    return Ok(false);
                }
                for (partition, said) in renewed {
                    let accepted = said.into_keys().map(|offset| (offset, Settled::Accept));
                    say.entry(partition).or_default().extend(accepted);
                }
            }
            let is_done = is_last && quiet_since.elapsed() > QUIET;
            match self.next(is_last, is_done) {
                Next::Ask => {}
                Next::Say => {
                    if !self.settle(&mut session, number, &say).await {
                        return Ok(false);
                    }
                    say.clear();
                }
                Next::Leave => {
                    let is_over = self.leave(session, number, &say).await && is_done;
                    if is_over {
                        let (group, key) = (GROUP.to_owned(), self.key(self.home));
                        self.client.event(Kind::Ok, Op::Drained { group, key });
                    }
                    return Ok(is_over);
                }
                Next::Break => return Ok(false),
                Next::Forsake => {
                    self.former = Some(session);
                    return Ok(false);
                }
            }
            sleep(Duration::from_millis(self.random.between(0, 20))).await;
        }
    }

    fn next(&mut self, is_last: bool, is_done: bool) -> Next {
        if is_last {
            return if is_done { Next::Leave } else { Next::Ask };
        }
        match self.random.between(0, 150) {
            _ if !self.client.goes_on() => Next::Leave,
            0 => Next::Leave,
            1 => Next::Break,
            2 => Next::Forsake,
            3..50 => Next::Say,
            _ => Next::Ask,
        }
    }

    /// Adds the acknowledgements for `taken` to `acks`, and returns the renewals.
    fn decide(&mut self, taken: &BTreeMap<i32, Vec<Taken>>, is_last: bool, say: &mut Said) -> Said {
        let mut renewed = Said::new();
        for (partition, records) in taken {
            for record in records {
                let (list, what) = match fate(record.value, is_last, &mut self.random) {
                    Fate::Say(what) => (&mut *say, what),
                    Fate::Renew => (&mut renewed, Settled::Renew),
                    Fate::Forget => continue,
                };
                let list = list.entry(*partition).or_default();
                list.insert(record.offset, what);
            }
        }
        renewed
    }

    /// Fetches records and sends the pending acknowledgements. Returns `None` if the session has
    /// failed.
    async fn ask(
        &mut self,
        session: &mut ShareSession,
        number: u64,
        say: &Said,
    ) -> Result<Option<(Answer, BTreeMap<i32, Vec<Taken>>)>> {
        let appetite = Appetite {
            records: self.random.between(1, 60) as i32,
            strictly: self.random.between(0, 2) == 0,
            wait_ms: self.random.between(50, 400) as i32,
        };
        let began_ms = self.client.recorder.now_ms();
        self.settled(number, Kind::Invoke, say, 0);
        self.took(number, Kind::Invoke, 0, &BTreeMap::new());
        let answer = timeout(ANSWER_LIMIT, session.fetch(appetite, say)).await;
        let answer = match answer.context("timed out fetching").flatten() {
            Ok(answer) => answer,
            Err(error) => {
                self.client.recorder.error(&format!("{error:#}"));
                self.settled(number, Kind::Info, say, 0);
                self.took(number, Kind::Info, 0, &BTreeMap::new());
                return Ok(None);
            }
        };
        // The new session has replaced the old one on the broker.
        self.former = None;
        self.told(number, say, &answer);
        let taken = answer.taken()?;
        self.took(number, Kind::Ok, answer.lock_ms, &taken);
        let count = taken.values().map(Vec::len).sum();
        if count > 0 {
            self.client.timed("take", began_ms, Kind::Ok, count);
        }
        Ok(Some((answer, taken)))
    }

    /// Sends acknowledgements. Returns whether the session is still usable.
    async fn settle(&mut self, session: &mut ShareSession, number: u64, say: &Said) -> bool {
        if say.is_empty() {
            return true;
        }
        self.settled(number, Kind::Invoke, say, 0);
        let answer = timeout(ANSWER_LIMIT, session.acknowledge(say)).await;
        self.is_answered(
            number,
            say,
            answer.context("timed out waiting for a response").flatten(),
        )
    }

    /// Closes the session. Returns whether the broker responded.
    async fn leave(&mut self, session: ShareSession, number: u64, say: &Said) -> bool {
        self.settled(number, Kind::Invoke, say, 0);
        let close = Op::CloseSession { session: number };
        self.client.event(Kind::Info, close);
        let answer = timeout(ANSWER_LIMIT, session.close(say)).await;
        self.is_answered(
            number,
            say,
            answer.context("timed out waiting for a response").flatten(),
        )
    }

    fn is_answered(&self, number: u64, say: &Said, answer: Result<Answer>) -> bool {
        match answer {
            Ok(answer) => {
                self.told(number, say, &answer);
                true
            }
            Err(error) => {
                self.client.recorder.error(&format!("{error:#}"));
                self.settled(number, Kind::Info, say, 0);
                false
            }
        }
    }

    /// Records the result of the acknowledgements for each partition.
    fn told(&self, number: u64, say: &Said, answer: &Answer) {
        for (partition, said) in say {
            let kind = match answer.told.get(partition).copied() {
                Some(ErrorCode(0)) => Kind::Ok,
                Some(NOT_ITS) => Kind::Fail,
                code => {
                    let code = code.map_or("no response".to_owned(), |code| code.to_string());
                    let error = format!("share acknowledge: {code}");
                    self.client.recorder.error(&error);
                    Kind::Info
                }
            };
            let said = Said::from([(*partition, said.clone())]);
            self.settled(number, kind, &said, answer.lock_ms);
        }
    }

    fn settled(&self, session: u64, kind: Kind, say: &Said, lock_ms: u64) {
        if say.is_empty() {
            return;
        }
        let records = say.iter().map(|(partition, said)| {
            let said = said.iter().map(|(offset, what)| (*offset, *what));
            (self.key(*partition), said.collect())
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

    fn took(&self, session: u64, kind: Kind, lock_ms: u64, taken: &BTreeMap<i32, Vec<Taken>>) {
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
    fn members_do_everything_that_one_can_do_with_a_record() {
        let mut random = Random::new(1);
        let fates: Vec<Fate> = (1..1_000).map(|v| fate(v, false, &mut random)).collect();
        for what in [Settled::Accept, Settled::Release, Settled::Reject] {
            assert!(fates.contains(&Fate::Say(what)), "{what:?}");
        }
        assert!(fates.contains(&Fate::Renew) && fates.contains(&Fate::Forget));
        // While draining, every record that can be processed is accepted.
        let all = (1..1_000).map(|v| (v, fate(v, true, &mut random)));
        for (value, fate) in all.filter(|(_, fate)| *fate != Fate::Say(Settled::Accept)) {
            assert!(value % HOPELESS == 0 || value % REFUSED == 0, "{fate:?}");
        }
    }
}
