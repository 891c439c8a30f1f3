//! Records that are only in remote storage.

use tidelog_tests::read::fetch;
use tidelog_tests::wire::Wire;

use super::*;
use crate::tiering::store::Store;
use crate::tiering::{LATEST_TIERED, SHORT_TAKEOVER_WAIT, Tiered};

const TOPIC: &str = "events";
/// No other record's number begins with these digits.
const MARKER: &str = "record-13";

/// Waits until only the last of the new records is local. That record must begin a segment.
async fn write_objects(tiered: &Tiered, offsets: std::ops::Range<i64>) -> Result<()> {
    let last = offsets.end - 1;
    tiered.write(TOPIC, offsets).await?;
    tiered
        .wait_for_offset(TOPIC, LATEST_TIERED, last - 1)
        .await?;
    tiered.wait_until_dropped(TOPIC, last).await
}

fn objects_with_marker(store: &Store) -> Result<Vec<PathBuf>> {
    files::with_text(&store.root(), MARKER)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn objects_orphans_and_cached_chunks_lose_a_record_and_a_recovery_lacks_it() -> Result<()> {
    let tiered = Tiered::start_on(Store::in_directory()?, 3, &[SMALL_JOURNAL]).await?;
    let (cluster, store) = (&tiered.cluster, &tiered.store);
    tiered.create(TOPIC, 3).await?;
    write_objects(&tiered, 0..11).await?;
    write_objects(&tiered, 11..21).await?;
    write_objects(&tiered, 21..31).await?;
    let objects = tiered.objects().await?;
    let expected = without(rows(cluster, TOPIC).await?, MARKER);
    assert_eq!(expected.len(), 30);

    // An upload whose leader has crashed leaves such a copy, which differs in its nonce.
    let (name, _) = objects[1].rsplit_once('-').context("a nonce")?;
    store
        .write(
            &format!("{name}-{:016x}.seg", 7),
            store.read(&objects[1]).await?,
        )
        .await?;
    assert_eq!(objects_with_marker(store)?.len(), 2);
    for broker in cluster.brokers.iter().filter(|_| cfg!(target_os = "linux")) {
        wait::until("a cached chunk", RECOVERY_TIMEOUT, async || {
            fetch(&mut Wire::connect(broker.kafka).await?, TOPIC, 0, 13).await?;
            Ok(cached_chunks_with(broker, MARKER).pop())
        })
        .await?;
    }

    let output = run(cluster, "topic erase events --offsets 13 --execute")?;
    assert_gone(cluster, MARKER)?;
    assert_eq!(objects_with_marker(store)?, [] as [PathBuf; 0]);
    assert_has(&output, "earlier versions that the object store keeps");
    assert_rows(cluster, TOPIC, &expected).await?;
    let now = tiered.objects().await?;
    let is_kept = Vec::from_iter(objects.iter().map(|it| now.contains(it)));
    assert_eq!((now.len(), is_kept), (3, vec![true, false, true]));

    write_objects(&tiered, 31..41).await?;
    let mut uploaded = rows(cluster, TOPIC).await?;
    uploaded.retain(|it| it.offset < 40);
    ensure!(uploaded.len() == 39 && uploaded.starts_with(&expected));

    let tiered = Tiered::start_on(
        tiered.into_store(),
        1,
        &[SMALL_JOURNAL, SHORT_TAKEOVER_WAIT],
    )
    .await?;
    run(&tiered.cluster, "topic recover events --take-over")?;
    assert_rows(&tiered.cluster, TOPIC, &uploaded).await?;
    assert_eq!(objects_with_marker(&tiered.store)?, [] as [PathBuf; 0]);
    assert_gone(&tiered.cluster, MARKER)
}
