//! What each property does to a configuration. The rules of a table are applied in their order.

use crate::{
    Acks, Assignor, ClientConfig, Compression, ConsumerConfig, GroupConfig, GroupProtocol,
    Isolation, OffsetReset, Partitioner, ProducerConfig, RdkafkaPartitioner, ShareConfig,
};
use std::str::FromStr;
use std::time::Duration;

/// Fails with what the value should have been.
type Parsed<T> = Result<T, String>;

/// A property's names, and the function that applies its value.
pub(super) type Rule<T> = (&'static [&'static str], fn(&mut T, &str) -> Parsed<()>);

pub(super) const CLIENT: &[Rule<ClientConfig>] = &[
    (&["metadata.broker.list", "bootstrap.servers"], |c, v| {
        // The error for an address would show a line that a stray backslash has joined to it.
        require(!v.contains('='), "expected host:port, separated by commas")?;
        set(&mut c.bootstrap, Ok(ClientConfig::new(v).bootstrap))
    }),
    (&["client.id"], |c, v| {
        set(&mut c.client_id, Ok(v.to_owned()))
    }),
    (&["socket.connection.setup.timeout.ms"], |c, v| {
        set(&mut c.connect_timeout, timeout(v))
    }),
    (&["request.timeout.ms", "socket.timeout.ms"], |c, v| {
        set(&mut c.request_timeout, timeout(v))
    }),
    (&["default.api.timeout.ms"], |c, v| {
        set(&mut c.call_timeout, timeout(v))
    }),
    (&["metadata.max.age.ms"], |c, v| {
        set(&mut c.metadata_age_max, millis(v))
    }),
    // -1 and 0 turn off librdkafka's periodic refresh.
    (&["topic.metadata.refresh.interval.ms"], |c, v| match v {
        "-1" | "0" => Ok(()),
        _ => set(&mut c.metadata_age_max, millis(v)),
    }),
    (&["receive.message.max.bytes"], |c, v| {
        set(&mut c.response_bytes_max, number(v))
    }),
    (&["ssl.enabled.protocols"], |_, v| {
        let reason = "this client always allows TLSv1.2 and TLSv1.3";
        require(v.contains("TLSv1.2"), reason)
    }),
    (
        &[
            "ssl.cipher.suites",
            "ssl.curves.list",
            "ssl.sigalgs.list",
            "ssl.crl.location",
        ],
        |_, _| Err("this client would not enforce the restriction".to_owned()),
    ),
    (&["sasl.login.callback.handler.class"], |_, v| {
        let is_kafkas =
            v.starts_with("org.apache.kafka.") && v.ends_with(".OAuthBearerLoginCallbackHandler");
        require(
            is_kafkas,
            "this client runs no Java class; use Sasl::oauth_bearer",
        )
    }),
    (
        &[
            "interceptor.classes",
            "config.providers",
            "plugin.library.paths",
            "ssl.engine.factory.class",
            "sasl.client.callback.handler.class",
            "sasl.login.class",
        ],
        |_, _| Err("this client runs no plugins".to_owned()),
    ),
    (&["sasl.oauthbearer.grant.type"], |_, v| {
        require(
            v == "client_credentials",
            "this client has only the grant client_credentials",
        )
    }),
    (&["sasl.oauthbearer.extensions"], |_, _| {
        Err("this client sends no SASL extensions".to_owned())
    }),
    (&["test.mock.num.brokers"], |_, _| {
        Err("this client would use the real cluster; start a TestCluster".to_owned())
    }),
];

