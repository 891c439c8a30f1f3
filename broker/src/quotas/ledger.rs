//! Tracks the quota usage of clients on this broker.

use super::account::Account;
use super::bill::Bill;
use super::bucket::Bucket;
use super::limits::{Limits, OfAddresses};
use super::past::Past;
use super::quota::Quota;
use super::rate::{Rate, Window};
use crate::acl::Principal;
use crate::config::BrokerConfig;
use crate::metadata::MetadataImage;
use crate::metadata::access::quotas::Quotas;
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Interval between scans for unused entities.
const FORGET_EVERY: Duration = Duration::from_secs(15);
/// The largest value of `throttle_time_ms`.
const PAUSE_MAX_MS: u64 = i32::MAX as u64;
/// Kafka's value for an unlimited connection rate.
const UNLIMITED: i64 = i32::MAX as i64;

/// Tracks quota usage for all connections of a broker.
pub struct Ledger {
    began: Instant,
    window: Window,
    partitions_window: Window,
    /// Connections per second, for listeners that have their own limit.
    of_listeners: HashMap<String, f64>,
    /// Whether any user or client ID has a quota. If none has, requests check only this flag.
    is_on: AtomicBool,
    known: ArcSwap<Known>,
    /// Indexed by quota type.
    rates: [Mutex<HashMap<Account, Rate>>; 5],
    buckets: Mutex<HashMap<Account, Bucket>>,
    pub past: Past,
}

/// The policy for usage beyond a limit.
#[derive(Debug, Clone, Copy)]
pub(super) enum Beyond {
    /// Allow and count it.
    Counted,
    /// Allow it only if there was no recent usage.
    CountedIfFirst,
    /// Reject it.
    Refused,
}

/// The result of a charge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Charged {
    /// Whether the usage is allowed.
    pub is_counted: bool,
    /// 0 if the client is not throttled.
    pub pause_ms: u64,
}

/// The quotas in the current metadata.
#[derive(Default)]
struct Known {
    quotas: Arc<Quotas>,
    /// Built on first use, because many changes may arrive in a row.
    limits: OnceLock<(HashMap<Quota, Limits>, OfAddresses)>,
}

impl Known {
    fn limits(&self) -> &(HashMap<Quota, Limits>, OfAddresses) {
        self.limits.get_or_init(|| {
            let each = Quota::OF_CLIENTS.into_iter();
            let of_clients = each.map(|quota| (quota, Limits::of(&self.quotas, quota)));
            (of_clients.collect(), OfAddresses::of(&self.quotas))
        })
    }
}

/// The admission decision for a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Arrival {
    /// Serve it after this delay. Later connections to the same listener wait behind it.
    After(Duration),
    /// Its address exceeds its connection rate. Close it after this delay, so that an immediate
    /// retry gains nothing.
    ClosedAfter(Duration),
}

impl Ledger {
    pub fn of(config: &BrokerConfig) -> Arc<Ledger> {
        let fixed = &config.fixed;
        let window = |samples, seconds: u64| Window {
            samples,
            sample_ms: seconds.saturating_mul(1000),
        };
        let listeners = config.client_listeners().unwrap_or_default().into_iter();
        let of_listeners = listeners.filter_map(|listener| {
            let limit = config.int_of_listener(&listener.name, "max.connection.creation.rate");
            let limit = limit.filter(|limit| *limit < UNLIMITED)?;
            Some((listener.name, limit as f64))
        });
        Arc::new(Ledger {
            began: Instant::now(),
            window: window(fixed.quota_window_num, fixed.quota_window_size_seconds),
            partitions_window: window(
                fixed.controller_quota_window_num,
                fixed.controller_quota_window_size_seconds,
            ),
            of_listeners: of_listeners.collect(),
            is_on: AtomicBool::new(false),
            known: ArcSwap::default(),
            rates: Default::default(),
            buckets: Mutex::default(),
            past: Past::default(),
        })
    }

