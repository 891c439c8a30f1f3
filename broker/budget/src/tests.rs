use crate::{Account, BodyError, Budget, BudgetError, Charge, Owner, Terms};
use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use proptest::prelude::*;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
const PATIENCE: Duration = Duration::from_secs(5);
const UNREAD_TIMEOUT: Duration = Duration::from_secs(300);
const TERMS: Terms = Terms {
    protocol: "test",
    idle_bytes: 0,
    patience: Some(PATIENCE),
};

fn budget(limit_bytes: usize) -> Budget {
    Budget::new(limit_bytes, |_, _| Duration::ZERO)
}

fn user(name: &str) -> Owner {
    Owner::User(name.into())
}

fn take_now(account: &Account, bytes: usize) -> Option<Charge> {
    let mut charge = account.charge();
    let resized = tokio::task::unconstrained(charge.resize(bytes)).now_or_never();
    resized.and_then(Result::ok).map(|()| charge)
}

/// Takes charges of `bytes` until the next one would have to wait.
fn exhaust(account: &Account, bytes: usize) -> Vec<Charge> {
    std::iter::from_fn(|| take_now(account, bytes)).collect()
}

#[tokio::test]
async fn released_charges_count_towards_the_turnover() {
    let budget = budget(64 * MIB);
    let ann = budget.open(user("ann"), TERMS);
    for number in 1..=32 {
        drop(take_now(&ann, 4 * MIB).unwrap());
        let has_returned = budget.turnover().now_or_never().is_some();
        assert_eq!(has_returned, number % 8 == 0, "after charge {number}");
    }
}

#[tokio::test]
async fn larger_charges_stop_before_smaller_ones() {
    let budget = budget(64 * MIB);
    let ann = budget.open(user("ann"), TERMS);
    let large = exhaust(&ann, 4 * MIB);
    assert_eq!(large.len(), 6 + 1, "three eighths, and one overdraft");
    let medium = exhaust(&ann, MIB);
    assert_eq!(medium.len(), 4 + 1, "up to half, and one overdraft");
    let small = exhaust(&ann, 64 * KIB);
    assert_eq!(budget.usage().used_bytes, 48 * MIB);
    drop((large, medium, small));
    assert_eq!(budget.usage().used_bytes, 0);
}

#[tokio::test]
async fn every_owner_leaves_memory_for_the_next() {
    let budget = budget(1024 * MIB);
    let mut held = Vec::new();
    for name in ["a", "b", "c", "d", "e", "f"] {
        let charges = exhaust(&budget.open(user(name), TERMS), MIB);
        assert!(charges.len() > 8, "{name} got {} MiB", charges.len());
        held.push(charges);
    }
    assert!(budget.usage().used_bytes < budget.limit_bytes());
}

#[tokio::test]
async fn unauthenticated_connections_share_a_small_part_until_they_authenticate() {
    let budget = budget(256 * MIB);
    let [first, second] = [(); 2].map(|()| budget.open(Owner::Unauthenticated, TERMS));
    let _held = exhaust(&first, 64 * KIB);
    assert_eq!(budget.usage().used_bytes, 24 * MIB);
    assert!(take_now(&second, KIB).is_none());
    first.set_owner(user("ann"));
    assert!(take_now(&second, KIB).is_some());
    assert_eq!(budget.usage().by_owner[0], (user("ann"), 24 * MIB));
}

