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
use tidelog_test_certificates::Authority;
use tidelog_tests::broker::Broker;
use tidelog_tests::cluster::{binary, previous_binary};
use tidelog_tests::load::Load;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};

use super::{OLDEST, change, raise};
use crate::peer_tls::{keystore, set, tells};
use crate::tool_requests::{BROKER_RESOURCE, SET, alter};
use crate::{RECOVERY_LIMIT, judge};

const TOPIC: &str = "guarded";
const PARTITIONS: i32 = 3;

/// Address of the SASL listener: the broker's HTTP port number on a second loopback address.
fn with_login(broker: &Broker) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 2], broker.http.port()))
}

/// Adds a SASL listener to a broker, and makes it accept TLS from peers that support it.
fn secure(broker: &Broker, plain: &str, authority: &Authority) -> Result<()> {
    fs::write(keystore(broker), authority.certify("broker")?.keystore())?;
    let before = format!("listeners = \"{}\"\n", broker.kafka);
    ensure!(plain.contains(&before), "{plain}");
    let after = format!(
        "listeners = 'PLAINTEXT://{},SASL_PLAINTEXT://{}'\nfirst.user = 'admin:secret'\n",
        broker.kafka,
        with_login(broker)
    );
    set(broker, &plain.replace(&before, &after), "accept", authority)
}

/// Checks that a broker of the current build rejects user and quota changes until the level is
/// raised.
async fn nothing_new_is_written(broker: &Broker) -> Result<()> {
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
    let (code, told) = alter(&mut wire, BROKER_RESOURCE, "", &hosts).await?;
    ensure!(code == 0, "{told}");
    tells(broker, "as first.user yet: this needs metadata.version 5").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an older release: `.ci/full upgrades` runs it"]
async fn users_wait_until_no_older_build_can_come_back() -> Result<()> {
    let mut cluster = Cluster::start_with(ClusterOptions {
        previous: Some(OLDEST),
        ..ClusterOptions::default()
    })
    .await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    let load = Load::start(&cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    let authority = Authority::new("CA")?;
    let files = cluster.brokers.iter();
    let files = files.map(|broker| fs::read_to_string(&broker.config_path));
    let files = files.collect::<Result<Vec<String>, _>>()?;
    for goes_back in [true, false] {
        cluster.use_binary(binary()?);
        for (id, plain) in (1..).zip(&files) {
            secure(cluster.broker(id), plain, &authority)?;
            change(&mut cluster, id).await?;
            load.progress(100, RECOVERY_LIMIT).await?;
            nothing_new_is_written(cluster.broker(id)).await?;
        }
        if goes_back {
            cluster.use_binary(&previous_binary(OLDEST)?);
            for (id, plain) in (1..).zip(&files) {
                fs::write(&cluster.broker(id).config_path, plain)?;
                change(&mut cluster, id).await?;
                load.progress(100, RECOVERY_LIMIT).await?;
            }
        }
    }

    raise(&cluster).await?;
    wait::until(
        "the first user to authenticate",
        RECOVERY_LIMIT,
        async || {
            let client = ClientConfig::new(&with_login(cluster.broker(2)).to_string());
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
    judge(&cluster, TOPIC, PARTITIONS, written.history).await?;
    Ok(())
}
