//! Upgrade from a build without users, quotas and inter-broker TLS. Their settings are accepted
//! immediately. Everything else waits until the feature level is raised, and until then a rollback
//! is possible.

use std::fs;
use std::net::SocketAddr;

use anyhow::{Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::{AlterClientQuotasRequest, AlterUserScramCredentialsRequest};
use tidelog_client::{Admin, ClientConfig, Sasl, ScramHash};
use tidelog_test_certificates::TestCa;
use tidelog_tests::broker::Broker;
use tidelog_tests::cluster::{binary, previous_binary};
use tidelog_tests::load::Load;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};

use super::{OLDEST, raise_metadata_version, rolling_restart};
use crate::peer_tls::{keystore, write_tls_config};
use crate::tool_requests::{BROKER_RESOURCE, SET, alter};
use crate::{RECOVERY_TIMEOUT, verify_topic_history};

const TOPIC: &str = "guarded";
const PARTITIONS: i32 = 3;

/// Address of the SASL listener: the broker's HTTP port number on a second loopback address.
fn sasl_address(broker: &Broker) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 2], broker.http.port()))
}

/// Adds a SASL listener to a broker, and makes it accept TLS from peers that support it.
fn secure(broker: &Broker, base_config: &str, ca: &TestCa) -> Result<()> {
    fs::write(keystore(broker), ca.certify("broker")?.keystore())?;
    let before = format!("listeners = \"{}\"\n", broker.kafka);
    ensure!(base_config.contains(&before), "{base_config}");
    let after = format!(
        "listeners = 'PLAINTEXT://{},SASL_PLAINTEXT://{}'\nfirst.user = 'admin:secret'\n",
        broker.kafka,
        sasl_address(broker)
    );
    write_tls_config(broker, &base_config.replace(&before, &after), "accept", ca)
}

/// Checks that a broker of the current build rejects user and quota changes until the level is
/// raised.
async fn ensure_users_and_quotas_disabled(broker: &Broker) -> Result<()> {
    let mut wire = Wire::connect(broker.kafka).await?;
    let ann = EntityData::default()
        .with_entity_type("user".into())
        .with_entity_name(Some("ann".into()));
    let limit = OpData::default()
        .with_key("producer_byte_rate".into())
        .with_value(1e9);
    let entry = EntryData::default()
        .with_entity(vec![ann])
        .with_ops(vec![limit]);
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    let quota = wire.call(&request, 1).await?;
    let ann = ScramCredentialUpsertion::default()
        .with_name("ann".into())
        .with_mechanism(1)
        .with_iterations(4096)
        .with_salt(vec![1; 16].into())
        .with_salted_password(vec![2; 32].into());
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![ann]);
    let user = wire.call(&request, 0).await?;
    let codes = [quota.entries[0].error_code, user.results[0].error_code];
    let too_old = ResponseError::UnsupportedVersion.code();
    ensure!(codes == [too_old; 2], "{quota:?} {user:?}");

    // Older builds do not know this config, but preserve it.
    let hosts = [("peer.hosts", SET, Some("*.example.com"))];
    let (code, message) = alter(&mut wire, BROKER_RESOURCE, "", &hosts).await?;
    ensure!(code == 0, "{message}");
    broker
        .wait_for_log("first.user yet: this needs metadata.version 5")
        .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an older release; run by .ci/full upgrades"]
async fn users_stay_disabled_while_rollback_is_possible() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        previous: Some(OLDEST),
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    let ca = TestCa::new("CA")?;
    let files = cluster.brokers.iter();
    let files = files.map(|broker| fs::read_to_string(&broker.config_path));
    let files = files.collect::<Result<Vec<String>, _>>()?;
    for rolls_back in [true, false] {
        cluster.use_binary(binary()?);
        for (id, base_config) in (1..).zip(&files) {
            secure(cluster.broker(id), base_config, &ca)?;
            rolling_restart(&mut cluster, id).await?;
            load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
            ensure_users_and_quotas_disabled(cluster.broker(id)).await?;
        }
        if rolls_back {
            cluster.use_binary(&previous_binary(OLDEST)?);
            for (id, base_config) in (1..).zip(&files) {
                fs::write(&cluster.broker(id).config_path, base_config)?;
                rolling_restart(&mut cluster, id).await?;
                load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
            }
        }
    }

    raise_metadata_version(&cluster).await?;
    wait::until(
        "the first user to authenticate",
        RECOVERY_TIMEOUT,
        async || {
            let client = ClientConfig::new(&sasl_address(cluster.broker(2)).to_string());
            let sasl = Sasl::scram(ScramHash::Sha256, "admin", "secret");
            let Ok(admin) = Admin::new(client.with_sasl(sasl)).await else {
                return Ok(None);
            };
            Ok(admin.describe_users(None).await.is_ok().then_some(()))
        },
    )
    .await?;
    cluster.command(&["quota", "set", "--user", "admin", "--produce", "1GB"])?;

    let written = load.finish().await?;
    verify_topic_history(&cluster, TOPIC, PARTITIONS, written.history).await?;
    Ok(())
}