pub(super) const PRODUCER: &[Rule<ProducerConfig>] = &[
    (&["request.required.acks", "acks"], |c, v| {
        let acks = [
            ("all", Acks::All),
            ("-1", Acks::All),
            ("1", Acks::Leader),
            ("0", Acks::None),
        ];
        *c = c.clone().with_acks(one_of(v, &acks)?);
        Ok(())
    }),
    (&["enable.idempotence"], |c, v| {
        set(&mut c.idempotent, boolean(v))
    }),
    (&["message.send.max.retries", "retries"], |c, v| {
        let reason = "this producer retries until delivery.timeout.ms, which can duplicate records \
                      without enable.idempotence=true and acks=all";
        require(number::<u32>(v)? > 0 || c.idempotent, reason)
    }),
    (&["compression.codec", "compression.type"], |c, v| {
        set(
            &mut c.compression,
            one_of(v, &Compression::ALL.map(|it| (it.name(), it))),
        )
    }),
    (&["compression.level"], |c, v| level(c, c.compression, v)),
    (&["compression.gzip.level"], |c, v| {
        level(c, Compression::Gzip, v)
    }),
    (&["compression.zstd.level"], |c, v| {
        level(c, Compression::Zstd, v)
    }),
    (&["partitioner"], |c, v| {
        let named = RdkafkaPartitioner::from_name(v).map(Partitioner::Rdkafka);
        set(
            &mut c.partitioner,
            named.ok_or_else(|| "librdkafka has no such partitioner".to_owned()),
        )
    }),
    (&["partitioner.ignore.keys"], |c, v| match boolean(v)? {
        true => set(&mut c.partitioner, Ok(Partitioner::Sticky)),
        false => Ok(()),
    }),
    (&["partitioner.class"], |c, v| {
        let partitioner = match v.strip_prefix("org.apache.kafka.clients.producer.") {
            Some("RoundRobinPartitioner") => Ok(Partitioner::RoundRobin),
            Some("UniformStickyPartitioner") => Ok(Partitioner::Sticky),
            Some("internals.DefaultPartitioner") => Ok(Partitioner::ByKey),
            _ => Err("this client runs no Java class; use Partitioner::own".to_owned()),
        };
        set(&mut c.partitioner, partitioner)
    }),
    (&["batch.size"], |c, v| {
        set(&mut c.batch_bytes, buffer_size(v, 1))
    }),
    (&["queue.buffering.max.ms", "linger.ms"], |c, v| {
        set(&mut c.linger, millis(v))
    }),
    (&["buffer.memory"], |c, v| {
        set(&mut c.buffer_bytes, buffer_size(v, 1))
    }),
    (&["queue.buffering.max.kbytes"], |c, v| {
        set(&mut c.buffer_bytes, buffer_size(v, 1024))
    }),
    (&["message.max.bytes", "max.request.size"], |c, v| {
        c.request_bytes_max = buffer_size(v, 1)?;
        c.batch_bytes = c.batch_bytes.min(c.request_bytes_max);
        Ok(())
    }),
    (
        &["max.in.flight", "max.in.flight.requests.per.connection"],
        |c, v| {
            set(
                &mut c.in_flight_max,
                number(v).map(|count: usize| count.min(5)),
            )
        },
    ),
    // To librdkafka, 0 means no limit.
    (
        &["message.timeout.ms", "delivery.timeout.ms"],
        |c, v| match v {
            "0" => set(&mut c.delivery_timeout, Ok(Duration::MAX)),
            _ => set(&mut c.delivery_timeout, millis(v)),
        },
    ),
    (&["allow.auto.create.topics"], |c, v| {
        set(&mut c.create_topics, boolean(v))
    }),
    (&["max.block.ms"], |_, v| {
        let reason = "a send waits up to ClientConfig::call_timeout; remove the property, and cancel the send \
                      with a timeout";
        require(millis(v)? >= ClientConfig::new("").call_timeout, reason)
    }),
    (&["queuing.strategy"], |_, v| {
        require(v == "fifo", "this producer keeps the order of records")
    }),
    (&["transactional.id"], |c, v| {
        set(&mut c.transactional_id, Ok(Some(v.to_owned())))
    }),
    (&["transaction.timeout.ms"], |c, v| {
        set(&mut c.transaction_timeout, timeout(v))
    }),
    (
        &[
            "enable.gapless.guarantee",
            "transaction.two.phase.commit.enable",
        ],
        |_, v| require(!boolean(v)?, "this producer does not support it"),
    ),
    (&["key.serializer", "value.serializer"], |_, v| {
        passes_bytes(v)
    }),
];

