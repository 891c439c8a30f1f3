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
    AclBinding, AclBindingFilter, Admin, ClientConfig, NamePattern, Operation, ResourceType,
    TlsConfig,
};
use tidelog_test_certificates::TestCa;
use tidelog_tests::broker::Broker;
use tidelog_tests::cluster::ClusterOptions;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, wait};

use super::RECOVERY_TIMEOUT;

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
pub(super) fn allow(operation: Operation, kind: ResourceType, name: &str) -> AclBinding {
    AclBinding::allow(ORDINARY, operation, kind, NamePattern::Literal(name.into()))
}

/// Returns an ACL that allows the ordinary user `operation` on the cluster.
pub(super) fn allow_to_cluster(operation: Operation) -> AclBinding {
    AclBinding::allow_to_cluster(ORDINARY, operation)
}

type SendRequest = Box<dyn Fn(SocketAddr) -> LocalBoxFuture<'static, Result<i16>>>;

/// A request whose authorization depends on one ACL.
pub(super) struct AclCase {
    api: String,
    other_acls: Vec<AclBinding>,
    required: AclBinding,
    denied: ResponseError,
    send: SendRequest,
}

impl AclCase {
    /// Without the `required` ACL, the response to `request` has the error `denied`, which
    /// `error_code` extracts.
    pub(super) fn new<R>(
        (request, version): (R, i16),
        required: AclBinding,
        denied: ResponseError,
        error_code: fn(&R::Response) -> i16,
    ) -> AclCase
    where
        R: Request + Clone + 'static,
    {
        let api =
            ApiKey::try_from(R::KEY).map_or_else(|()| R::KEY.to_string(), |api| format!("{api:?}"));
        let send = move |address| -> LocalBoxFuture<'static, Result<i16>> {
            let request = request.clone();
            Box::pin(async move {
                let response = Wire::connect(address)
                    .await?
                    .call(&request, version)
                    .await?;
                Ok(error_code(&response))
            })
        };
        AclCase {
            api: format!("{api} v{version}"),
            other_acls: Vec::new(),
            required,
            denied,
            send: Box::new(send),
        }
    }

    /// Sets the other ACLs that the request needs.
    pub(super) fn with_acls<const N: usize>(mut self, acls: [AclBinding; N]) -> AclCase {
        self.other_acls = acls.into();
        self
    }
}

pub(super) struct SecuredCluster {
    pub(super) cluster: Cluster,
    /// The super user.
    pub(super) root: Admin,
}

/// Adds a mutual TLS listener, which takes effect at the broker's next start.
fn add_listener(broker: &Broker, ca: &TestCa) -> Result<SocketAddr> {
    // The broker's peer port is unused on this second loopback address.
    let encrypted = SocketAddr::from(([127, 0, 0, 2], broker.peer.port()));
    let keystore = broker.config_path.with_extension("pem");
    fs::write(&keystore, ca.certify("broker")?.keystore())?;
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
        ca.pem()
    );
    fs::write(&broker.config_path, file.replace(&before, &after))?;
    Ok(encrypted)
}

impl SecuredCluster {
    /// Starts one broker without any ACLs.
    pub(super) async fn start() -> Result<SecuredCluster> {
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
        let ca = TestCa::new("CA")?;
        cluster.broker_mut(1).kill()?;
        let encrypted = add_listener(cluster.broker(1), &ca)?;
        cluster.restart(1).await?;
        let identity = ca.certify("root")?;
        let ca_pem = ca.pem();
        let parts = [&ca_pem, &identity.certificate, &identity.key].map(|part| part.as_bytes());
        let tls = TlsConfig::with_identity(parts[0], parts[1], parts[2])?;
        let client = ClientConfig::new(&encrypted.to_string()).with_tls(tls);
        let root = Admin::new(client).await?;
        Ok(SecuredCluster { cluster, root })
    }

    /// Address of the plaintext listener, which the ordinary user connects to.
    pub(super) fn plaintext_address(&self) -> SocketAddr {
        self.cluster.broker(1).kafka
    }

    /// Deletes the given ACLs.
    pub(super) async fn delete_acls(&self, acls: &[AclBinding]) -> Result<()> {
        let filters: Vec<_> = acls.iter().map(AclBindingFilter::from).collect();
        let deleted = self.root.delete_acls(&filters).await?;
        ensure!(
            deleted.len() == acls.len(),
            "deleted {deleted:?}, expected {acls:?}"
        );
        Ok(())
    }

    /// Checks that each request is denied, allowed once its required ACL exists, and denied again
    /// after that ACL is deleted.
    pub(super) async fn check_cases(&self, cases: Vec<AclCase>) -> Result<()> {
        for case in cases {
            self.root.create_acls(&case.other_acls).await?;
            self.wait_for_decision(&case, true).await?;
            let required = std::slice::from_ref(&case.required);
            self.root.create_acls(required).await?;
            self.wait_for_decision(&case, false).await?;
            self.delete_acls(required).await?;
            self.wait_for_decision(&case, true).await?;
            self.delete_acls(&case.other_acls).await?;
        }
        Ok(())
    }

    /// Polls for the expected decision, because ACL changes take effect asynchronously.
    async fn wait_for_decision(&self, case: &AclCase, expect_denial: bool) -> Result<()> {
        let outcome = if expect_denial { "denied" } else { "allowed" };
        let what = format!(
            "{} is {outcome} depending on the ACL {}",
            case.api, case.required
        );
        wait::until(&what, RECOVERY_TIMEOUT, async || {
            let code = (case.send)(self.plaintext_address()).await?;
            let is_denial = DENIALS.iter().any(|denial| denial.code() == code);
            let is_expected = match expect_denial {
                true => code == case.denied.code(),
                false => !is_denial,
            };
            ensure!(is_expected, "error code is {code}");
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