    /// Applies a new metadata image.
    pub fn follow(&self, image: &MetadataImage) {
        let quotas = &image.access.quotas;
        if Arc::ptr_eq(&self.known.load().quotas, quotas) {
            return;
        }
        self.known.store(Arc::new(Known {
            quotas: quotas.clone(),
            limits: OnceLock::new(),
        }));
        let is_on = quotas.keys().any(|entity| entity.address.is_none());
        self.is_on.store(is_on, Ordering::Relaxed);
    }

    /// Creates the usage record of one request, or `None` if no client has a quota.
    pub fn bill(self: &Arc<Self>, user: &Principal, client: Option<&str>) -> Option<Arc<Bill>> {
        if !self.is_on.load(Ordering::Relaxed) {
            return None;
        }
        let client = client.unwrap_or_default().to_owned();
        Some(Arc::new(Bill::new(self.clone(), user.clone(), client)))
    }

    /// Decides whether to admit a connection from `address` to `listener`. `limit` is the
    /// broker-wide number of connections per second.
    pub fn arrival(&self, address: IpAddr, listener: &str, limit: i64) -> Arrival {
        // A dual-stack listener sees IPv4 addresses as mapped IPv6 addresses.
        self.arrival_at(self.now_ms(), address.to_canonical(), listener, limit)
    }

