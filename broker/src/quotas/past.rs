//! Throttling statistics for metrics.

use super::account::Account;
use super::quota::Quota;
use parking_lot::Mutex;
use std::collections::HashMap;

/// Maximum number of tracked entities. The least recently throttled is evicted.
const ACCOUNTS_MAX: usize = 200;

/// The throttling of one entity for one quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pauses {
    pub times: u64,
    pub total_ms: u64,
    last_ms: u64,
}

/// Throttling since the broker started, for the entities that are still tracked.
#[derive(Default)]
pub struct Past {
    accounts: Mutex<HashMap<(Quota, Account), Pauses>>,
}

impl Past {
    pub fn note(&self, quota: Quota, account: Account, now_ms: u64, pause_ms: u64) {
        let mut accounts = self.accounts.lock();
        let key = (quota, account);
        if accounts.len() >= ACCOUNTS_MAX && !accounts.contains_key(&key) {
            let longest_ago = accounts.iter().min_by_key(|(_, pauses)| pauses.last_ms);
            let longest_ago = longest_ago.map(|(key, _)| key.clone());
            longest_ago.map(|key| accounts.remove(&key));
        }
        let pauses = accounts.entry(key).or_default();
        pauses.times += 1;
        pauses.total_ms = pauses.total_ms.saturating_add(pause_ms);
        pauses.last_ms = now_ms;
    }

    pub fn all(&self) -> Vec<(Quota, Account, Pauses)> {
        let accounts = self.accounts.lock();
        let all = accounts.iter().map(|((q, a), p)| (*q, a.clone(), *p));
        all.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn those_who_paused_last_are_kept() {
        let past = Past::default();
        let client = |i: u64| Account::Client(i.to_string());
        for i in 0..1000 {
            past.note(Quota::Produce, client(i), i, 5);
            past.note(Quota::Produce, client(0), i, 1);
        }
        let all = past.all();
        let of = |i| all.iter().find(|(_, account, _)| *account == client(i));
        let pauses = |i| of(i).map(|(.., pauses)| (pauses.times, pauses.total_ms));
        assert_eq!(all.len(), ACCOUNTS_MAX);
        assert_eq!(pauses(0), Some((1001, 1005)));
        assert_eq!((pauses(999), pauses(1)), (Some((1, 5)), None));
    }
}
