use super::*;
use crate::{Acks, Compression, GroupProtocol, Sasl};
use std::time::Duration;

fn java(text: &str) -> Properties {
    Properties::parse(Dialect::Java, text)
        .unwrap()
        .with("bootstrap.servers", "a:1")
}

fn rdkafka(text: &str) -> Properties {
    Properties::parse(Dialect::Librdkafka, text)
        .unwrap()
        .with("bootstrap.servers", "a:1")
}

fn classic(assignors: &[Assignor]) -> GroupProtocol {
    GroupProtocol::Classic {
        assignors: assignors.to_vec(),
    }
}

#[test]
fn each_dialect_keeps_the_defaults_that_decide_results() {
    let (java, rdkafka) = (java("group.id=g"), rdkafka("group.id=g"));
    assert!(matches!(
        java.producer().unwrap().partitioner,
        Partitioner::ByKey
    ));
    let partitioner = rdkafka.producer().unwrap().partitioner;
    assert!(matches!(
        partitioner,
        Partitioner::Rdkafka(RdkafkaPartitioner::ConsistentRandom)
    ));
    for (properties, isolation, second) in [
        (
            java,
            Isolation::ReadUncommitted,
            Assignor::CooperativeSticky,
        ),
        (rdkafka, Isolation::ReadCommitted, Assignor::RoundRobin),
    ] {
        let config = properties.consumer().unwrap();
        assert_eq!(
            (config.isolation, config.offset_reset),
            (isolation, OffsetReset::Latest)
        );
        assert_eq!(
            config.group.unwrap().protocol,
            classic(&[Assignor::Range, second])
        );
    }
}

#[test]
fn one_file_configures_every_role() {
    let properties = java(
        "\u{feff}client.id : shop\r\nacks=1\r\nlinger.ms=20 \r\nbatch.size=0\r\ncompression.type=zstd\r\n\
         compression.zstd.level=7\r\ncompression.gzip.level=1\r\ngroup.id=g\r\nclient.rack=east\r\n\
         session.timeout.ms=6000\r\nenable.auto.commit=FALSE\r\nauto.commit.interval.ms=1\r\n\
         partition.assignment.strategy=org.apache.kafka.clients.consumer.CooperativeStickyAssignor, \\\r\n  \
         org.apache.kafka.clients.consumer.RoundRobinAssignor\r\nclient.dns.lookup=use_all_dns_ips\r\n\
         key.serializer=org.apache.kafka.common.serialization.StringSerializer\r\n\
         schema.registry.url=https://r\r\nsecurity.protocol=SASL_PLAINTEXT\r\nsasl.mechanism=PLAIN\r\n\
         sasl.jaas.config=x.PlainLoginModule required username='ann' password='pw';\r\n",
    );
    let client = properties.client().unwrap();
    assert_eq!(client.client_id, "shop");
    assert!(
        matches!(client.sasl, Some(Sasl::Plain { user, password }) if user == "ann" && password == "pw")
    );
    let producer = properties.producer().unwrap();
    assert_eq!((producer.acks, producer.idempotent), (Acks::Leader, false));
    assert_eq!(
        (producer.linger, producer.batch_bytes),
        (Duration::from_millis(20), 1024)
    );
    assert_eq!(
        (producer.compression, producer.compression_level),
        (Compression::Zstd, Some(7))
    );
    let consumer = properties.consumer().unwrap();
    assert_eq!(consumer.rack.as_deref(), Some("east"));
    let group = consumer.group.unwrap();
    assert_eq!(
        (group.auto_commit, group.heartbeat_interval),
        (None, Duration::from_secs(2))
    );
    assert_eq!(
        group.protocol,
        classic(&[Assignor::CooperativeSticky, Assignor::RoundRobin])
    );
    assert_eq!(properties.share_consumer().unwrap().group_id, "g");
}

