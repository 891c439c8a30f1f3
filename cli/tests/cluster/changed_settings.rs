//! Dynamic configuration changes.

use anyhow::{Result, ensure};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use tidelog_tests::produce::{batch, produce};
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};

use super::RECOVERY_TIMEOUT;
use super::tool_requests::{BROKER_RESOURCE, DELETE, SET, TOPIC_RESOURCE, alter};

/// Covers a topic setting, a per-broker setting and a cluster-wide default.
#[tokio::test(flavor = "multi_thread")]
async fn a_change_applies_to_the_next_request() -> Result<()> {
    let options = ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start_with(options).await?;
    topics::create(&cluster, "limited", 1, 1).await?;
    let mut wire = Wire::connect(cluster.broker(1).kafka).await?;
    let records = batch([Bytes::from_static(&[7; 1000])])?;
    wait::until("the leader serves", RECOVERY_TIMEOUT, async || {
        let produced = produce(&mut wire, "limited", 0, records.clone()).await?;
        Ok((produced.error_code == 0).then_some(()))
    })
    .await?;
    for (kind, resource, name) in [
        (TOPIC_RESOURCE, "limited", "max.message.bytes"),
        (BROKER_RESOURCE, "1", "message.max.bytes"),
        (BROKER_RESOURCE, "", "message.max.bytes"),
    ] {
        let too_large = ResponseError::MessageTooLarge.code();
        for (change, expected) in [((SET, Some("100")), too_large), ((DELETE, None), 0)] {
            let (operation, value) = change;
            let response = alter(&mut wire, kind, resource, &[(name, operation, value)]).await?;
            ensure!(response == (0, String::new()), "{name}: {response:?}");
            let produced = produce(&mut wire, "limited", 0, records.clone()).await?;
            ensure!(
                produced.error_code == expected,
                "{name} {value:?}: {produced:?}"
            );
        }
    }
    Ok(())
}
