//! Tests `tidelog topic move`, `topic elect` and `broker unregister` as an operator adds and
//! removes a broker.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidelog_client::{Admin, ClientConfig, TopicPartition};
use tidelog_tests::client_suite::ground::{create, write};
use tidelog_tests::{Cluster, wait};

use super::RECOVERY_TIMEOUT;
use super::operator_commands::{json, run, run_failing};
use super::reassignment::start;

/// A partition as `topic describe` shows it.
fn described(bootstrap: &str, partition: usize) -> Result<Value> {
    let topic = json(bootstrap, &["topic", "describe", "orders"])?;
    let topic = topic.first().context("a topic")?;
    Ok(topic["partitions"][partition].clone())
}

fn moving(bootstrap: &str) -> Result<Value> {
    let status = json(bootstrap, &["cluster", "status"])?;
    Ok(status.first().context("a status")?["partitions_moving"].clone())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn commands_reassign_partitions_and_unregister_a_broker() -> Result<()> {
    let mut cluster = start().await?;
    cluster.join(4).await?;
    let bootstrap = cluster.bootstrap();
    create(&bootstrap, "orders", 4).await?;
    let all = ["topic", "move", "orders", "--to"];
    let begin = [&all[..], &["1,2,3", "--wait", "60"]].concat();
    let moved = json(&bootstrap, &begin)?;
    ensure!(
        moved.len() == 4 && moved.iter().all(|m| m["done"] == true),
        "{moved:?}"
    );
    write(&bootstrap, "orders", 4, 0..100).await?;

    // A reassignment to an unreachable broker makes no progress until it is cancelled.
    cluster.broker_mut(4).kill()?;
    let first = ["topic", "move", "orders:0", "--to", "4,2,3"];
    let begun = json(&bootstrap, &first)?;
    ensure!(
        begun.len() == 1
            && begun[0]["from"] == json!([1, 2, 3])
            && begun[0]["to"] == json!([4, 2, 3])
            && begun[0]["done"] == false,
        "{begun:?}"
    );
    let late = run_failing(&bootstrap, &[&first[..], &["--wait", "1"]].concat())?;
    ensure!(
        late.contains("1 partitions are still being reassigned"),
        "{late}"
    );
    ensure!(
        moving(&bootstrap)? == json!(["orders-0"]),
        "{}",
        moving(&bootstrap)?
    );
    ensure!(described(&bootstrap, 0)?["moving_to"] == json!([4, 2, 3]));
    ensure!(described(&bootstrap, 1)?["moving_to"] == Value::Null);
    let text = run(&bootstrap, &["topic", "describe", "orders"])?;
    ensure!(text.contains("REASSIGNING  FROM   TO"), "{text}");
    let cancel = ["topic", "move", "orders", "--cancel"];
    let cancelled = json(&bootstrap, &[&cancel[..], &["--wait", "60"]].concat())?;
    ensure!(
        cancelled.len() == 1
            && cancelled[0]["cancelled"] == true
            && cancelled[0]["to"] == json!([1, 2, 3])
            && cancelled[0]["done"] == true,
        "{cancelled:?}"
    );
    ensure!(described(&bootstrap, 0)?["replicas"] == json!([1, 2, 3]));
    let nothing = run_failing(&bootstrap, &cancel)?;
    ensure!(nothing.contains("are not being reassigned"), "{nothing}");

    // Likely mistakes are rejected.
    let fewer = run_failing(&bootstrap, &[&all[..], &["2"]].concat())?;
    ensure!(
        fewer.contains("add --replication-factor 1 to change"),
        "{fewer}"
    );
    let unknown = run_failing(&bootstrap, &[&all[..], &["1,2,9"]].concat())?;
    ensure!(unknown.contains("InvalidReplicaAssignment"), "{unknown}");
    let beyond = run_failing(&bootstrap, &["topic", "move", "orders:7", "--to", "1,2,3"])?;
    ensure!(beyond.contains("has no partition 7"), "{beyond}");

    cluster.restart(4).await?;
    let spread = [
        &all[..],
        &["1,2,3,4", "--replication-factor", "2", "--wait", "60"],
    ]
    .concat();
    json(&bootstrap, &spread)?;
    for (partition, expected) in [[1, 2], [2, 3], [3, 4], [4, 1]].iter().enumerate() {
        let found = described(&bootstrap, partition)?;
        ensure!(found["replicas"] == json!(expected), "{found}");
    }
    ensure!(moving(&bootstrap)? == json!([]));
    let elected = "every preferred replica leads after `topic elect`";
    wait::until(elected, RECOVERY_TIMEOUT, async || {
        let outcomes = json(&bootstrap, &["topic", "elect", "orders"])?;
        ensure!(outcomes.len() == 4, "{outcomes:?}");
        let all_preferred = outcomes.iter().all(|o| o["leads_already"] == true);
        Ok(all_preferred.then_some(()))
    })
    .await?;
    for (partition, leader) in [1, 2, 3, 4].iter().enumerate() {
        // The broker that describes the topic may not have heard from the new leader yet.
        wait::until("the preferred leader", RECOVERY_TIMEOUT, async || {
            Ok((described(&bootstrap, partition)?["leader"] == json!(leader)).then_some(()))
        })
        .await?;
    }

    // A broker can be unregistered once it has no replicas.
    let in_use = run_failing(&bootstrap, &["broker", "unregister", "4"])?;
    ensure!(in_use.contains("move them first"), "{in_use}");
    let drain = [
        &all[..],
        &["1,2,3", "--replication-factor", "2", "--wait", "60"],
    ]
    .concat();
    // Brokers 1 and 2 may still be removing the replicas that now return to them.
    wait::until("the reassignment", RECOVERY_TIMEOUT, async || {
        Ok(match run(&bootstrap, &drain) {
            Err(error) if error.to_string().contains("still removing") => None,
            result => Some(result),
        })
    })
    .await??;
    let unregister = "broker 4 unregistered";
    wait::until(unregister, RECOVERY_TIMEOUT, async || {
        Ok(run(&bootstrap, &["broker", "unregister", "4"]).ok())
    })
    .await?;
    let brokers = json(&bootstrap, &["broker", "list"])?;
    let ids: Vec<_> = brokers.iter().map(|b| b["broker"].clone()).collect();
    ensure!(ids == [1, 2, 3], "{brokers:?}");
    let again = run_failing(&bootstrap, &["broker", "unregister", "4"])?;
    ensure!(again.contains("tidelog broker list"), "{again}");
    let records = json(&bootstrap, &["consume", "orders"])?;
    ensure!(records.len() == 100, "{}", records.len());
    Ok(())
}

/// Regression test for `tidelog-jepsen run --seed 11 --faults move,...`: when a coordinator
/// partition was reassigned back to a broker, the broker kept using the removed replica and
/// returned `NOT_COORDINATOR` forever.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn coordinators_work_after_their_partitions_are_reassigned_back() -> Result<()> {
    let cluster = Cluster::start().await?;
    let bootstrap = cluster.bootstrap();
    create(&bootstrap, "orders", 1).await?;
    write(&bootstrap, "orders", 1, 0..10).await?;
    let admin = Admin::new(ClientConfig::new(&bootstrap)).await?;
    let topic_partition = TopicPartition::new("orders", 0);
    for (round, broker) in ["1", "2", "1", "2", "3"].into_iter().enumerate() {
        let offset = round as i64 + 1;
        admin
            .alter_group_offsets("billing", &[(topic_partition.clone(), offset)].into())
            .await
            .with_context(|| format!("commit in round {round}"))?;
        let to = ["topic", "move", "__consumer_offsets", "--to", broker];
        let to = [&to[..], &["--replication-factor", "1", "--wait", "60"]].concat();
        // A broker may still be removing its previous replicas.
        wait::until("the reassignment", RECOVERY_TIMEOUT, async || {
            match json(&bootstrap, &to) {
                Err(error) if error.to_string().contains("still removing") => Ok(None),
                moved => moved.map(Some),
            }
        })
        .await?;
        let committed = admin.group_offsets("billing").await?;
        let offsets: Vec<i64> = committed.values().map(|c| c.offset).collect();
        ensure!(offsets == [offset], "round {round}: {committed:?}");
    }
    Ok(())
}
