//! `tidelog broker unregister` removes a voter before the broker exits, or is refused.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::Value;
use tidelog_test_certificates::TestCa;
use tidelog_tests::{BrokerId, Cluster, dev, topics, wait};

use super::RECOVERY_TIMEOUT;
use super::lost_disk::{start, status_with_controller};
use super::peer_tls::{keystore, write_tls_config};
use super::reassignment::{metadata_voters, unregister};

const INVALID_REQUEST: i16 = 42;

async fn await_voters(cluster: &Cluster, queried: BrokerId, expected: &[i32]) -> Result<()> {
    wait::until("the expected voters", RECOVERY_TIMEOUT, async || {
        let voters = metadata_voters(cluster, queried).await?;
        ensure!(voters == expected, "{voters:?}");
        Ok(Some(()))
    })
    .await
}

async fn await_exit(cluster: &mut Cluster, id: BrokerId) -> Result<()> {
    let logged = cluster.broker_mut(id).wait_for_failed_exit().await?;
    ensure!(logged.contains("was unregistered"), "{logged}");
    Ok(())
}

/// The finding `seeds` of `tidelog cluster check`.
fn seeds_finding(cluster: &Cluster) -> Result<Option<Value>> {
    let bootstrap = cluster.bootstrap();
    let output = dev::run(&["cluster", "check", "--json", "--bootstrap", &bootstrap])?;
    let findings = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    Ok(findings.flatten().find(|found| found["check"] == "seeds"))
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_voter_leaves_the_quorum_first_unless_the_others_need_it() -> Result<()> {
    let mut cluster = start(1).await?;
    cluster.join(2).await?;
    cluster.join(3).await?;
    await_voters(&cluster, 1, &[1, 2, 3]).await?;
    ensure!(status_with_controller(&cluster).await?["controller"] == 1);

    // The request arrives before broker 3 is suspected.
    cluster.broker(3).pause()?;
    ensure!(unregister(&cluster, 1, 2).await? == INVALID_REQUEST);
    cluster.broker_mut(3).kill()?;
    let refusal = cluster.failing_command(&["broker", "unregister", "2"])?;
    ensure!(refusal.contains("without broker 3"), "{refusal}");
    await_voters(&cluster, 1, &[1, 2, 3]).await?;

    cluster.command(&["broker", "unregister", "3"])?;
    ensure!(metadata_voters(&cluster, 1).await? == [1, 2]);
    cluster.start_one(3)?;
    await_exit(&mut cluster, 3).await?;
    ensure!(seeds_finding(&cluster)?.is_none());

    // One of two voters, the controller and the only seed broker.
    cluster.command(&["broker", "unregister", "1"])?;
    await_exit(&mut cluster, 1).await?;
    cluster.broker_mut(2).kill()?;
    cluster.restart(2).await?;
    topics::create(&cluster, "orders", 1, 1).await?;
    let finding = seeds_finding(&cluster)?.unwrap_or_default();
    let list = format!("seed.brokers = \"2@{}\"", cluster.broker(2).peer);
    let remedy = finding["remedy"].as_str().unwrap_or_default();
    ensure!(
        finding["brokers"][0] == 2 && remedy.contains(&list),
        "{finding}"
    );
    Ok(())
}

/// Its certificate is rejected before it can send a hello.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_has_missed_its_removal_exits_also_with_tls() -> Result<()> {
    let mut cluster = start(2).await?;
    let ca = TestCa::new("CA")?;
    for broker in &mut cluster.brokers {
        broker.kill()?;
        fs::write(keystore(broker), ca.certify("broker")?.keystore())?;
        write_tls_config(
            broker,
            &fs::read_to_string(&broker.config_path)?,
            "require",
            &ca,
        )?;
    }
    cluster.start_all().await?;
    cluster.command(&["broker", "decommission", "2"])?;
    await_voters(&cluster, 1, &[1]).await?;
    cluster.broker_mut(2).kill()?;
    cluster.command(&["broker", "unregister", "2"])?;
    cluster.start_one(2)?;
    await_exit(&mut cluster, 2).await
}
