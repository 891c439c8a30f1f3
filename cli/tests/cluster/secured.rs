//! A broker with an authorizer, for authorization tests. The super user authenticates with a client
//! certificate. All other clients use a plaintext listener, as `User:ANONYMOUS`.

use std::fs;
use std::net::SocketAddr;

use anyhow::{Result, ensure};
use futures_util::future::LocalBoxFuture;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::Request;
use tidelog_client::{
    Admin, ClientConfig, NamePattern, Operation, ResourceType, Rule, RuleFilter, TlsConfig,
};
use tidelog_test_certificates::Authority;
use tidelog_tests::broker::Broker;
use tidelog_tests::cluster::ClusterOptions;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, wait};

use super::RECOVERY_LIMIT;

const ORDINARY: &str = "ANONYMOUS";
/// All authorization errors.
const DENIALS: [ResponseError; 5] = [
    ResponseError::TopicAuthorizationFailed,
    ResponseError::GroupAuthorizationFailed,
    ResponseError::ClusterAuthorizationFailed,
    ResponseError::TransactionalIdAuthorizationFailed,
    ResponseError::DelegationTokenAuthorizationFailed,
];

/// Returns an ACL that allows the ordinary user `operation` on the named resource.
pub(super) fn allow(operation: Operation, kind: ResourceType, name: &str) -> Rule {
    Rule::allow(ORDINARY, operation, kind, NamePattern::Literal(name.into()))
}

/// Returns an ACL that allows the ordinary user `operation` on the cluster.
pub(super) fn allow_to_cluster(operation: Operation) -> Rule {
    Rule::allow_to_cluster(ORDINARY, operation)
}

type Ask = Box<dyn Fn(SocketAddr) -> LocalBoxFuture<'static, Result<i16>>>;

/// A request whose authorization depends on one ACL.
pub(super) struct Row {
    api: String,
    has: Vec<Rule>,
    lacks: Rule,
    denied: ResponseError,
    ask: Ask,
}

impl Row {
    /// Without the `required` ACL, the response to `request` has the error `denied`, which
    /// `error_code` extracts.
    pub(super) fn new<R>(
        (request, version): (R, i16),
        lacks: Rule,
        denied: ResponseError,
        place: fn(&R::Response) -> i16,
    ) -> Row
    where
        R: Request + Clone + 'static,
    {
        let api =
            ApiKey::try_from(R::KEY).map_or_else(|()| R::KEY.to_string(), |api| format!("{api:?}"));
        let ask = move |at| -> LocalBoxFuture<'static, Result<i16>> {
            let request = request.clone();
            Box::pin(async move {
                let answer = Wire::connect(at).await?.call(&request, version).await?;
                Ok(place(&answer))
            })
        };
        Row {
            api: format!("{api} v{version}"),
            has: Vec::new(),
            lacks,
            denied,
            ask: Box::new(ask),
        }
    }

    /// Sets the other ACLs that the request needs.
    pub(super) fn having<const N: usize>(mut self, rules: [Rule; N]) -> Row {
        self.has = rules.into();
        self
    }
}

pub(super) struct Secured {
    pub(super) cluster: Cluster,
    /// The super user.
    pub(super) root: Admin,
}

/// Adds a mutual TLS listener, which takes effect at the broker's next start.
fn add_listener(broker: &Broker, authority: &Authority) -> Result<SocketAddr> {
    // The broker's peer port is unused on this second loopback address.
    let encrypted = SocketAddr::from(([127, 0, 0, 2], broker.peer.port()));
    let keystore = broker.config_path.with_extension("pem");
    fs::write(&keystore, authority.certify("broker")?.keystore())?;
    let file = fs::read_to_string(&broker.config_path)?;
    let before = format!("listeners = \"{}\"\n", broker.kafka);
    ensure!(file.contains(&before), "{file}");
    let after = format!(
        "listeners = 'PLAINTEXT://{},SSL://{encrypted}'\n\
         ssl.keystore.type = 'PEM'\n\
         ssl.keystore.location = '{}'\n\
         ssl.truststore.type = 'PEM'\n\
         ssl.truststore.certificates = '''{}'''\n\
         ssl.client.auth = 'required'\n",
        broker.kafka,
        keystore.display(),
        authority.pem()
    );
    fs::write(&broker.config_path, file.replace(&before, &after))?;
    Ok(encrypted)
}

