use super::super::words::ranges;
use super::*;
use proptest::prelude::*;
use tokio::sync::oneshot;

const PLACE: Place = (Uuid::from_u128(7), 0);
const LOCK: Duration = Duration::from_secs(10);
/// The delay between the leader starting a lock and the member learning of it.
const NEWS: Duration = Duration::from_millis(300);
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
    took: Vec<(i64, i8)>,
}

impl Leader {
    fn new() -> Leader {
        Leader {
            records: [Record::Free; RECORDS],
            took: Vec::new(),
        }
    }

    fn hand_out(&mut self, count: usize, now: Instant) -> Vec<i64> {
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

    fn take(&mut self, lot: &[Said], now: Instant) -> Result<()> {
        let ranges = ranges(lot);
        let mut last = -1;
        let mut words = Vec::new();
        for range in ranges {
            assert!(range.first_offset > last && range.last_offset >= range.first_offset);
            assert_eq!(range.acknowledge_types.len(), 1);
            last = range.last_offset;
            let offsets = range.first_offset..=range.last_offset;
            words.extend(offsets.map(|offset| (offset, range.acknowledge_types[0])));
        }
        let locked = |offset: i64| {
            let record = self.records[offset as usize];
            matches!(record, Record::Locked(until) if until > now)
        };
        if !words.iter().all(|&(offset, _)| locked(offset)) {
            return Err(Error::broker("t", ErrorCode::INVALID_RECORD_STATE));
        }
        for &(offset, word) in &words {
            self.records[offset as usize] = match word {
                2 => Record::Free,
                4 => Record::Locked(now + LOCK),
                _ => Record::Done,
            };
        }
        self.took.extend(words);
        Ok(())
    }
}

/// A member connected to the model leader, with the results that it has received.
struct Member {
    ledger: Ledger,
    leader: Leader,
    now: Instant,
    hands: Vec<(i64, u64)>,
    awaited: Vec<(i64, i8, oneshot::Receiver<Result<()>>)>,
    on_its_way: Option<(Lot, Vec<Result<()>>)>,
    answers_lost: bool,
}

impl Member {
    fn new() -> Member {
        let mut ledger = Ledger::new();
        ledger.set_lock(LOCK);
        Member {
            ledger,
            leader: Leader::new(),
            now: Instant::now(),
            hands: Vec::new(),
            awaited: Vec::new(),
            on_its_way: None,
            answers_lost: false,
        }
    }

    fn fetch(&mut self, count: usize) {
        let offsets = self.leader.hand_out(count, self.now);
        self.now += NEWS;
        for offset in offsets {
            let ticket = self.ledger.acquire(&"t".into(), PLACE, offset, self.now);
            let entry = (PLACE, offset, ticket);
            self.ledger.entrust(entry, Care::Holder, self.now);
            self.hands.push((offset, ticket));
        }
    }

    fn say(&mut self, which: usize, word: Word) {
        if self.hands.is_empty() {
            return;
        }
        let which = which % self.hands.len();
        let (offset, ticket) = self.hands[which];
        if word != Word::Renew {
            self.hands.swap_remove(which);
        }
        let (answer, receiver) = oneshot::channel();
        let entry = (PLACE, offset, ticket);
        self.ledger.say(entry, word, self.now, Some(answer));
        self.awaited.push((offset, word as i8, receiver));
    }

    fn send(&mut self, renewals: bool) -> bool {
        self.receive();
        let lot = self.ledger.take(renewals);
        let outcomes = lot.values().map(|said| self.leader.take(said, self.now));
        let outcomes: Vec<_> = outcomes.collect();
        let sent = !lot.is_empty();
        self.on_its_way = Some((lot, outcomes));
        sent
    }

    fn receive(&mut self) {
        if let Some((lot, outcomes)) = self.on_its_way.take() {
            for ((place, said), outcome) in lot.into_iter().zip(outcomes) {
                self.ledger.settle(place, said, outcome, self.now);
            }
        }
    }

    /// Ends the session; the leader releases the member's locks.
    fn disconnect(&mut self) {
        if let Some((lot, _)) = self.on_its_way.take() {
            self.answers_lost |= !lot.is_empty();
            self.ledger.settle_lost(lot, "no answer");
        }
        self.ledger.end("no answer");
        for &(offset, ticket) in &self.hands {
            let left = self.ledger.time_left(PLACE, offset, ticket, self.now);
            assert!(left.is_zero());
        }
        self.hands.clear();
        self.ledger = Ledger::new();
        self.ledger.set_lock(LOCK);
        for record in &mut self.leader.records {
            if matches!(record, Record::Locked(_)) {
                *record = Record::Free;
            }
        }
    }

