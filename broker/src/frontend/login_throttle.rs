//! Allows one password attempt at a time per address, so that password guessing delays only the
//! address that guesses.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Weak};
use tokio::sync::{Mutex as Turn, OwnedMutexGuard};

/// One lock per address, held for the duration of an attempt.
#[derive(Default)]
pub struct LoginThrottle(Mutex<HashMap<IpAddr, Weak<Turn<()>>>>);

impl LoginThrottle {
    /// Acquires the lock of `address`, which is held until the guard is dropped.
    pub async fn acquire(&self, address: IpAddr) -> OwnedMutexGuard<()> {
        let key = network(address);
        let lock = {
            let mut throttle = self.0.lock();
            let existing = throttle.get(&key).and_then(Weak::upgrade);
            existing.unwrap_or_else(|| {
                throttle.retain(|_, lock| lock.strong_count() > 0);
                let lock = Arc::default();
                throttle.insert(key, Arc::downgrade(&lock));
                lock
            })
        };
        lock.lock_owned().await
    }
}

/// The throttling key: an IPv4 address or an IPv6 /64 prefix.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[tokio::test]
    async fn one_address_waits_for_itself_only() {
        let throttle = LoginThrottle::default();
        let at = |address: &str| address.parse::<IpAddr>().expect("an address");
        let first = throttle.acquire(at("10.0.0.1")).await;
        let other = throttle.acquire(at("10.0.0.2")).now_or_never();
        assert!(other.is_some(), "other addresses do not wait");
        let mut again = Box::pin(throttle.acquire(at("::ffff:10.0.0.1")));
        assert!(
            (&mut again).now_or_never().is_none(),
            "an IPv4-mapped address shares the lock"
        );
        drop(first);
        again.now_or_never().expect("the lock is free");
        let _neighbour = throttle.acquire(at("fd00::1")).await;
        assert!(throttle.acquire(at("fd00::2")).now_or_never().is_none());
        assert!(
            throttle
                .acquire(at("fd00:0:0:1::1"))
                .now_or_never()
                .is_some()
        );
    }

    #[tokio::test]
    async fn unused_addresses_are_evicted() {
        let throttle = LoginThrottle::default();
        for last in 0..100 {
            throttle.acquire([10, 0, 0, last].into()).await;
        }
        assert_eq!(throttle.0.lock().len(), 1);
    }
}
