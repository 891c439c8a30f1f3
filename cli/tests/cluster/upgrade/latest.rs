//! Rolling upgrade from the latest release under load, with queues, inter-broker TLS, users, ACLs
//! and quotas. The test applies whether or not the current build has a newer `metadata.version`.
//! At its end, the records that both builds have written are tiered.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tidelog_client::{
    AclBinding, AclBindingFilter, Admin, ClientConfig, Error, GroupConfig, NamePattern, Operation,
    QuotaEntity, ResourceType, Sasl, ScramCredential, ScramHash,
};
use tidelog_test_certificates::TestCa;
use tidelog_tests::broker::BrokerId;
use tidelog_tests::cluster::{binary, free_port, previous_binary};
use tidelog_tests::load::Load;
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};

use super::queue_load::{self, QueueLoad};
use super::{
    PARTITIONS, Reader, TOPIC, ensure_release_rejected, exercise_clients, raise_metadata_version,
    rolling_restart,
};
use crate::features::{METADATA, NEWEST, level};
use crate::peer_tls::{keystore, write_tls_config};
use crate::registry::{Registry, avro};
use crate::released::tiering;
use crate::{RECOVERY_TIMEOUT, verify_topic_history};

/// The `metadata.version` of the latest release, as in `.ci/run`.
const LATEST: u32 = 6;
const PASSWORD: &str = "secret";
const BYTE_RATE: f64 = 1e9;

/// A cluster that enforces ACLs. Clients of the plaintext listeners are super users.
struct SecuredCluster {
    cluster: Cluster,
    sasl_listeners: BTreeMap<BrokerId, String>,
    /// Each user has a quota, and may use the queue but not [`TOPIC`].
    users: Vec<String>,
}

impl SecuredCluster {
    /// Starts three brokers of the latest release.
    async fn start() -> Result<Self> {
        let authorizer = "'org.apache.kafka.metadata.authorizer.StandardAuthorizer'";
        let settings = [
            ("authorizer.class.name", authorizer),
            ("super.users", "'User:ANONYMOUS'"),
        ];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut cluster = Cluster::start_with(ClusterOptions {
            previous: Some(LATEST),
            settings: settings.into(),
            ..ClusterOptions::default()
        })
        .await?;
        let ca = TestCa::new("CA")?;
        let mut sasl_listeners = BTreeMap::new();
        for broker in &mut cluster.brokers {
            broker.kill()?;
            let (plain, sasl) = (broker.kafka, format!("127.0.0.1:{}", free_port()?));
            let config = fs::read_to_string(&broker.config_path)?;
            let before = format!("listeners = \"{plain}\"\n");
            ensure!(config.contains(&before), "{config}");
            let after = format!("listeners = 'PLAINTEXT://{plain},SASL_PLAINTEXT://{sasl}'\n");
            fs::write(keystore(broker), ca.certify("broker")?.keystore())?;
            write_tls_config(broker, &config.replace(&before, &after), "require", &ca)?;
            sasl_listeners.insert(broker.id, sasl);
        }
        cluster.start_all().await?;
        Ok(Self {
            cluster,
            sasl_listeners,
            users: Vec::new(),
        })
    }

    fn client(&self, user: &str) -> ClientConfig {
        let listeners: Vec<&str> = self.sasl_listeners.values().map(String::as_str).collect();
        client(&listeners.join(","), user, PASSWORD)
    }

    async fn add_user(&mut self, user: &str) -> Result<()> {
        let admin = Admin::new(ClientConfig::new(&self.cluster.bootstrap())).await?;
        let credential = ScramCredential::new(ScramHash::Sha256);
        admin.set_password(user, PASSWORD, credential).await?;
        admin.create_acls(&acls(user)).await?;
        let rate = BYTE_RATE.to_string();
        self.cluster
            .command(&["quota", "set", "--user", user, "--produce", &rate])?;
        self.users.push(user.to_owned());
        for id in self.sasl_listeners.keys() {
            let what = format!("broker {id} to enforce the access of {:?}", self.users);
            wait::until(&what, RECOVERY_TIMEOUT, async || {
                self.check_access(*id).await.map(Some)
            })
            .await?;
        }
        Ok(())
    }

    /// Checks that the broker authenticates every user added so far, and has their ACLs and quotas.
    async fn check_access(&self, id: BrokerId) -> Result<()> {
        let listener = &self.sasl_listeners[&id];
        let plain = self.cluster.broker(id).kafka.to_string();
        let admin = Admin::new(ClientConfig::new(&plain)).await?;
        let stored = admin.describe_acls(&AclBindingFilter::default()).await?;
        let quotas = admin.describe_quotas(&QuotaEntity::default()).await?;
        let rates = quotas
            .iter()
            .map(|quota| quota.limits.get("producer_byte_rate"));
        ensure!(
            rates.eq(self.users.iter().map(|_| Some(&BYTE_RATE))),
            "{quotas:?}"
        );
        for user in &self.users {
            ensure!(
                acls(user).iter().all(|acl| stored.contains(acl)),
                "{stored:?}"
            );
            let user_admin = Admin::new(client(listener, user, PASSWORD)).await?;
            let topics = user_admin.list_topics().await?;
            let visible: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
            ensure!(visible == [queue_load::TOPIC], "{user} sees {visible:?}");
        }
        let rejected = Admin::new(client(listener, &self.users[0], "wrong")).await;
        let error = rejected.err().context("a wrong password was accepted")?;
        ensure!(matches!(error, Error::Authentication { .. }), "{error}");
        Ok(())
    }
}

