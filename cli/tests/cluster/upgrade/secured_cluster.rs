//! A cluster with inter-broker TLS, users, ACLs and quotas.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result, ensure};
use tidelog_client::{
    AclBinding, AclBindingFilter, Admin, ClientConfig, Error, NamePattern, Operation, QuotaEntity,
    ResourceType, Sasl, ScramCredential, ScramHash,
};
use tidelog_test_certificates::TestCa;
use tidelog_tests::broker::BrokerId;
use tidelog_tests::cluster::free_port;
use tidelog_tests::{Cluster, ClusterOptions, wait};

use super::queue_load;
use crate::RECOVERY_TIMEOUT;
use crate::peer_tls::{keystore, write_tls_config};

const PASSWORD: &str = "secret";
const BYTE_RATE: f64 = 1e9;

/// A cluster that enforces ACLs. Clients of the plaintext listeners are super users.
pub(super) struct SecuredCluster {
    pub(super) cluster: Cluster,
    sasl_listeners: BTreeMap<BrokerId, String>,
    /// Each user has a quota, and may use the queue but no other topic.
    users: Vec<String>,
}

impl SecuredCluster {
    /// Starts three brokers with `options`.
    pub(super) async fn start(mut options: ClusterOptions) -> Result<Self> {
        let authorizer = "'org.apache.kafka.metadata.authorizer.StandardAuthorizer'";
        let settings = [
            ("authorizer.class.name", authorizer),
            ("super.users", "'User:ANONYMOUS'"),
        ];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
        options.settings.extend(settings);
        let mut cluster = Cluster::start_with(options).await?;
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

    pub(super) fn client(&self, user: &str) -> ClientConfig {
        let listeners: Vec<&str> = self.sasl_listeners.values().map(String::as_str).collect();
        client(&listeners.join(","), user, PASSWORD)
    }

    pub(super) async fn add_user(&mut self, user: &str) -> Result<()> {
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
