//! The properties that have no rule, and the check that a name is known.

use super::{Dialect, rules};

/// Read directly, in both dialects.
const SHARED: &str = "\
    group.id security.protocol sasl.mechanism sasl.oauthbearer.token.endpoint.url sasl.oauthbearer.scope \
    sasl.oauthbearer.client.credentials.client.id sasl.oauthbearer.client.credentials.client.secret \
    ssl.key.password ssl.keystore.location ssl.keystore.password ssl.endpoint.identification.algorithm";

/// Read directly, in one dialect.
const JAVA: &str = "\
    sasl.jaas.config ssl.truststore.location ssl.truststore.password ssl.truststore.certificates \
    ssl.keystore.key ssl.keystore.certificate.chain";
const LIBRDKAFKA: &str = "\
    sasl.mechanisms sasl.username sasl.password sasl.oauthbearer.method sasl.oauthbearer.client.id \
    sasl.oauthbearer.client.secret https.ca.location ssl.ca.location ssl.ca.pem ssl.certificate.location \
    ssl.certificate.pem ssl.key.location ssl.key.pem enable.ssl.certificate.verification";

/// They tune another client's buffers, sockets, pauses, logs or metrics, or ask for what this client does
/// anyway. A name that ends with a dot stands for all that begin with it.
const IGNORED: &str = "\
    api.version. auto.commit.enable auto.include.jmx.reporter basic.auth. batch.num.messages bearer.auth. \
    broker.address.family broker.address.ttl broker.version.fallback check.crcs client.dns.lookup \
    client.software. compression.lz4.level connections.max.idle.ms consume.callback.max.messages \
    coordinator.query.interval.ms debug delivery.report.only.error enable.metrics.push \
    enable.partition.eof enable.random.seed enable.sparse.connections fetch.error.backoff.ms \
    fetch.queue.backoff.ms internal.termination.signal log. log_level message.copy.max.bytes \
    metadata.max.idle.ms metadata.recovery. metric.reporters metrics. offset.store.method \
    partitioner.adaptive.partitioning.enable partitioner.availability.timeout.ms \
    queue.buffering.backpressure.threshold queue.buffering.max.messages queued.min.messages \
    receive.buffer.bytes reconnect.backoff. retry.backoff. sasl.kerberos. sasl.login.connect.timeout.ms \
    sasl.login.read.timeout.ms sasl.login.refresh. sasl.login.retry. schema.registry. send.buffer.bytes \
    socket.blocking.max.ms socket.connection.setup.timeout.max.ms socket.keepalive.enable socket.max.fails \
    socket.nagle.disable socket.receive.buffer.bytes socket.send.buffer.bytes ssl.keymanager.algorithm \
    ssl.keystore.type ssl.protocol ssl.trustmanager.algorithm ssl.truststore.type statistics.interval.ms \
    sticky.partitioning.linger.ms topic.metadata.propagation.max.ms topic.metadata.refresh.fast. \
    topic.metadata.refresh.sparse";

fn has(list: &str, name: &str) -> bool {
    list.split(' ')
        .any(|entry| name == entry || (entry.ends_with('.') && name.starts_with(entry)))
}

impl Dialect {
    /// Whether this property of TLS or SASL exists only in this dialect.
    #[doc(hidden)]
    pub fn alone_has(self, name: &str) -> bool {
        has(
            if self == Dialect::Java {
                JAVA
            } else {
                LIBRDKAFKA
            },
            name,
        )
    }
}

/// Whether the property only has an effect with TLS or SASL.
pub(super) fn needs_security_protocol(name: &str) -> bool {
    (name.starts_with("ssl.") || name.starts_with("sasl.")) && !has(IGNORED, name)
}

/// Fails if the property would be ignored although it is not known to be harmless.
pub(super) fn check(name: &str, dialect: Dialect) -> Result<(), String> {
    if rules::has_rule(name) || has(SHARED, name) || dialect.alone_has(name) || has(IGNORED, name) {
        return Ok(());
    }
    let mut dialects = [Dialect::Java, Dialect::Librdkafka].into_iter();
    if let Some(other) = dialects.find(|other| other.alone_has(name)) {
        return Err(format!(
            "{name} belongs to Dialect::{other:?}, not to Dialect::{dialect:?}"
        ));
    }
    // A line of a key or a password whose continuation is broken looks like a property.
    let is_name = name.len() < 80
        && name
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b"._-".contains(&b));
    Err(match is_name {
        true => format!(
            "{name:?} is unknown or unsupported; correct it, or take it out with Properties::remove"
        ),
        false => {
            "a line does not begin with the name of a property; write name=value, in lower case"
                .to_owned()
        }
    })
}
