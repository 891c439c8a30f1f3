//! `XDEL`.

use super::client::{column, connect};
use super::run;
use crate::RECOVERY_TIMEOUT;
use anyhow::Result;
use serde_json::{Value, json};
use tidelog_tests::{Cluster, wait};

pub async fn entries_are_hidden_and_then_trimmed(cluster: &Cluster) -> Result<()> {
    let mut client = connect(cluster, 2).await?;
    let ids = client.add("done", 300).await?;
    client
        .call("XGROUP CREATE done g 0\nXREADGROUP GROUP g c COUNT 2 STREAMS done >")
        .await?;
    let deleted = format!("{} {}", ids[1..250].join(" "), ids[299]);
    assert_eq!(
        client
            .call(&format!("XDEL done {deleted} {} 1-1", ids[1]))
            .await?,
        250
    );
    assert_eq!(client.call(&format!("XDEL done {deleted}")).await?, 0);
    assert_eq!(client.call("XLEN done").await?, 50);
    let first = client.call("XRANGE done - + COUNT 2").await?;
    assert_eq!(column(&first, 0), json!([ids[0], ids[250]]));
    let next = client
        .call("XREADGROUP GROUP g c COUNT 1 STREAMS done >")
        .await?;
    assert_eq!(next[0][1][0][0], ids[250]);
    let pending = client
        .call("XREADGROUP GROUP g c COUNT 2 STREAMS done 0")
        .await?;
    assert_eq!(column(&pending[0][1], 1), json!([["a", "b"], null]));

    assert_eq!(client.call(&format!("XDEL done {}", ids[0])).await?, 1);
    wait::until(
        "the deleted entries to leave the log",
        RECOVERY_TIMEOUT,
        async || {
            let topic: Value = serde_json::from_str(&run(cluster, "topic describe done --json")?)?;
            Ok((topic["partitions"][0]["start_offset"] == 200).then_some(()))
        },
    )
    .await?;
    assert_eq!(client.call("XTRIM done MAXLEN 9").await?, 40);
    assert_eq!(client.call(&format!("XDEL done {}", ids[295])).await?, 1);
    Ok(())
}

/// Continues the scenario above, after all brokers were killed.
pub async fn entries_stay_deleted_after_a_crash(cluster: &Cluster) -> Result<()> {
    let mut client = connect(cluster, 1).await?;
    let ids = column(&client.call("XRANGE done - +").await?, 0);
    let number = |id: &Value| id.as_str()?.split_once('-')?.1.parse::<u32>().ok();
    let numbers: Vec<_> = ids.as_array().unwrap().iter().filter_map(number).collect();
    assert_eq!(numbers, [291, 292, 293, 294, 295, 297, 298, 299]);
    assert_eq!(client.call("XLEN done").await?, 8);
    Ok(())
}