#[test]
fn librdkafkas_names_and_units_are_converted() {
    let properties = rdkafka(
        "queue.buffering.max.ms=0.5\nqueue.buffering.max.kbytes=2048\nmessage.timeout.ms=0\n\
         max.in.flight=1000000\npartitioner=fnv1a\ngroup.id=g\ngroup.protocol=consumer\n\
         group.remote.assignor=range\nauto.offset.reset=smallest\nsocket.keepalive.enable=true",
    );
    let producer = properties.producer().unwrap();
    assert_eq!(
        (producer.linger, producer.buffer_bytes),
        (Duration::from_micros(500), 2 << 20)
    );
    assert_eq!(
        (producer.delivery_timeout, producer.in_flight_max),
        (Duration::MAX, 5)
    );
    assert!(matches!(
        producer.partitioner,
        Partitioner::Rdkafka(RdkafkaPartitioner::Fnv1a)
    ));
    let consumer = properties.consumer().unwrap();
    assert_eq!(consumer.offset_reset, OffsetReset::Earliest);
    let assignor = Some("range".to_owned());
    assert_eq!(
        consumer.group.unwrap().protocol,
        GroupProtocol::Consumer { assignor }
    );
}

#[test]
fn a_property_that_would_be_ignored_harmfully_is_named_and_no_secret_is() {
    for (properties, expected) in [
        (
            java("enable.idempotance=true"),
            "\"enable.idempotance\" is unknown",
        ),
        (java("linger.ms=5s"), "linger.ms=5s: expected a number"),
        (java("linger.ms=-1"), "linger.ms=-1: expected a number"),
        (java("acks=2"), "acks=2: expected one of all"),
        (java("acks=1\nenable.idempotence=true"), "needs acks=all"),
        (java("acks=1\nretries=0"), "retries=0"),
        (
            java("partitioner.class=com.shop.ByCustomer"),
            "Partitioner::own",
        ),
        (
            java("value.serializer=io.confluent.KafkaAvroSerializer"),
            "value.serializer",
        ),
        (
            java("interceptor.classes=com.shop.Encrypt"),
            "interceptor.classes",
        ),
        (java("max.poll.records=1"), "next_record"),
        (java("max.block.ms=100"), "max.block.ms=100"),
        (
            java("acks=all\\\nsasl.jaas.config=SECRET"),
            "acks=allsasl.jaas.config:",
        ),
        (
            rdkafka(&format!(
                "security.protocol=ssl\nssl.ca.pem={}",
                "SECRET".repeat(10)
            )),
            "not PEM",
        ),
        (
            java("ssl.truststore.password=SECRET"),
            "without security.protocol",
        ),
        (
            java("security.protocol=SSL\nssl.enabled.protocols=TLSv1.3"),
            "ssl.enabled.protocols",
        ),
        (
            java("security.protocol=SASL_SSL\nsasl.password=SECRET"),
            "belongs to Dialect::Librdkafka",
        ),
        (
            java("ssl.keystore.key=-----BEGIN\nMIISECRET+a"),
            "does not begin with the name",
        ),
        (rdkafka("sasl.password=SECRET"), "without security.protocol"),
        (
            rdkafka("security.protocol=sasl_plaintext"),
            "sasl.mechanism=GSSAPI",
        ),
        (
            rdkafka("security.protocol=ssl\nenable.ssl.certificate.verification=0"),
            "ssl.ca.location",
        ),
        (
            rdkafka("security.protocol=ssl\nssl.crl.location=/crl"),
            "ssl.crl.location",
        ),
        (
            rdkafka("group.id=g\nenable.auto.offset.store=false"),
            "enable.auto.offset.store",
        ),
        (rdkafka("test.mock.num.brokers=3"), "TestCluster"),
        (rdkafka("acks: 1"), "does not begin with the name"),
    ] {
        let errors = [
            properties.client().err(),
            properties.producer().err(),
            properties.consumer().err(),
        ];
        let message = errors
            .into_iter()
            .flatten()
            .next()
            .expect(expected)
            .to_string();
        assert!(
            message.contains(expected) && !message.contains("SECRET"),
            "{message}"
        );
        assert!(!format!("{properties:?}").contains("SECRET"));
    }
}

#[test]
fn an_application_takes_out_its_own_properties() {
    let mut properties = java("shop.topic=orders");
    properties.client().unwrap_err();
    assert_eq!(properties.remove("shop.topic").as_deref(), Some("orders"));
    properties.client().unwrap();
}
