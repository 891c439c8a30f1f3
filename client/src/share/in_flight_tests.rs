use super::super::acks::ranges;
use super::*;
use proptest::prelude::*;
use tokio::sync::oneshot;

const KEY: PartitionKey = (Uuid::from_u128(7), 0);
const LOCK: Duration = Duration::from_secs(10);
/// The delay between the leader starting a lock and the member learning of it.
const FETCH_LATENCY: Duration = Duration::from_millis(300);
const RECORDS: usize = 12;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Record {
    Free,
    /// Locked until this time.
    Locked(Instant),
    Done,
}

/// A model leader that applies a partition's acknowledgements atomically, as the protocol
/// specifies.
struct Leader {
    records: [Record; RECORDS],
    /// The applied acknowledgements, as offsets and types.
    applied: Vec<(i64, i8)>,
}

impl Leader {
    fn new() -> Leader {
        Leader {
            records: [Record::Free; RECORDS],
            applied: Vec::new(),
        }
    }

    fn acquire(&mut self, count: usize, now: Instant) -> Vec<i64> {
        let is_free = |record: &Record| match record {
            Record::Free => true,
            Record::Locked(until) => *until <= now,
            Record::Done => false,
        };
        let free = (0..RECORDS).filter(|&at| is_free(&self.records[at]));
        let free: Vec<_> = free.take(count).collect();
        for &at in &free {
            self.records[at] = Record::Locked(now + LOCK);
        }
        free.into_iter().map(|at| at as i64).collect()
    }

    fn take(&mut self, acks: &[PendingAck], now: Instant) -> Result<()> {
        let ranges = ranges(acks);
        let mut last = -1;
        let mut entries = Vec::new();
        for range in ranges {
            assert!(range.first_offset > last && range.last_offset >= range.first_offset);
            assert_eq!(range.acknowledge_types.len(), 1);
            last = range.last_offset;
            let offsets = range.first_offset..=range.last_offset;
            entries.extend(offsets.map(|offset| (offset, range.acknowledge_types[0])));
        }
        let locked = |offset: i64| {
            let record = self.records[offset as usize];
            matches!(record, Record::Locked(until) if until > now)
        };
        if !entries.iter().all(|&(offset, _)| locked(offset)) {
            return Err(Error::broker("t", ErrorCode::INVALID_RECORD_STATE));
        }
        for &(offset, ack_type) in &entries {
            self.records[offset as usize] = match ack_type {
                2 => Record::Free,
                4 => Record::Locked(now + LOCK),
                _ => Record::Done,
            };
        }
        self.applied.extend(entries);
        Ok(())
    }
}

/// A member connected to the model leader, with the results that it has received.
struct Member {
    in_flight: InFlightRecords,
    leader: Leader,
    now: Instant,
    acquired: Vec<(i64, u64)>,
    awaited: Vec<(i64, i8, oneshot::Receiver<Result<()>>)>,
    outstanding: Option<(AcksByPartition, Vec<Result<()>>)>,
    responses_lost: bool,
}

impl Member {
    fn new() -> Member {
        let mut in_flight = InFlightRecords::new();
        in_flight.set_lock(LOCK);
        Member {
            in_flight,
            leader: Leader::new(),
            now: Instant::now(),
            acquired: Vec::new(),
            awaited: Vec::new(),
            outstanding: None,
            responses_lost: false,
        }
    }

    fn fetch(&mut self, count: usize) {
        let offsets = self.leader.acquire(count, self.now);
        self.now += FETCH_LATENCY;
        for offset in offsets {
            let delivery_id = self.in_flight.acquire(&"t".into(), KEY, offset, self.now);
            let entry = (KEY, offset, delivery_id);
            self.in_flight
                .set_lock_policy(entry, LockPolicy::Manual, self.now);
            self.acquired.push((offset, delivery_id));
        }
    }

    fn acknowledge(&mut self, which: usize, ack_type: AcknowledgeType) {
        if self.acquired.is_empty() {
            return;
        }
        let which = which % self.acquired.len();
        let (offset, delivery_id) = self.acquired[which];
        if ack_type != AcknowledgeType::Renew {
            self.acquired.swap_remove(which);
        }
        let (reply, receiver) = oneshot::channel();
        let entry = (KEY, offset, delivery_id);
        self.in_flight
            .acknowledge(entry, ack_type, self.now, Some(reply));
        self.awaited.push((offset, ack_type as i8, receiver));
    }

    fn send(&mut self, renewals: bool) -> bool {
        self.receive();
        let acks = self.in_flight.take(renewals);
        let outcomes = acks
            .values()
            .map(|pending| self.leader.take(pending, self.now));
        let outcomes: Vec<_> = outcomes.collect();
        let sent = !acks.is_empty();
        self.outstanding = Some((acks, outcomes));
        sent
    }

    fn receive(&mut self) {
        if let Some((acks, outcomes)) = self.outstanding.take() {
            for ((key, pending), outcome) in acks.into_iter().zip(outcomes) {
                self.in_flight.complete(key, pending, outcome, self.now);
            }
        }
    }