pub(super) const CONSUMER: &[Rule<ConsumerConfig>] = &[
    (&["fetch.wait.max.ms", "fetch.max.wait.ms"], |c, v| {
        set(&mut c.wait_max, millis(v))
    }),
    (&["fetch.min.bytes"], |c, v| {
        set(&mut c.bytes_min, number(v))
    }),
    (&["fetch.max.bytes"], |c, v| {
        set(&mut c.bytes_max, buffer_size(v, 1))
    }),
    (
        &["fetch.message.max.bytes", "max.partition.fetch.bytes"],
        |c, v| set(&mut c.partition_bytes_max, buffer_size(v, 1)),
    ),
    (&["queued.max.messages.kbytes"], |c, v| {
        set(&mut c.prefetch_bytes_max, buffer_size(v, 1024))
    }),
    (&["auto.offset.reset"], |c, v| {
        use OffsetReset::{Earliest, Fail, Latest};
        let resets = [
            ("earliest", Earliest),
            ("latest", Latest),
            ("none", Fail),
            ("smallest", Earliest),
            ("beginning", Earliest),
            ("largest", Latest),
            ("end", Latest),
            ("error", Fail),
        ];
        set(&mut c.offset_reset, one_of(v, &resets))
    }),
    (&["isolation.level"], |c, v| {
        let levels = [
            ("read_committed", Isolation::ReadCommitted),
            ("read_uncommitted", Isolation::ReadUncommitted),
        ];
        set(&mut c.isolation, one_of(v, &levels))
    }),
    (&["client.rack"], |c, v| {
        set(&mut c.rack, Ok(Some(v.to_owned())))
    }),
    (&["max.poll.records"], |_, _| {
        Err("Consumer::next has no such limit; remove the property, and call Consumer::next_record, \
             which counts as a poll for each record".to_owned())
    }),
    (&["exclude.internal.topics"], |_, v| {
        require(boolean(v)?, "a pattern never matches an internal topic")
    }),
    (&["topic.blacklist"], |_, _| {
        Err("this consumer would read these topics; narrow its pattern".to_owned())
    }),
    (&["key.deserializer", "value.deserializer"], |_, v| {
        passes_bytes(v)
    }),
];

pub(super) const GROUP: &[Rule<GroupConfig>] = &[
    (&["group.instance.id"], |c, v| {
        set(&mut c.instance_id, Ok(Some(v.to_owned())))
    }),
    (&["partition.assignment.strategy"], |c, v| {
        let assignors = v.split(',').map(assignor).collect::<Parsed<_>>();
        set(
            &mut c.protocol,
            assignors.map(|assignors| GroupProtocol::Classic { assignors }),
        )
    }),
    (&["group.protocol"], |c, v| {
        let protocols = [
            ("classic", c.protocol.clone()),
            ("consumer", GroupProtocol::Consumer { assignor: None }),
        ];
        set(&mut c.protocol, one_of(v, &protocols))
    }),
    (&["group.remote.assignor"], |c, v| match &mut c.protocol {
        GroupProtocol::Consumer { assignor } => set(assignor, Ok(Some(v.to_owned()))),
        GroupProtocol::Classic { .. } => Err("needs group.protocol=consumer".to_owned()),
    }),
    (&["session.timeout.ms"], |c, v| {
        *c = c.clone().with_session_timeout(timeout(v)?);
        Ok(())
    }),
    (&["heartbeat.interval.ms"], |c, v| {
        set(&mut c.heartbeat_interval, timeout(v))
    }),
    (&["max.poll.interval.ms"], |c, v| {
        set(&mut c.max_poll_interval, timeout(v))
    }),
    (&["enable.auto.commit"], |c, v| match boolean(v)? {
        true => Ok(()),
        false => set(&mut c.auto_commit, Ok(None)),
    }),
    // With 0, librdkafka never commits, and Java commits in every poll.
    (&["auto.commit.interval.ms"], |c, v| {
        match &mut c.auto_commit {
            Some(interval) => set(interval, timeout(v)),
            None => Ok(()),
        }
    }),
    (&["group.protocol.type"], |_, v| {
        require(
            v == "consumer",
            "this client joins only groups of consumers",
        )
    }),
    (&["enable.auto.offset.store"], |c, v| {
        let reason = "a record is committed once the next one is requested; set \
                      enable.auto.commit=false, and commit other offsets with a Committer";
        require(boolean(v)? || c.auto_commit.is_none(), reason)
    }),
];

pub(super) const SHARE: &[Rule<ShareConfig>] = &[
    (&["fetch.wait.max.ms", "fetch.max.wait.ms"], |c, v| {
        set(&mut c.wait_max, millis(v))
    }),
    (&["fetch.max.bytes"], |c, v| {
        set(&mut c.bytes_max, buffer_size(v, 1))
    }),
    (&["max.poll.records"], |c, v| {
        set(&mut c.records_max, number(v))
    }),
    (&["share.acquire.mode"], |c, v| {
        set(
            &mut c.strict,
            one_of(v, &[("batch_optimized", false), ("record_limit", true)]),
        )
    }),
    (&["share.acknowledgement.mode"], |_, v| {
        require(
            v.eq_ignore_ascii_case("explicit"),
            "a Job is redelivered unless it is acknowledged; a Worker does that",
        )
    }),
    (&["isolation.level", "auto.offset.reset"], |_, _| {
        Err("a share group has this setting on the cluster, with the prefix `share.`".to_owned())
    }),
    (&["key.deserializer", "value.deserializer"], |_, v| {
        passes_bytes(v)
    }),
];

