use super::*;
use crate::progress::Progress;
use futures_util::future::{BoxFuture, ready};
use tidelog_broker_api::link::{CopiedProgress, StoredLag};
use tidelog_records::batch::rebuild::filler;

const HOUR_MS: i64 = 3_600_000;

/// A compacted log of ten offsets, which was complete at the given time.
struct Compacted(i64);

impl LedReplica for Compacted {
    fn epoch(&self) -> i32 {
        EPOCH_MARGIN
    }
    fn log(&self) -> LogSummary {
        LogSummary {
            end: 10,
            is_mirror: true,
            synced_ms: self.0,
            ..LogSummary::default()
        }
    }
    fn tombstone_retention(&self) -> Option<Duration> {
        Some(Duration::from_secs(3600))
    }
    fn copied_progress(&self) -> Option<CopiedProgress> {
        unreachable!()
    }
    fn header_at(&self, _: i64) -> BoxFuture<'static, Option<Bytes>> {
        unreachable!()
    }
    fn raise_epoch(&self, _: i32) {
        unreachable!()
    }
    fn append(&self, _: Vec<Bytes>, _: Option<i64>) -> Change<'static> {
        Box::pin(ready(Ok(())))
    }
    fn restart(&self, _: i64) -> Change<'static> {
        unreachable!()
    }
    fn skip_to(&self, _: i64) -> Change<'static> {
        unreachable!()
    }
    fn record_synced(&self, _: i64) -> Change<'static> {
        Box::pin(ready(Ok(())))
    }
    fn record_lag(&self, _: Option<StoredLag>) -> Change<'static> {
        unreachable!()
    }
    fn enter_mode(&self, _: &Mirror) -> Change<'static> {
        unreachable!()
    }
}

#[test]
fn a_compacted_range_stops_a_mirror_that_is_further_behind_than_tombstones_last() {
    for (synced_ms, switched_ms, is_stale) in [
        (HOUR_MS, 0, true),
        (0, HOUR_MS, true),
        (2 * HOUR_MS, HOUR_MS, false),
        (0, 2 * HOUR_MS, false),
    ] {
        let mirror = Arc::new(Mirror {
            switched_ms,
            ..Mirror::default()
        });
        let progress = Arc::new(Progress::new(EPOCH_MARGIN, 0, None).into());
        let mut follower = Follower::new(mirror, 0, Box::new(Compacted(synced_ms)), progress);
        follower.set_leader(Some(Leader {
            broker: 1,
            epoch: 0,
        }));
        assert!(follower.begin_verification(Instant::now()).is_some());
        follower.on_described((
            SourceLog {
                leader_epoch: 0,
                start: 0,
                end: 20,
                epoch_end: (0, 20),
            },
            None,
        ));
        match follower.on_fetched(Fetched {
            records: filler(10, 19, 0).into(),
            start: 0,
            end: 20,
            time_ms: 3 * HOUR_MS,
        }) {
            Effect::Stop(mirror) => assert!(is_stale && mirror.failure() == Failure::Stale),
            effect => assert!(!is_stale && matches!(effect, Effect::Change(..))),
        }
    }
}
