//! How a program reaches a cluster.

use std::fmt::Debug;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tidelog_client::*;

use super::any;

fn shared_between_threads<T: Send + Sync + Debug + 'static>() {}

fn types() {
    shared_between_threads::<Admin>();
    shared_between_threads::<ClientConfig>();
    shared_between_threads::<Error>();
    shared_between_threads::<Producer>();
    shared_between_threads::<Record>();
    fn sent_to_threads<T: Send>() {}
    sent_to_threads::<Consumer>();
    sent_to_threads::<DeadLetters>();
    sent_to_threads::<Transaction>();
}

fn client_config(config: ClientConfig) -> Result<()> {
    let _: ClientConfig = ClientConfig::new("localhost:9092")
        .with_client_id("id")
        .with_retry(any::<RetryPolicy>())
        .with_call_timeout(Duration::ZERO)
        .with_request_timeout(Duration::ZERO)
        .with_unknown_topic_timeout(Duration::ZERO)
        .with_tls(any::<TlsConfig>())
        .with_connector(any::<Arc<dyn Connector>>())
        .with_sasl(any::<Sasl>())
        .clone();
    config.check()?;
    let _: Vec<String> = config.bootstrap;
    let _: String = config.client_id;
    let _: Duration = config.connect_timeout;
    let _: Duration = config.request_timeout;
    let _: Duration = config.metadata_timeout;
    let _: Duration = config.call_timeout;
    let _: Duration = config.unknown_topic_timeout;
    let _: RetryPolicy = config.retry;
    let _: Duration = config.metadata_age_max;
    let _: usize = config.response_bytes_max;
    let _: Option<TlsConfig> = config.tls;
    let _: Option<Sasl> = config.sasl;
    let _: Option<Arc<dyn Connector>> = config.connector;
    Ok(())
}

fn security() -> Result<()> {
    let pem: &[u8] = any();
    let _: TlsConfig = TlsConfig::trusting(pem)?;
    let _: TlsConfig = TlsConfig::with_identity(pem, pem, pem)?;
    let _: Sasl = Sasl::plain("user", String::from("password"));
    let _: Sasl = Sasl::scram(ScramHash::Sha256, "user", "password");
    let _: Sasl = Sasl::scram(ScramHash::Sha512, "user", "password");
    let _: Sasl = Sasl::oauth_bearer(async || Ok(String::from("token")));
    Ok(())
}

#[derive(Debug)]
struct Hook;

impl WaitHook for Hook {
    fn patience(&self) -> Duration {
        Duration::ZERO
    }

    fn waits(&self, _waited: Duration, _cause: &Error) {}
}

fn waits_and_credentials(config: ClientConfig) -> Result<()> {
    let _: Option<Arc<dyn WaitHook>> = config.with_wait_hook(Arc::new(Hook)).wait_hook;
    let builder: TlsBuilder = TlsConfig::builder()
        .authorities("pem")
        .identity("chain", "key");
    let _: TlsConfig = builder.any_host().build()?;
    let _: Sasl = Sasl::delegation_token(ScramHash::Sha256, "id", b"hmac");
    let _: Sasl = Sasl::tokens(TokenSource::File(PathBuf::new()));
    let _ = TokenSource::Command(String::new());
    let _ = TokenSource::ClientCredentials(ClientCredentials::new("url", "client", "secret"));
    let value: ClientCredentials = any();
    let _: String = value.url;
    let _: String = value.client;
    let _: String = value.secret;
    let _: Option<String> = value.scope;
    let _: Option<PathBuf> = value.authorities;
    Ok(())
}

#[derive(Debug)]
struct OwnConnector;

impl Connector for OwnConnector {
    fn connect(&self, _address: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async { Ok(Box::new(tokio::io::duplex(1).0) as Box<dyn ByteStream>) })
    }
}

async fn retry_policy(policy: RetryPolicy) -> Result<()> {
    let _: [RetryPolicy; 5] = [
        RetryPolicy::never(),
        RetryPolicy::immediate(),
        RetryPolicy::fixed(Duration::ZERO),
        RetryPolicy::incremental(Duration::ZERO, Duration::ZERO, Duration::ZERO),
        RetryPolicy::exponential(Duration::ZERO, Duration::ZERO),
    ];
    let policy: RetryPolicy = policy
        .with_factor(2.0)
        .with_jitter(0.5)
        .with_tries(3)
        .with_time(Duration::ZERO);
    let _: Option<Duration> = policy.time();
    let mut pauses: Pauses = policy.pauses();
    pauses.reset();
    let _: Option<Duration> = pauses.next();
    let _: u8 = policy.run("what", async || Ok(1)).await?;
    let again = |_: &Error| true;
    let _: u8 = policy.run_if("what", again, async || Ok(1)).await?;
    Ok(())
}
