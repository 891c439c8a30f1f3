//! The times in the ids of a stream that Kafka producers also write to.

use super::client::{column, connect};
use super::run;
use anyhow::Result;
use std::cell::Cell;
use tidelog_tests::Cluster;
use tidelog_tests::batch::Batch;
use tidelog_tests::produce::{PRODUCE_VERSION, request};
use tidelog_tests::topics::leader_of;
use tidelog_tests::txn::TxnProducer;
use tidelog_tests::wire::Wire;

/// Entries overtake a batch while the leader compresses it, or verifies its transaction.
pub async fn overtaken_batches_lower_no_time(cluster: &Cluster) -> Result<()> {
    run(
        cluster,
        "topic create mixed --partitions 1 --config message.timestamp.type=LogAppendTime --config compression.type=gzip",
    )?;
    let leader = leader_of(cluster, "mixed", 0).await?;
    let mut client = connect(cluster, leader).await?;
    let mut wire = Wire::connect(cluster.broker(leader).kafka).await?;
    let mut transactional = TxnProducer::init(cluster, "mixed", 60_000, false).await?;
    let text: String = (0..150_000).map(|number| number.to_string()).collect();
    let large = request("mixed", 0, Batch::of(&[text.as_bytes()]).encode());
    let (is_done, mut reported) = (Cell::new(false), Vec::new());
    let add = async {
        while !is_done.get() {
            client.add("mixed", 1).await?;
        }
        anyhow::Ok(())
    };
    let produce = async {
        for _ in 0..4 {
            assert_eq!(
                transactional.produce(cluster, "mixed", 0, &["a"]).await?.0,
                0
            );
            assert_eq!(transactional.end(cluster, true).await?, 0);
            let response = wire.call(&large, PRODUCE_VERSION).await?;
            let stored = &response.responses[0].partition_responses[0];
            reported.push(format!(
                "{}-{}",
                stored.log_append_time_ms,
                stored.base_offset + 1
            ));
        }
        is_done.set(true);
        Ok(())
    };
    tokio::try_join!(add, produce)?;
    // The last batch is visible once the last transaction's marker is written.
    let has_last = async || {
        let ids: Vec<String> =
            serde_json::from_value(column(&client.call("XRANGE mixed - +").await?, 0))?;
        Ok(ids.contains(&reported[3]).then_some(ids))
    };
    let ids =
        tidelog_tests::wait::until("the last batch", crate::RECOVERY_TIMEOUT, has_last).await?;
    assert!(ids.iter().map(|id| &id[..13]).is_sorted(), "{ids:?}");
    assert!(reported.iter().all(|id| ids.contains(id)), "{reported:?}");
    Ok(())
}