impl Secured {
    /// Starts one broker without any ACLs.
    pub(super) async fn start() -> Result<Secured> {
        let settings = [
            (
                "authorizer.class.name",
                "'org.apache.kafka.metadata.authorizer.StandardAuthorizer'",
            ),
            ("super.users", "'User:CN=root,O=Tests'"),
            ("offsets.topic.num.partitions", "1"),
            ("transaction.state.log.num.partitions", "1"),
        ];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let options = ClusterOptions {
            brokers: 1,
            settings: settings.into(),
            ..Default::default()
        };
        let mut cluster = Cluster::start_with(options).await?;
        let authority = Authority::new("CA")?;
        cluster.broker_mut(1).kill()?;
        let encrypted = add_listener(cluster.broker(1), &authority)?;
        cluster.restart(1).await?;
        let own = authority.certify("root")?;
        let authorities = authority.pem();
        let parts = [&authorities, &own.certificate, &own.key].map(|part| part.as_bytes());
        let tls = TlsConfig::with_identity(parts[0], parts[1], parts[2])?;
        let client = ClientConfig::new(&encrypted.to_string()).with_tls(tls);
        let root = Admin::new(client).await?;
        Ok(Secured { cluster, root })
    }

    /// Address of the plaintext listener, which the ordinary user connects to.
    pub(super) fn open(&self) -> SocketAddr {
        self.cluster.broker(1).kafka
    }

    /// Deletes the given ACLs.
    pub(super) async fn withdraw(&self, rules: &[Rule]) -> Result<()> {
        let filters: Vec<_> = rules.iter().map(RuleFilter::from).collect();
        let gone = self.root.delete_rules(&filters).await?;
        ensure!(
            gone.len() == rules.len(),
            "deleted {gone:?}, expected {rules:?}"
        );
        Ok(())
    }

    /// Checks that each request is denied, allowed once its required ACL exists, and denied again
    /// after that ACL is deleted.
    pub(super) async fn decides(&self, rows: Vec<Row>) -> Result<()> {
        for row in rows {
            self.root.create_rules(&row.has).await?;
            self.denies(&row, true).await?;
            let lacked = std::slice::from_ref(&row.lacks);
            self.root.create_rules(lacked).await?;
            self.denies(&row, false).await?;
            self.withdraw(lacked).await?;
            self.denies(&row, true).await?;
            self.withdraw(&row.has).await?;
        }
        Ok(())
    }

    /// Polls for the expected decision, because ACL changes take effect asynchronously.
    async fn denies(&self, row: &Row, denies: bool) -> Result<()> {
        let outcome = if denies { "denied" } else { "allowed" };
        let what = format!(
            "{} is {outcome} depending on the ACL {}",
            row.api, row.lacks
        );
        wait::until(&what, RECOVERY_LIMIT, async || {
            let told = (row.ask)(self.open()).await?;
            let is_denial = DENIALS.iter().any(|denial| denial.code() == told);
            let is_it = match denies {
                true => told == row.denied.code(),
                false => !is_denial,
            };
            ensure!(is_it, "error code is {told}");
            Ok(Some(()))
        })
        .await
    }
}

/// Both system calls are in systemd's `@resources` set. The last line that names a call takes
/// precedence.
#[test]
fn the_systemd_unit_allows_the_resource_calls_of_a_broker() {
    let unit = include_str!("../../../deploy/systemd/tidelog.service");
    let (_, later) = unit
        .split_once("@resources")
        .expect("the unit must deny @resources");
    let filters = later
        .lines()
        .filter_map(|l| l.strip_prefix("SystemCallFilter="));
    let allowed = filters.filter(|calls| !calls.starts_with('~'));
    let allowed: Vec<&str> = allowed.flat_map(str::split_whitespace).collect();
    for call in ["prlimit64", "setpriority"] {
        assert!(allowed.contains(&call), "{call}");
    }
}