    fn arrival_at(&self, now_ms: u64, address: IpAddr, listener: &str, limit: i64) -> Arrival {
        let charge = |account, limit, beyond| {
            let charged = self.charge(Quota::Connections, account, (now_ms, limit), 1.0, beyond);
            Duration::from_millis(charged.pause_ms)
        };
        if let Some(limit) = self.known.load().limits().1.find(address) {
            let pause = charge(Account::Address(address), limit, Beyond::Refused);
            if !pause.is_zero() {
                return Arrival::ClosedAfter(pause);
            }
        }
        let by_listener = self
            .of_listeners
            .get(listener)
            .map_or(Duration::ZERO, |limit| {
                let account = Account::Listener(listener.to_owned());
                charge(account, *limit, Beyond::Counted)
            });
        if limit >= UNLIMITED {
            return Arrival::After(by_listener);
        }
        let by_all = charge(Account::Everybody, limit as f64, Beyond::Counted);
        Arrival::After(by_listener.max(by_all))
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    /// The limit that applies to a client, if any, and the entity that shares it.
    pub(super) fn limit(&self, quota: Quota, user: &str, client: &str) -> Option<(Account, f64)> {
        self.known.load().limits().0.get(&quota)?.find(user, client)
    }

    /// Whether any entity has this quota.
    pub(super) fn has(&self, quota: Quota) -> bool {
        let known = self.known.load();
        let limits = known.limits().0.get(&quota);
        limits.is_some_and(|limits| !limits.is_empty())
    }

    /// Charges `amount` to a rate quota.
    pub(super) fn charge(
        &self,
        quota: Quota,
        account: Account,
        (now_ms, limit): (u64, f64),
        amount: f64,
        beyond: Beyond,
    ) -> Charged {
        let mut rates = self.rates[quota as usize].lock();
        let rate = rates.entry(account.clone()).or_default();
        let is_first = rate.is_unused(self.window, now_ms);
        rate.add(self.window, now_ms, amount);
        let pause_ms = rate.pause_ms(self.window, now_ms, limit);
        let is_counted = match beyond {
            Beyond::Counted => true,
            Beyond::CountedIfFirst => pause_ms == 0 || is_first,
            Beyond::Refused => pause_ms == 0,
        };
        if !is_counted {
            rate.take_back(amount);
        }
        drop(rates);
        Charged {
            is_counted,
            pause_ms: self.noted(quota, account, now_ms, pause_ms),
        }
    }

    /// Charges a mutation of `partitions` partitions. If the quota is exhausted, `strict` rejects
    /// the mutation; otherwise the tokens are owed.
    pub(super) fn change_partitions(
        &self,
        account: Account,
        (now_ms, limit): (u64, f64),
        partitions: f64,
        refuses: bool,
    ) -> Charged {
        let window = self.partitions_window;
        let mut buckets = self.buckets.lock();
        let bucket = buckets.entry(account.clone()).or_default();
        let taken = match refuses {
            true => bucket
                .take_if_any(window, now_ms, limit, partitions)
                .map(|()| 0),
            false => Ok(bucket.take(window, now_ms, limit, partitions)),
        };
        drop(buckets);
        let (Ok(pause_ms) | Err(pause_ms)) = taken;
        Charged {
            is_counted: taken.is_ok(),
            pause_ms: self.noted(Quota::Partitions, account, now_ms, pause_ms),
        }
    }

    /// Caps a throttle time and records it for the metrics. For request time and connections the
    /// cap is one sample.
    fn noted(&self, quota: Quota, account: Account, now_ms: u64, pause_ms: u64) -> u64 {
        let pause_ms = match quota {
            Quota::Requests | Quota::Connections => pause_ms.min(self.window.sample_ms),
            _ => pause_ms.min(PAUSE_MAX_MS),
        };
        if pause_ms > 0 {
            self.past.note(quota, account, now_ms, pause_ms);
        }
        pause_ms
    }

    /// How many seconds' worth of a quota an idle client may use at once.
    pub(super) fn seconds_at_once(&self) -> f64 {
        self.window.seconds_at_once()
    }

    /// Periodically evicts entities without recent usage, until `stop`.
    pub async fn forget_unused(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        loop {
            tokio::select! {
                () = tokio::time::sleep(FORGET_EVERY) => self.forget_at(self.now_ms()),
                _ = stop.wait_for(|s| *s) => return,
            }
        }
    }

    fn forget_at(&self, now_ms: u64) {
        for rates in &self.rates {
            let mut rates = rates.lock();
            rates.retain(|_, rate| !rate.is_unused(self.window, now_ms));
            rates.shrink_to_fit();
        }
        let mut buckets = self.buckets.lock();
        buckets.retain(|_, bucket| !bucket.is_full(self.partitions_window, now_ms));
        buckets.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Source;
    use crate::metadata::access::quotas::{AlterQuotas, Entity, QuotaRecord, Whose, alter};

    fn ledger(set: &[(&str, &str)], quotas: &[(Entity, Quota, f64)]) -> Arc<Ledger> {
        let mut config = BrokerConfig::default();
        for (name, value) in set {
            config.put(name, value, Source::Set).expect("a setting");
        }
        let ledger = Ledger::of(&config);
        follow(&ledger, quotas);
        ledger
    }

    fn follow(ledger: &Ledger, quotas: &[(Entity, Quota, f64)]) {
        let mut image = MetadataImage::default();
        let changes = quotas.iter();
        let changes =
            changes.map(|(e, quota, limit)| QuotaRecord::new(e, quota.name(), Some(*limit)));
        let changes = changes.collect();
        alter(&mut image.access, &AlterQuotas { changes });
        ledger.follow(&image);
    }

    fn of_client(name: &str) -> Entity {
        Entity {
            client: Some(Whose::Of(name.to_owned())),
            ..Entity::default()
        }
    }

    fn of_address(address: Whose) -> Entity {
        Entity {
            address: Some(address),
            ..Entity::default()
        }
    }

    #[test]
    fn a_bill_has_the_longest_pause_and_others_have_none() {
        let quotas = [
            (of_client("a"), Quota::Produce, 100.0),
            (of_client("a"), Quota::Requests, 1.0),
        ];
        let ledger = ledger(&[], &quotas);
        let bill = |client| {
            let bill = ledger.bill(&Principal::anonymous(), Some(client));
            bill.expect("a quota is configured")
        };
        let (first, second) = (bill("a"), bill("a"));
        first.produce(1000);
        first.work(Duration::from_millis(100));
        assert_eq!(first.pause_ms(), 0);
        second.produce(3000);
        let by_bytes = second.pause_ms();
        assert!((29_000..=30_000).contains(&by_bytes), "{by_bytes}");
        first.work(Duration::from_secs(60));
        assert_eq!(first.pause_ms(), 1000, "capped at one sample");
        second.work(Duration::from_secs(60));
        assert_eq!(second.pause_ms(), by_bytes);
        let other = bill("b");
        other.produce(1 << 30);
        assert_eq!(other.pause_ms(), 0);
        let mut paused = ledger.past.all();
        paused.sort_by_key(|(quota, ..)| quota.name());
        let paused: Vec<_> = paused
            .iter()
            .map(|(quota, _, p)| (*quota, p.times))
            .collect();
        assert_eq!(paused, [(Quota::Produce, 1), (Quota::Requests, 2)]);
        follow(&ledger, &[]);
        assert!(ledger.bill(&Principal::anonymous(), Some("a")).is_none());
    }

    #[test]
    fn a_fetch_beyond_the_quota_is_not_charged_unless_it_is_the_first() {
        let ledger = ledger(&[], &[(of_client("a"), Quota::Fetch, 100.0)]);
        let bill = || {
            ledger
                .bill(&Principal::anonymous(), Some("a"))
                .expect("a quota is configured")
        };
        assert_eq!(bill().fetch_bytes_max(), 1000);
        let large = bill();
        assert!(large.fetch(5000) && large.pause_ms() > 30_000);
        for _ in 0..3 {
            let next = bill();
            assert!(!next.fetch(5000));
            assert!(
                (80_000..=90_000).contains(&next.pause_ms()),
                "{}",
                next.pause_ms()
            );
        }
    }

    #[test]
    fn accounts_that_nobody_uses_are_forgotten() {
        let everybody = Entity {
            client: Some(Whose::Default),
            ..Entity::default()
        };
        let quotas = [
            (everybody.clone(), Quota::Produce, 100.0),
            (everybody, Quota::Partitions, 1.0),
        ];
        let ledger = ledger(&[], &quotas);
        for i in 0..1000 {
            let bill = ledger.bill(&Principal::anonymous(), Some(&i.to_string()));
            let bill = bill.expect("a usage record");
            bill.produce(1);
            assert!(bill.change_partitions(1, true));
        }
        let accounts = || {
            let rates = ledger.rates[Quota::Produce as usize].lock();
            (rates.len(), ledger.buckets.lock().len())
        };
        ledger.forget_at(ledger.now_ms());
        assert_eq!(accounts(), (1000, 1000));
        ledger.forget_at(ledger.now_ms() + 11_000);
        assert_eq!(accounts(), (0, 0));
    }

    #[test]
    fn connections_wait_by_listener_and_are_closed_by_address() {
        let set = [
            ("listeners", "IN://:1,OUT://:2"),
            (
                "listener.security.protocol.map",
                "IN:PLAINTEXT,OUT:PLAINTEXT",
            ),
            ("listener.name.in.max.connection.creation.rate", "2"),
        ];
        let one = of_address(Whose::Of("::ffff:10.0.0.1".to_owned()));
        let quotas = [
            (one, Quota::Connections, 1.0),
            (of_address(Whose::Default), Quota::Connections, 100.0),
        ];
        let ledger = ledger(&set, &quotas);
        let by = |listener, address: [u8; 4], count: usize| {
            let arrive = || ledger.arrival_at(0, address.into(), listener, 3);
            for _ in 1..count {
                arrive();
            }
            arrive()
        };
        let at_once = Arrival::After(Duration::ZERO);
        let a_sample = Duration::from_secs(1);
        assert_eq!(by("IN", [10, 0, 0, 1], 10), at_once);
        assert_eq!(by("IN", [10, 0, 0, 1], 5), Arrival::ClosedAfter(a_sample));
        assert_eq!(
            by("IN", [10, 0, 0, 2], 10),
            at_once,
            "rejected connections do not count"
        );
        assert_eq!(by("IN", [10, 0, 0, 2], 1), Arrival::After(a_sample / 2));
        assert_eq!(by("OUT", [10, 0, 0, 2], 9), at_once);
        assert_ne!(
            by("OUT", [10, 0, 0, 2], 1),
            at_once,
            "the limit of the broker"
        );
    }
}