fn client(bootstrap: &str, user: &str, password: &str) -> ClientConfig {
    ClientConfig::new(bootstrap).with_sasl(Sasl::scram(ScramHash::Sha256, user, password))
}

fn acls(user: &str) -> [AclBinding; 3] {
    [
        (Operation::Write, ResourceType::Topic, queue_load::TOPIC),
        (Operation::Read, ResourceType::Topic, queue_load::TOPIC),
        (Operation::Read, ResourceType::Group, queue_load::GROUP),
    ]
    .map(|(operation, kind, name)| {
        AclBinding::allow(user, operation, kind, NamePattern::Literal(name.into()))
    })
}

/// Gives a broker remote storage and the schema registry from its next start on. Older builds reject
/// the settings.
fn add_store(cluster: &Cluster, id: BrokerId, store: &Path) -> Result<()> {
    let path = &cluster.broker(id).config_path;
    let lines = tiering::broker_settings(store).map(|(name, value)| format!("{name} = {value}\n"));
    // Segments of a busy partition are closed by age only at these checks.
    let checks = "log.retention.check.interval.ms = 200\nschema.registry.enable = true\n";
    let config = fs::read_to_string(path)?;
    Ok(fs::write(path, lines.concat() + checks + &config)?)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the latest release: `.ci/run` runs it"]
async fn the_latest_release_upgrades_and_rolls_back_under_load() -> Result<()> {
    let (old, new) = (previous_binary(LATEST)?, binary()?.to_owned());
    let store = TempDir::new()?;
    let mut secured = SecuredCluster::start().await?;
    topics::create(&secured.cluster, TOPIC, PARTITIONS, 3).await?;
    queue_load::create(&secured.cluster).await?;
    secured.add_user("worker").await?;
    let load = Load::start(&secured.cluster.bootstrap(), TOPIC, PARTITIONS).await?;
    let reader = Reader::start(&secured.cluster, "reader", GroupConfig::new("reader"));
    let queue = QueueLoad::start(secured.client("worker")).await?;
    let progress = async || {
        load.wait_for_acks(100, RECOVERY_TIMEOUT).await?;
        reader.progress().await?;
        queue.progress().await
    };
    progress().await?;

    // The other two brokers lead while one restarts. So the first step has old leaders with a new
    // follower, and the rollback has new leaders with an old follower.
    for (stage, id, build) in [
        ("one-upgraded", 1, &new),
        ("two-upgraded", 2, &new),
        ("all-upgraded", 3, &new),
        ("rolled-back", 1, &old),
    ] {
        secured.cluster.use_binary(build);
        let step = async {
            rolling_restart(&mut secured.cluster, id).await?;
            progress().await?;
            exercise_clients(&secured.cluster, stage).await?;
            secured.add_user(stage).await
        };
        step.await.context(stage)?;
    }

    // While broker 2 is dead, every majority needs one broker of each build.
    secured.cluster.broker_mut(2).kill()?;
    progress().await.context("with one broker of each build")?;
    secured.cluster.use_binary(&new);
    add_store(&secured.cluster, 2, store.path())?;
    secured.cluster.restart(2).await?;
    add_store(&secured.cluster, 1, store.path())?;
    rolling_restart(&mut secured.cluster, 1).await?;

    let found = level(&secured.cluster, 1, METADATA).await?.0;
    ensure!(
        u32::try_from(found)? == LATEST,
        "metadata.version was raised to {found} automatically"
    );
    let (registry, schema) = (Registry::of(&secured.cluster, 1), avro("R", &[]));
    if NEWEST > LATEST {
        let message = registry
            .fails("POST /subjects/r/versions", &schema, 42205)
            .await?;
        ensure!(message.contains("metadata.version 7"), "{message}");
        raise_metadata_version(&secured.cluster).await?;
        ensure_release_rejected(&mut secured.cluster, 3, LATEST).await?;
    }
    add_store(&secured.cluster, 3, store.path())?;
    rolling_restart(&mut secured.cluster, 3).await?;
    tiering::enable(&secured.cluster, TOPIC)?;
    registry.register("r", &schema).await?;
    secured.add_user("finished").await?;
    progress().await?;
    for partition in 0..PARTITIONS {
        tiering::wait_until_dropped(&secured.cluster, (TOPIC, partition), 1).await?;
    }

    let cluster = &secured.cluster;
    queue.finish(cluster).await?;
    let written = load.finish().await?;
    reader.finish(cluster).await?;
    verify_topic_history(cluster, TOPIC, PARTITIONS, written.history).await?;
    Ok(())
}