/// Whether any table has a rule for the property.
pub(super) fn has_rule(name: &str) -> bool {
    fn has<T>(rules: &[Rule<T>], name: &str) -> bool {
        rules.iter().any(|(names, _)| names.contains(&name))
    }
    has(CLIENT, name)
        || has(PRODUCER, name)
        || has(CONSUMER, name)
        || has(GROUP, name)
        || has(SHARE, name)
}

fn set<T>(field: &mut T, value: Parsed<T>) -> Parsed<()> {
    *field = value?;
    Ok(())
}

fn require(holds: bool, reason: &str) -> Parsed<()> {
    if holds {
        Ok(())
    } else {
        Err(reason.to_owned())
    }
}

fn number<T: FromStr>(value: &str) -> Parsed<T> {
    value
        .parse()
        .map_err(|_| "expected a whole number".to_owned())
}

/// Any size in the range of the client's buffers has the same effect on the records.
fn buffer_size(value: &str, unit_bytes: usize) -> Parsed<usize> {
    Ok(number::<usize>(value)?
        .saturating_mul(unit_bytes)
        .clamp(1 << 10, 1 << 30))
}

/// librdkafka allows fractions.
fn millis(value: &str) -> Parsed<Duration> {
    let nanos = value.parse::<f64>().ok().map(|ms| (ms * 1e6).round());
    let nanos = nanos.filter(|nanos| nanos.is_finite() && *nanos >= 0.0);
    let duration = nanos.map(|nanos| Duration::from_nanos(nanos as u64));
    duration.ok_or_else(|| "expected a number of milliseconds".to_owned())
}

fn timeout(value: &str) -> Parsed<Duration> {
    let timeout = millis(value)?;
    require(!timeout.is_zero(), "must be more than 0").map(|()| timeout)
}

pub(super) fn boolean(value: &str) -> Parsed<bool> {
    one_of(
        value,
        &[("true", true), ("false", false), ("1", true), ("0", false)],
    )
}

pub(super) fn one_of<T: Clone>(value: &str, choices: &[(&str, T)]) -> Parsed<T> {
    let found = choices
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(value));
    found.map(|(_, choice)| choice.clone()).ok_or_else(|| {
        let names = Vec::from_iter(choices.iter().map(|(name, _)| *name));
        format!("expected one of {}", names.join(", "))
    })
}

/// Sets the level if it is that of the producer's codec. -1 is the default of gzip, and of librdkafka.
fn level(config: &mut ProducerConfig, codec: Compression, value: &str) -> Parsed<()> {
    let level: i32 = number(value)?;
    if let Some(levels) = codec
        .levels()
        .filter(|_| config.compression == codec && level != -1)
    {
        config.compression_level = Some(level.min(*levels.end()));
    }
    Ok(())
}

fn assignor(name: &str) -> Parsed<Assignor> {
    let name = name.trim();
    let class = name.strip_prefix("org.apache.kafka.clients.consumer.");
    let name = class
        .and_then(|class| class.strip_suffix("Assignor"))
        .unwrap_or(name);
    let is_named = |it: &Assignor| {
        it.name()
            .replace('-', "")
            .eq_ignore_ascii_case(&name.replace('-', ""))
    };
    let reason = "expected Kafka's range, roundrobin, sticky or cooperative-sticky; use Assignor::Own for another";
    Assignor::ALL
        .into_iter()
        .find(is_named)
        .ok_or_else(|| reason.to_owned())
}

/// Accepts the serializers and deserializers that leave bytes and text as they are.
fn passes_bytes(class: &str) -> Parsed<()> {
    let name = class.strip_prefix("org.apache.kafka.common.serialization.");
    require(
        name.is_some_and(|name| name.starts_with("Byte") || name.starts_with("String")),
        "this client passes bytes; remove the property, and convert them in the application",
    )
}
