//! `tidelog broker maintenance` moves leadership off a broker and keeps it off until maintenance
//! ends.

use anyhow::{Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::protocol::StrBytes;
use serde_json::Value;
use tidelog_tests::broker::BrokerId;
use tidelog_tests::browser::Browser;
use tidelog_tests::load::Load;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, topics, wait};

use super::console_stats::wait_for_page;
use super::{RECOVERY_TIMEOUT, verify_topic_history};

const TOPIC: &str = "orders";
const PARTITIONS: i32 = 9;

/// The brokers in maintenance, according to `broker list`.
fn in_maintenance(cluster: &Cluster) -> Result<Vec<i64>> {
    let listed = cluster.command(&["broker", "list", "--output", "json"])?;
    let brokers = listed.lines().map(serde_json::from_str::<Value>);
    let brokers: Vec<Value> = brokers.collect::<Result<_, _>>()?;
    let matching = brokers.iter().filter(|b| b["maintenance"] == true);
    Ok(matching.filter_map(|b| b["broker"].as_i64()).collect())
}

async fn led_by(cluster: &Cluster, via: BrokerId, id: BrokerId) -> Result<usize> {
    let leaders = topics::leaders(cluster, via, TOPIC).await?;
    Ok(leaders.into_values().filter(|leader| *leader == id).count())
}

/// Waits until the broker leads at least its preferred share. It may also lead partitions for a
/// broker in maintenance.
async fn wait_until_leading(cluster: &Cluster, id: BrokerId) -> Result<()> {
    wait::until("leadership to come back", RECOVERY_TIMEOUT, async || {
        let led = led_by(cluster, id, id).await?;
        Ok((led >= PARTITIONS as usize / 3).then_some(()))
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_in_maintenance_leads_nothing_until_it_is_off() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    wait_until_leading(&cluster, 1).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;

    let on = cluster.command(&["broker", "maintenance", "1", "on", "--output", "json"])?;
    let on: Value = serde_json::from_str(&on)?;
    ensure!(on["maintenance"] == true && on["leaders"] == 0, "{on}");
    // `broker list` reports no state for a broker that does not respond within two seconds.
    wait::until("broker 1 in maintenance", RECOVERY_TIMEOUT, async || {
        Ok((in_maintenance(&cluster)? == [1]).then_some(()))
    })
    .await?;
    let quorum = cluster.command(&["cluster", "quorum", "--output", "json"])?;
    let quorum: Value = serde_json::from_str(&quorum)?;
    ensure!(quorum["leader"] != 1, "{quorum}");

    // After a restart the broker catches up but gets no leadership, not even when another leader
    // dies.
    cluster.broker_mut(1).stop().await?;
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    cluster.restart(1).await?;
    cluster.broker_mut(2).kill()?;
    load.wait_for_acks(600, RECOVERY_TIMEOUT).await?;
    wait::until("broker 3 to lead all", RECOVERY_TIMEOUT, async || {
        let leaders = topics::leaders(&cluster, 3, TOPIC).await?;
        Ok(leaders.values().all(|leader| *leader == 3).then_some(()))
    })
    .await?;
    let refusal = cluster.failing_command(&["broker", "maintenance", "3", "on", "--wait", "0"])?;
    ensure!(
        refusal.contains("stopping broker 3 would stop"),
        "{refusal}"
    );
    let status = cluster.failing_command(&["cluster", "status", "--replicated"])?;
    ensure!(status.contains("broker 2 is down"), "{status}");
    cluster.restart(2).await?;
    cluster.command(&["cluster", "status", "--replicated", "--wait", "60"])?;

    // It still leads the partitions that no other broker can.
    topics::create(&cluster, "alone", 3, 1).await?;
    let led = topics::leaders(&cluster, 3, "alone").await?;
    ensure!(led.values().any(|leader| *leader == 1), "{led:?}");

    wait_until_leading(&cluster, 2).await?;
    // It may have taken over temporarily where no other replica was available in time.
    wait::until("broker 1 to lead nothing", RECOVERY_TIMEOUT, async || {
        Ok((led_by(&cluster, 2, 1).await? == 0).then_some(()))
    })
    .await?;
    cluster.command(&["broker", "maintenance", "1", "off"])?;
    wait_until_leading(&cluster, 1).await?;
    ensure!(in_maintenance(&cluster)?.is_empty());
    load.wait_for_acks(300, RECOVERY_TIMEOUT).await?;
    let written = load.finish().await?;
    verify_topic_history(&cluster, TOPIC, PARTITIONS, written.history).await?;

    for (broker, value, code) in [
        // These settings are invalid as cluster-wide defaults.
        ("", "true", ResponseError::InvalidConfig),
        ("1", "perhaps", ResponseError::InvalidConfig),
        ("7", "true", ResponseError::InvalidRequest),
    ] {
        for setting in ["broker.maintenance", "broker.decommission"] {
            let error_code = set(&cluster, broker, setting, value).await?;
            ensure!(
                error_code == code.code(),
                "{setting}={value} of {broker:?}: {error_code}"
            );
        }
    }
    Ok(())
}

/// Changes a broker setting with IncrementalAlterConfigs, as any Kafka client can.
async fn set(cluster: &Cluster, broker: &str, setting: &str, value: &str) -> Result<i16> {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let config = AlterableConfig::default()
        .with_name(text(setting))
        .with_value(Some(text(value)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name(text(broker))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let response = wire.call(&request, 1).await?;
    Ok(response.responses[0].error_code)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn each_step_towards_an_outage_is_reported() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let mut browser = Browser::new(cluster.broker(1).http);
    for id in ["2", "3"] {
        cluster.command(&["broker", "maintenance", id, "on"])?;
    }
    wait_for_page(
        &mut browser,
        "/ui/",
        &["Several brokers are in maintenance"],
    )
    .await?;
    cluster.command(&["broker", "maintenance", "2", "off"])?;

    cluster.broker_mut(3).kill()?;
    wait_for_page(&mut browser, "/ui/brokers/2", &["Do not stop this broker"]).await?;
    let path = "/ui/brokers/2/maintenance";
    let refused = browser.post(path, "to=on").await?;
    refused.has(&["Nothing was changed: broker 3 is down"])?;
    let forced = browser.post(path, "to=on&force=true").await?;
    forced.has(&["Broker 2 is transferring leadership."])?;

    cluster.broker_mut(2).kill()?;
    wait::until("no controller", RECOVERY_TIMEOUT, async || {
        let listed = cluster.command(&["broker", "list", "--output", "json"])?;
        Ok((!listed.contains(r#""controller":true"#)).then_some(()))
    })
    .await
}