    /// Ends the session; the leader releases the member's locks.
    fn disconnect(&mut self) {
        if let Some((acks, _)) = self.outstanding.take() {
            self.responses_lost |= !acks.is_empty();
            self.in_flight.fail_acks(acks, "no response");
        }
        self.in_flight.end("no response");
        for &(offset, delivery_id) in &self.acquired {
            let left = self.in_flight.time_left(KEY, offset, delivery_id, self.now);
            assert!(left.is_zero());
        }
        self.acquired.clear();
        self.in_flight = InFlightRecords::new();
        self.in_flight.set_lock(LOCK);
        for record in &mut self.leader.records {
            if matches!(record, Record::Locked(_)) {
                *record = Record::Free;
            }
        }
    }

    /// Checks that every acknowledgement has a result, and that the result is correct.
    fn verify(mut self) {
        while self.send(true) || self.send(false) {}
        self.receive();
        let mut confirmed = Vec::new();
        for (offset, ack_type, mut reply) in self.awaited {
            match reply
                .try_recv()
                .expect("every acknowledgement has a result")
            {
                Ok(()) => confirmed.push((offset, ack_type)),
                Err(error) => assert!(
                    matches!(error, Error::LockLost { .. })
                        || ack_type == AcknowledgeType::Renew as i8,
                    "{error}"
                ),
            }
        }
        // An obsolete renewal counts as successful without reaching the leader.
        confirmed.retain(|(_, ack_type)| *ack_type != AcknowledgeType::Renew as i8);
        let mut applied = self.leader.applied;
        applied.retain(|(_, ack_type)| *ack_type != AcknowledgeType::Renew as i8);
        for ack_type in &confirmed {
            let at = applied.iter().position(|taken| taken == ack_type);
            applied.swap_remove(at.unwrap_or_else(|| panic!("{ack_type:?} was never applied")));
        }
        assert!(applied.is_empty() || self.responses_lost, "{applied:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn every_ack_is_applied_once_or_reported_as_lost(
        steps in proptest::collection::vec((0u8..12, 0usize..20), 1..80),
    ) {
        let mut member = Member::new();
        for (step, amount) in steps {
            match step {
                0 | 1 => member.fetch(amount % 6),
                2 | 3 => member.acknowledge(amount, AcknowledgeType::Accept),
                4 => member.acknowledge(amount, AcknowledgeType::Release),
                5 => member.acknowledge(amount, AcknowledgeType::Reject),
                6 => member.acknowledge(amount, AcknowledgeType::Renew),
                7 => drop(member.send(true)),
                8 | 9 => drop(member.send(false)),
                10 => member.now += LOCK * amount as u32 / 16,
                _ if amount == 0 => member.disconnect(),
                _ => member.receive(),
            }
        }
        member.verify();
    }
}

#[test]
fn an_expired_lock_does_not_fail_other_acks() {
    let mut member = Member::new();
    member.fetch(8);
    // The leader has released one record without the member's knowledge.
    member.leader.records[5] = Record::Free;
    for _ in 0..8 {
        member.acknowledge(0, AcknowledgeType::Accept);
    }
    while member.send(false) {}
    let results = member.awaited.iter_mut().map(|(offset, _, reply)| {
        let reply = reply
            .try_recv()
            .expect("every acknowledgement has a result");
        (*offset, reply.is_ok())
    });
    let mut results: Vec<_> = results.collect();
    results.sort_unstable();
    let expected: Vec<_> = (0..8).map(|offset| (offset, offset != 5)).collect();
    assert_eq!(results, expected);
}

#[test]
fn locks_are_renewed_at_half_time_and_released_when_due() {
    let mut member = Member::new();
    member.fetch(2);
    let [(_, kept), (_, due)] = member.acquired[..] else {
        panic!("{:?}", member.acquired);
    };
    let later = member.now + LOCK * 2;
    let now = member.now;
    let is_set = member
        .in_flight
        .set_lock_policy((KEY, 0, kept), LockPolicy::AutoRenew, now);
    assert!(is_set);
    let is_set = member
        .in_flight
        .set_lock_policy((KEY, 1, due), LockPolicy::ReleaseAt(later), now);
    assert!(is_set);
    for _ in 0..10 {
        member.now += LOCK / 4;
        member.in_flight.check_locks(member.now);
        member.send(true);
        member.receive();
        member.send(false);
        member.receive();
    }
    let left = |in_flight: &mut InFlightRecords, offset, delivery_id| {
        in_flight.time_left(KEY, offset, delivery_id, member.now)
    };
    assert!(left(&mut member.in_flight, 0, kept) >= LOCK / 2);
    assert!(left(&mut member.in_flight, 1, due).is_zero());
    assert_eq!(member.leader.records[1], Record::Free);
    assert!(
        member
            .leader
            .applied
            .contains(&(1, AcknowledgeType::Release as i8))
    );
}

/// Retrying renewals indefinitely would only delay the acknowledgements.
#[test]
fn auto_renewal_stops_after_a_few_rejections() {
    let mut in_flight = InFlightRecords::new();
    let now = Instant::now();
    for offset in 0..40 {
        in_flight.acquire(&"t".into(), KEY, offset, now);
    }
    let mut now = now + Duration::from_secs(16);
    let mut requests = 0;
    for _ in 0..3 {
        in_flight.check_locks(now);
        loop {
            let acks = in_flight.take(true);
            if acks.is_empty() {
                break;
            }
            requests += 1;
            for (key, pending) in acks {
                let rejection = Error::broker("t", ErrorCode::INVALID_RECORD_STATE);
                in_flight.complete(key, pending, Err(rejection), now);
            }
        }
        now += Duration::from_secs(1);
    }
    assert!(requests < 15, "{requests}");
    assert!(in_flight.has_acquired());
}