    /// Checks that every acknowledgement has a result, and that the result is correct.
    fn judge(mut self) {
        while self.send(true) || self.send(false) {}
        self.receive();
        let mut believed = Vec::new();
        for (offset, word, mut answer) in self.awaited {
            match answer
                .try_recv()
                .expect("every acknowledgement has a result")
            {
                Ok(()) => believed.push((offset, word)),
                Err(error) => assert!(
                    matches!(error, Error::LockLost { .. }) || word == Word::Renew as i8,
                    "{error}"
                ),
            }
        }
        // An obsolete renewal counts as successful without reaching the leader.
        believed.retain(|(_, word)| *word != Word::Renew as i8);
        let mut took = self.leader.took;
        took.retain(|(_, word)| *word != Word::Renew as i8);
        for word in &believed {
            let at = took.iter().position(|taken| taken == word);
            took.swap_remove(at.unwrap_or_else(|| panic!("{word:?} was never applied")));
        }
        assert!(took.is_empty() || self.answers_lost, "{took:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn every_word_is_taken_once_or_told_as_lost(
        steps in proptest::collection::vec((0u8..12, 0usize..20), 1..80),
    ) {
        let mut member = Member::new();
        for (step, amount) in steps {
            match step {
                0 | 1 => member.fetch(amount % 6),
                2 | 3 => member.say(amount, Word::Accept),
                4 => member.say(amount, Word::Release),
                5 => member.say(amount, Word::Reject),
                6 => member.say(amount, Word::Renew),
                7 => drop(member.send(true)),
                8 | 9 => drop(member.send(false)),
                10 => member.now += LOCK * amount as u32 / 16,
                _ if amount == 0 => member.disconnect(),
                _ => member.receive(),
            }
        }
        member.judge();
    }
}

#[test]
fn one_lock_that_is_over_spoils_no_other_word() {
    let mut member = Member::new();
    member.fetch(8);
    // The leader has released one record without the member's knowledge.
    member.leader.records[5] = Record::Free;
    for _ in 0..8 {
        member.say(0, Word::Accept);
    }
    while member.send(false) {}
    let answers = member.awaited.iter_mut().map(|(offset, _, answer)| {
        let answer = answer
            .try_recv()
            .expect("every acknowledgement has a result");
        (*offset, answer.is_ok())
    });
    let mut answers: Vec<_> = answers.collect();
    answers.sort_unstable();
    let expected: Vec<_> = (0..8).map(|offset| (offset, offset != 5)).collect();
    assert_eq!(answers, expected);
}

#[test]
fn locks_are_renewed_when_half_over_and_given_back_when_due() {
    let mut member = Member::new();
    member.fetch(2);
    let [(_, kept), (_, due)] = member.hands[..] else {
        panic!("{:?}", member.hands);
    };
    let later = member.now + LOCK * 2;
    let now = member.now;
    let entrusted = member.ledger.entrust((PLACE, 0, kept), Care::Ledger, now);
    assert!(entrusted);
    let entrusted = member
        .ledger
        .entrust((PLACE, 1, due), Care::Until(later), now);
    assert!(entrusted);
    for _ in 0..10 {
        member.now += LOCK / 4;
        member.ledger.tend(member.now);
        member.send(true);
        member.receive();
        member.send(false);
        member.receive();
    }
    let left =
        |ledger: &mut Ledger, offset, ticket| ledger.time_left(PLACE, offset, ticket, member.now);
    assert!(left(&mut member.ledger, 0, kept) >= LOCK / 2);
    assert!(left(&mut member.ledger, 1, due).is_zero());
    assert_eq!(member.leader.records[1], Record::Free);
    assert!(member.leader.took.contains(&(1, Word::Release as i8)));
}

/// Retrying renewals indefinitely would only delay the acknowledgements.
#[test]
fn a_group_that_forbids_renewals_is_believed_after_a_few() {
    let mut ledger = Ledger::new();
    let now = Instant::now();
    for offset in 0..40 {
        ledger.acquire(&"t".into(), PLACE, offset, now);
    }
    let mut now = now + Duration::from_secs(16);
    let mut asked = 0;
    for _ in 0..3 {
        ledger.tend(now);
        loop {
            let lot = ledger.take(true);
            if lot.is_empty() {
                break;
            }
            asked += 1;
            for (place, said) in lot {
                let refused = Error::broker("t", ErrorCode::INVALID_RECORD_STATE);
                ledger.settle(place, said, Err(refused), now);
            }
        }
        now += Duration::from_secs(1);
    }
    assert!(asked < 15, "{asked}");
    assert!(ledger.holds_any());
}
