//! A second cluster reads the store of a running one, and does not take it over by accident.

use tidelog_client::{Admin, ClientConfig};

use super::*;

const TOPIC: &str = "events";
const POLICY_VIOLATION: i16 = 44;

/// A cluster with the objects of the offsets 0 to 9 and 10 to 19.
async fn owner() -> Result<Tiered> {
    let tiered = Tiered::start(1).await?;
    tiered.create(TOPIC, 1).await?;
    tiered.write(TOPIC, 0..11).await?;
    tiered.wait_until_dropped(TOPIC, 10).await?;
    tiered.write(TOPIC, 11..21).await?;
    tiered.wait_until_dropped(TOPIC, 20).await?;
    Ok(tiered)
}

async fn wait_for_remote_bytes(cluster: &Cluster, below: usize) -> Result<()> {
    wait::until("the objects are unlisted", RECOVERY_TIMEOUT, async || {
        let described = json_of(cluster, "topic describe events")?;
        let bytes = described["partitions"][0]["remote_bytes"].as_u64();
        Ok((bytes.context("a size")? < below as u64).then_some(()))
    })
    .await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_topic_never_changes_the_store() -> Result<()> {
    let store = owner().await?.into_store();
    // Without an owner, nothing but the option protects the objects.
    store.remove("cluster.json").await?;
    let before = store.contents().await?;
    let drill = Tiered::start_on(store, 1, &[("remote.storage.sweep.interval.ms", "1000")]).await?;
    let (cluster, broker) = (&drill.cluster, drill.cluster.broker(1));
    let recover = "topic recover events --read-only";
    has(
        &command(cluster, recover)?,
        &["read-only: the topic accepts no records"],
    )?;
    verify(broker, TOPIC, 0..20).await?;
    let batch = Batch::of(&[b"new"]).encode();
    let refused = produce(&mut drill.leader_wire(TOPIC).await?, TOPIC, 0, batch).await?;
    ensure!(refused.error_code == POLICY_VIOLATION, "{refused:?}");
    let refused = cluster.failing_command(&["topic", "alter", TOPIC, "--partitions", "2"])?;
    has(&refused, &["recovered as read-only"])?;

    command(cluster, "topic delete-records events --before 10")?;
    wait_for_remote_bytes(cluster, 11 * RECORD_BYTES).await?;
    drill.set(TOPIC, &[("retention.ms", "1000")]).await?;
    wait_for_remote_bytes(cluster, 1).await?;
    // A topic whose objects await their deletion cannot be recovered again.
    topics::delete(cluster, 1, TOPIC).await?;
    command(cluster, recover)?;
    verify(broker, TOPIC, 0..20).await?;
    let off = [
        ("remote.storage.enable", "false"),
        ("remote.log.delete.on.disable", "true"),
    ];
    drill.set(TOPIC, &off).await?;
    drill.wait_for_offset(TOPIC, EARLIEST, 20).await?;
    topics::delete(cluster, 1, TOPIC).await?;
    command(cluster, recover)?;
    verify(broker, TOPIC, 0..20).await?;
    ensure!(drill.store.contents().await? == before);
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_running_owner_keeps_its_store_unless_the_take_over_is_forced() -> Result<()> {
    let store = Store::new().await?;
    let patient = [("remote.storage.takeover.wait.ms", "25000")];
    let options = [&patient[..]; 2].map(|settings| Tiered::options(&store, 1, settings));
    let mut clusters = Cluster::start_linked(options).await?;
    // Either cluster may be the first to claim the store.
    let owner = wait::until("an owner", RECOVERY_TIMEOUT, async || {
        Ok(Some(serde_json::from_slice::<Value>(
            &store.read("cluster.json").await?,
        )?))
    });
    let owner = owner.await?;
    let owner_id = owner["cluster_id"].as_str().context("an id")?;
    let admin = Admin::new(ClientConfig::new(&clusters[0].bootstrap())).await?;
    if admin.describe_cluster().await?.id != owner_id {
        clusters.reverse();
    }
    let [cluster, second] = clusters;
    let live = Tiered { cluster, store };
    live.create(TOPIC, 1).await?;
    live.write(TOPIC, 0..11).await?;
    live.wait_until_dropped(TOPIC, 10).await?;
    let before = live.store.contents().await?;

    let refused = second.failing_command(&["topic", "recover", TOPIC, "--take-over"])?;
    has(&refused, &["which is running", "--read-only", "--force"])?;
    ensure!(live.store.contents().await? == before);
    let report = json_of(&second, "topic recover events --read-only")?;
    ensure!(report["read_only"] == true && report["former_owner"] == owner["cluster_id"]);
    verify(second.broker(1), TOPIC, 0..10).await?;
    wait_for_metric(second.broker(1), "remote_storage_unavailable", |is_set| {
        is_set == 0
    })
    .await?;
    live.write(TOPIC, 11..21).await?;
    live.wait_until_dropped(TOPIC, 20).await?;

    topics::delete(&second, 1, TOPIC).await?;
    command(&second, "topic recover events --take-over --force")?;
    verify(second.broker(1), TOPIC, 0..20).await?;
    wait_for_metric(
        live.cluster.broker(1),
        "remote_storage_unavailable",
        |is_set| is_set == 1,
    )
    .await
}