#[tokio::test(start_paused = true)]
async fn partly_received_messages_that_exceed_the_share_all_finish() {
    let budget = budget(64 * MIB);
    let receive = async |total_bytes: usize| {
        let mut charge = budget.open(user("ann"), TERMS).charge();
        for part in 1..=16 {
            charge.resize(total_bytes / 16 * part).await?;
            tokio::task::yield_now().await;
        }
        Ok::<_, BudgetError>(())
    };
    let sizes = [64 * KIB, MIB, 2 * MIB, 3 * MIB, 16 * MIB];
    let all = join_all(sizes.repeat(20).into_iter().map(receive));
    let results = timeout(PATIENCE, all).await.expect("no deadlock");
    assert!(results.iter().all(Result::is_ok));
    assert_eq!(budget.usage().used_bytes, 0);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_connection_is_closed_only_when_another_needs_its_memory() {
    let budget = budget(64 * MIB);
    let [stalled, small, other] = [(); 3].map(|()| budget.open(user("ann"), TERMS));
    let (_large, _small) = (exhaust(&stalled, 4 * MIB), small.allocated(KIB));
    let (mut own, mut wanted) = (stalled.charge(), other.charge());
    let mut own_wait = Box::pin(own.resize(4 * MIB));
    assert!((&mut own_wait).now_or_never().is_none());
    let later = Instant::now() + PATIENCE;
    budget.reclaim_at(later, UNREAD_TIMEOUT);
    assert_eq!(stalled.close_reason(), None, "it waits only for itself");

    let mut wait = Box::pin(wanted.resize(4 * MIB));
    assert!((&mut wait).now_or_never().is_none());
    budget.reclaim_at(Instant::now(), UNREAD_TIMEOUT);
    assert_eq!(stalled.close_reason(), None, "it has just made progress");
    budget.reclaim_at(later, UNREAD_TIMEOUT);
    assert_eq!(own_wait.await, Err(BudgetError::Stalled));
    assert_eq!((small.close_reason(), other.close_reason()), (None, None));
}

#[tokio::test(start_paused = true)]
async fn silent_connections_make_way_for_new_logins() {
    let budget = budget(64 * MIB);
    let terms = Terms {
        idle_bytes: 64 * KIB,
        ..TERMS
    };
    let mut silent = Vec::new();
    let connect = |host: u8| budget.open_unauthenticated([127, 0, 0, host].into(), terms);
    silent.extend(std::iter::from_fn(|| connect(1).now_or_never()));
    assert_eq!(silent.len(), 80);
    let mut flood = Box::pin(join_all([1; 1000].map(connect)));
    assert!((&mut flood).now_or_never().is_none());
    let serve = |account: Account| async move { account.closed().await };
    let mut served = stream::FuturesUnordered::from_iter(silent.into_iter().map(serve));
    let began = Instant::now();
    tokio::select! {
        biased;
        _ = &mut flood => panic!("the flood was admitted first"),
        _ = connect(2) => {}
        () = budget.reclaim(UNREAD_TIMEOUT) => {}
        () = async { while served.next().await.is_some() {} } => panic!("all were closed"),
    }
    assert_eq!(began.elapsed().as_secs(), 2);
}

#[test]
fn idle_connections_never_make_requests_wait() {
    let budget = budget(64 * MIB);
    let accounts = ["ann", "bob", "eve"].map(|name| budget.open(user(name), TERMS));
    let fill = |account: &Account| Vec::from_iter(std::iter::from_fn(|| account.reserve(MIB).ok()));
    let idle = accounts.each_ref().map(fill);
    assert_eq!(idle.each_ref().map(Vec::len), [32, 10, 4]);
    for account in &accounts {
        assert!(account.is_admitted() && account.charge().resize_if_free(4 * MIB));
    }
}

#[tokio::test(start_paused = true)]
async fn small_messages_that_wait_for_each_other_are_closed() {
    let budget = budget(8 * MIB);
    let start = || {
        let mut charge = budget.open(user("ann"), TERMS).charge();
        charge.resize_if_free(32 * KIB).then_some(charge)
    };
    let finish = async |mut charge: Charge| charge.resize(64 * KIB).await.is_ok();
    let all = Vec::from_iter(std::iter::from_fn(start));
    let finished = tokio::select! {
        finished = join_all(all.into_iter().map(finish)) => finished,
        () = budget.reclaim(UNREAD_TIMEOUT) => unreachable!(),
    };
    assert!(finished.contains(&true) && finished.contains(&false));
}

#[test]
fn an_exceeded_budget_closes_the_largest_connections_of_the_largest_owner() {
    let budget = budget(64 * MIB);
    let internal = Terms {
        patience: None,
        ..TERMS
    };
    let charges = [
        (user("ann"), TERMS, 10),
        (user("ann"), TERMS, 12),
        (user("bob"), TERMS, 15),
        (Owner::Brokers, internal, 30),
    ]
    .map(|(owner, terms, mib)| budget.open(owner, terms).allocated(mib * MIB));
    for _ in 0..2 {
        budget.reclaim_at(Instant::now(), UNREAD_TIMEOUT);
        let reasons = charges.each_ref().map(|c| c.account().close_reason());
        assert_eq!(reasons, [None, Some(BudgetError::Exceeded), None, None]);
    }
}

#[test]
fn connections_and_consumers_take_half_of_the_budget_at_most() {
    let budget = budget(8 * MIB);
    let terms = Terms {
        idle_bytes: MIB,
        ..TERMS
    };
    let all = [(); 4].map(|()| budget.open(user("ann"), terms));
    assert_eq!(all[3].close_reason(), None);
    let fifth = budget.open(user("ann"), terms).close_reason();
    assert_eq!(fifth, Some(BudgetError::TooMany));
    assert_eq!(all[0].reserve(KIB).err(), Some(BudgetError::TooMany));
    assert!(budget.open(user("bob"), terms).reserve(KIB).is_ok());
}

#[tokio::test(start_paused = true)]
async fn reads_that_end_together_keep_no_more_than_the_share() {
    let budget = budget(64 * MIB);
    let consume = async |()| {
        let mut charge = budget.open(user("ann"), TERMS).charge();
        let read = || async { Ok::<_, BudgetError>(4 * MIB) };
        charge.read(read, |bytes| *bytes).await.expect("not closed");
        assert!(budget.usage().used_bytes <= 28 * MIB);
        tokio::time::sleep(Duration::from_millis(1)).await;
    };
    join_all([(); 100].map(consume)).await;
}

#[tokio::test(start_paused = true)]
async fn reads_whose_results_grow_do_not_wait_for_each_other() {
    let budget = budget(64 * MIB);
    let consume = async |()| {
        let (mut charge, mut bytes) = (budget.open(user("ann"), TERMS).read_ahead(), 0);
        let read = || {
            bytes = (bytes + MIB).min(3 * MIB);
            tokio::time::sleep(Duration::from_millis(1)).map(move |()| Ok::<_, BudgetError>(bytes))
        };
        charge.read(read, |bytes| *bytes).await.expect("not closed");
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    let all = timeout(UNREAD_TIMEOUT, join_all([(); 100].map(consume)));
    all.await.expect("no reader waits for ever");
}

#[tokio::test(start_paused = true)]
async fn a_throttle_applies_to_all_connections_of_the_owner() {
    let second = Duration::from_secs(1);
    let budget = Budget::new(MIB, move |_, time| second * u32::from(!time.is_zero()));
    let [busy, same] = [(); 2].map(|()| budget.open(user("ann"), TERMS));
    let other = budget.open(user("bob"), TERMS);
    let work = async { std::thread::sleep(Duration::from_millis(2)) };
    busy.meter(Box::pin(work)).await;
    assert!(other.is_admitted() && !same.is_admitted());
    let began = Instant::now();
    assert_eq!(same.admit().await, Ok(()));
    assert!(began.elapsed() >= second && same.is_admitted());
}

#[tokio::test(start_paused = true)]
async fn an_upload_is_charged_as_it_arrives_and_has_a_deadline() {
    let budget = budget(64 * MIB);
    let account = budget.open(user("ann"), TERMS);
    let parts = |count| stream::repeat(Ok::<_, Infallible>(Bytes::from(vec![7; KIB]))).take(count);
    let mut upload = account.upload();
    let body = upload.read_to_end((parts(100), 100 << 10), MIB).await;
    let body = upload.attach(body.expect("a complete body"));
    assert_eq!(
        (body.len(), budget.usage().used_bytes),
        (100 * KIB, 100 * KIB)
    );
    drop(body);

    let mut upload = account.upload();
    let stalled = (parts(1).chain(stream::pending()), MIB as u64);
    let result = upload.read_to_end(stalled, MIB).await;
    assert_eq!(result, Err(BudgetError::TooSlow.into()));
    assert_eq!(budget.usage().used_bytes, KIB);
    let result = account.upload().read_to_end((parts(2), 0), KIB).await;
    assert_eq!(result, Err(BodyError::TooLarge(KIB)));
}

/// Takes deliveries of 1 MiB that the client does not read, until the next one would have to wait.
fn fall_behind(account: &Account) -> Vec<Charge> {
    let deliver = || {
        let mut charge = account.read_ahead();
        charge.resize_if_free(MIB).then_some(charge)
    };
    std::iter::from_fn(deliver).collect()
}

#[tokio::test(start_paused = true)]
async fn busy_consumers_are_closed_only_after_their_own_timeout() {
    let budget = budget(64 * MIB);
    let workers = [(); 40].map(|()| budget.open(user("ann"), TERMS));
    let mut held = workers.each_ref().map(fall_behind);
    assert_eq!((held[0].len(), held[1].len()), (8, 1));
    assert_eq!(budget.usage().used_bytes, 16 * MIB);
    assert!(workers[39].read_ahead().resize_if_free(KIB));
    let closed = || Vec::from_iter(workers.iter().filter_map(Account::close_reason));

    let mut delivery = workers[39].read_ahead();
    let mut wait = Box::pin(delivery.resize(MIB));
    assert!((&mut wait).now_or_never().is_none());
    let publisher = budget.open(user("ann"), TERMS);
    let uploads = exhaust(&publisher, MIB);
    assert!(publisher.charge().try_resize(MIB).is_err());
    budget.reclaim_at(Instant::now() + UNREAD_TIMEOUT / 2, UNREAD_TIMEOUT);
    assert_eq!(closed(), []);

    drop(uploads);
    budget.reclaim_at(Instant::now() + UNREAD_TIMEOUT, UNREAD_TIMEOUT);
    assert_eq!(closed(), [BudgetError::NotReading]);
    held[0].clear();
    assert_eq!(wait.await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn slow_workers_get_messages_of_every_size() {
    let budget = budget(64 * MIB);
    let work = async |bytes: usize| {
        let account = budget.open(user("ann"), TERMS);
        for _ in 0..5 {
            let mut delivery = account.read_ahead();
            delivery.resize(bytes).await.expect("not closed");
            assert!(account.has_room());
            tokio::time::sleep(2 * PATIENCE).await;
        }
    };
    let sizes = [KIB, 512 * KIB, 3 * MIB, 16 * MIB].repeat(10);
    tokio::select! {
        _ = join_all(sizes.into_iter().map(work)) => {}
        () = budget.reclaim(UNREAD_TIMEOUT) => {}
    }
    assert_eq!(budget.usage().closures, 0);
}

#[test]
fn a_message_that_joins_a_transaction_counts_once() {
    let account = budget(64 * MIB).open(user("ann"), TERMS);
    let (_request, mut transaction) = (account.allocated(15 * MIB), account.transaction());
    assert_eq!(transaction.try_resize(24 * MIB), Ok(()));
    assert_eq!(
        transaction.try_resize(25 * MIB),
        Err(BudgetError::Exhausted)
    );
}

proptest! {
    #[test]
    fn the_totals_are_the_sums_of_the_charges(
        steps in proptest::collection::vec((0..6usize, 0..6u8, 0..8 * MIB), 0..100),
    ) {
        let budget = budget(32 * MIB);
        let accounts = [(); 3].map(|()| budget.open(Owner::Unauthenticated, TERMS));
        let mut charges = Vec::from_iter((0..6).map(|at| accounts[at % 3].charge()));
        for (at, action, bytes) in steps {
            match action {
                0 => charges[at].set(bytes),
                1 => {
                    let before = charges[at].bytes();
                    let expected = if charges[at].resize_if_free(bytes) { bytes } else { before };
                    prop_assert_eq!(charges[at].bytes(), expected);
                    prop_assert!(expected <= before || budget.usage().used_bytes <= 32 * MIB);
                }
                2 => {
                    let account = &accounts[at % 3];
                    charges[at] = account.reserve(bytes).unwrap_or_else(|_| account.lasting());
                }
                3 => charges[at] = accounts[at % 3].read_ahead(),
                4 => charges[at] = accounts[at % 3].transaction(),
                _ => accounts[at % 3].set_owner(user(["ann", "bob"][bytes % 2])),
            }
            let usage = budget.usage();
            prop_assert_eq!(usage.used_bytes, charges.iter().map(Charge::bytes).sum::<usize>());
            let by_owner: usize = usage.by_owner.iter().map(|(_, bytes)| bytes).sum();
            prop_assert_eq!((by_owner, usage.by_protocol["test"]), (usage.used_bytes, usage.used_bytes));
        }
        drop((charges, accounts));
        prop_assert_eq!(budget.usage().used_bytes, 0);
        prop_assert!(budget.0.shares.lock().is_empty() && budget.0.accounts.lock().is_empty());
    }
}
