//! Drives the write caching of one replica: when its cached entries are flushed, and when it clears
//! its cache flag. The rules that make caching safe are in `raft/caching.rs`.

use super::RaftGroup;
use super::events::{CoreState, GroupIo};
use super::timers::{Delay, TimerEvent};
use crate::raft::CacheState;
use crate::raft::types::RaftEntry;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A replica clears its flag when it has cached nothing for this long.
const IDLE_AFTER: Duration = Duration::from_secs(10);

/// The longest delay of a flush that `flush.ms` allows; `None` if it allows none.
pub fn flush_delay(flush_ms: u64) -> Option<Delay> {
    let fits = |delay: &Delay| delay.duration() + delay.slack() <= Duration::from_millis(flush_ms);
    [Delay::Flush, Delay::EarlyFlush].into_iter().find(fits)
}

impl GroupIo<'_> {
    pub(super) fn defer(&mut self, entries: Vec<RaftEntry>) {
        let group = self.group;
        if (group.log).append_cached(entries, &group.context.write_cache, self.now) {
            // The leader's settings decide whether an entry is cached, and this replica's may lag.
            let caching = group.machine.log().and_then(|log| log.write_caching());
            let delay = caching.and_then(|caching| flush_delay(caching.flush_ms));
            self.schedule(delay.unwrap_or(Delay::EarlyFlush), TimerEvent::Flush);
        }
    }

    /// Keeps a check scheduled for as long as the replica is caching.
    pub(super) fn watch_caching(&self, state: &mut CoreState) {
        if state.raft.cache_state() == CacheState::Caching
            && !std::mem::replace(&mut state.is_caching_check_scheduled, true)
        {
            self.schedule(Delay::Long, TimerEvent::CheckCaching);
        }
    }

    pub(super) fn check_caching(&mut self, state: &mut CoreState) {
        state.is_caching_check_scheduled = false;
        let last = self.group.log.last_cached_at();
        if last.is_none_or(|at| self.now - at >= IDLE_AFTER) {
            state.raft.stop_caching(self);
        }
    }
}

impl RaftGroup {
    /// Whether this replica may have lost cached entries that it has acknowledged.
    pub fn is_doubtful(&self) -> bool {
        self.inspect(|raft| raft.is_doubtful())
    }

    /// Syncs the cached entries and clears the flag.
    pub(crate) fn stop_caching(self: &Arc<Self>) {
        if self.log.cache_state() == CacheState::Caching {
            self.with_core(|raft, out| raft.stop_caching(out));
        }
    }

    /// Like [`RaftGroup::stop_caching`], for a stopped replica, which handles no more events.
    pub(super) fn stop_caching_finally(self: &Arc<Self>) {
        if let Some(state) = self.engine.core().filter(|_| !self.has_failed()) {
            let (group, now) = (self, Instant::now());
            state.lock().raft.stop_caching(&mut GroupIo { group, now });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_is_never_later_than_flush_ms() {
        let delays = [0, 9, 10, 98, 100, u64::MAX].map(flush_delay);
        let (early, usual) = (Some(Delay::EarlyFlush), Some(Delay::Flush));
        assert_eq!(delays, [None, None, early, early, usual, usual]);
    }
}
