//! Nothing is lost when a partition's leader is killed.

use super::receiver::{Receiver, status};
use super::{Rest, cluster, consumers};
use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::collections::BTreeSet;
use tidelog_tests::{topics, wait};

const RECORDS: u64 = 90;
const KEYS: u64 = 3;

/// Waits for the numbers below `count`. Those of one key may repeat, but never go back or skip one.
pub async fn expect_in_order(receiver: &Receiver, count: u64, keys: u64) -> Result<()> {
    let (mut seen, mut checked) = (BTreeSet::new(), 0);
    while seen.len() < count as usize {
        for request in &receiver.answered(200, checked + 1).await?[checked..] {
            let numbers = match request["body"].as_array() {
                Some(batch) => batch.iter().map(|event| &event["data"]).collect(),
                None => vec![&request["body"]],
            };
            for number in numbers {
                let n = number.as_u64().context("a number")?;
                let is_next =
                    (n < keys || seen.contains(&(n - keys))) && !seen.contains(&(n + keys));
                ensure!(is_next, "{n} came after {seen:?}");
                seen.insert(n);
            }
            checked += 1;
        }
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn producers_consumers_streams_and_webhooks_survive_the_leader() -> Result<()> {
    let mut cluster = cluster(3, &[]).await?;
    topics::create(&cluster, "t", 1, 3).await?;
    let leader = topics::leader_of(&cluster, "t", 0).await?;
    let [doomed, one, two] = [0, 1, 2].map(|n| Rest::of(&cluster, (leader - 1 + n) % 3 + 1));
    let receiver = Receiver::start(|request| match request["body"].as_u64() {
        Some(10) => None,
        Some(11) => status(503),
        _ => status(200),
    })
    .await?;
    receiver.subscribe(&doomed, "hook", "t", json!({})).await?;
    let lost = consumers::create(&doomed, "lost", json!({})).await?;
    let instance = consumers::create(&one, "g", json!({})).await?;
    two.post(
        &format!("{instance}/subscription"),
        json!({"topics": ["t"]}),
    )
    .await?;
    let (mut cut, _) = doomed.follow("/topics/t/events").await?;
    let (mut kept, _) = two.follow("/topics/t/events").await?;
    let produce = async |numbers: std::ops::Range<u64>| {
        for n in numbers {
            one.produce("t", json!([{"key": n % KEYS, "value": n}]))
                .await?;
        }
        anyhow::Ok(())
    };
    let mut consumed = BTreeSet::new();
    let mut consume = async |count: u64| {
        wait::until("the records", RECOVERY_TIMEOUT, async || {
            let records = two.get(&format!("{instance}/records")).await?;
            consumed.extend(
                records
                    .as_array()
                    .context("records")?
                    .iter()
                    .map(|r| r["value"].as_u64()),
            );
            Ok((consumed.len() as u64 == count).then_some(()))
        })
        .await
    };
    produce(0..20).await?;
    consume(20).await?;
    receiver.answered(503, 1).await?;
    let kill = async {
        while cut.event().await?.0 != "0:30" {}
        cluster.broker_mut(leader).kill()
    };
    tokio::try_join!(produce(20..RECORDS), kill)?;
    receiver.set(|_| status(200));

    let (mut resumed, _) = one
        .with("last-event-id", "0:30")
        .follow("/topics/t/events")
        .await?;
    for (stream, first) in [(&mut kept, 0), (&mut resumed, 30)] {
        for n in first..RECORDS {
            assert_eq!(stream.event().await?.1["value"], n);
        }
    }
    consume(RECORDS).await?;
    expect_in_order(&receiver, RECORDS, KEYS).await?;
    wait::until("the end of the instance", RECOVERY_TIMEOUT, async || {
        one.fails(&format!("GET {lost}/records"), "", 40403)
            .await
            .map(Some)
    })
    .await
}
