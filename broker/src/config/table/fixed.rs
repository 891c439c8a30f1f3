//! Settings of brokers that need a restart.

use super::entries::{fixed, settings};
use super::{
    ACL_AUTHORIZER, COUNT, DELIVERIES, Kind, NOT_NEGATIVE, OR_NONE, PEER_PROTOCOLS, POSITIVE,
    STANDARD_AUTHORIZER, STORES, Setting,
};
use crate::config::Secret;

settings! {
    /// Settings that a broker has from its start on: from its file, the environment and `--set`.
    FixedValues, FIXED: Setting = fixed;

    /// what clients of each listener are told to connect to; for one that is left out: its own
    /// address, or where that is every address of the machine and none is given, the host that
    /// other brokers use
    advertised_listeners: String = "", Kind::Advertised, "advertised.listeners";

    /// with access control, what no rule is for is everybody's
    allow_everyone_if_no_acl_found: bool = false, Kind::Bool, "allow.everyone.if.no.acl.found";

    /// the audit log also has what users were allowed to do
    audit_log_allowed: bool = false, Kind::Bool, "audit.log.allowed";

    /// file of the [audit log](security.md#audit-log), which may be renamed at any time; none:
    /// the broker's own log has it
    audit_log_file: String = "", Kind::Text, "audit.log.file";

    /// serve no requests while the audit log cannot be written; otherwise events are lost and
    /// counted
    audit_log_required: bool = false, Kind::Bool, "audit.log.required";

    /// turns access control on, as Kafka's own class: [rules](security.md#rules)
    authorizer_class_name: String = "", Kind::Word(&["", STANDARD_AUTHORIZER, ACL_AUTHORIZER]),
        "authorizer.class.name";

    /// a Metadata request for an unknown topic creates it
    auto_create_topics_enable: bool = true, Kind::Bool, "auto.create.topics.enable";

    /// leadership goes back to the preferred replica, see `leader.imbalance.check.interval.seconds`
    auto_leader_rebalance_enable: bool = true, Kind::Bool, "auto.leader.rebalance.enable";

    /// unique in the cluster; belongs to the data folder
    broker_id: i32 = 1, Kind::Int(0, i32::MAX as i64), "broker.id";

    /// rack or zone of this broker: replicas are spread over racks, consumers fetch from their own
    broker_rack: String = "", Kind::Text, "broker.rack";

    /// whoever cannot log in hears of it so late, which makes guessing slow
    connection_failed_authentication_delay_ms: u64 = 100, Kind::Int(0, 600_000),
        "connection.failed.authentication.delay.ms";

    /// a client connection silent for this long is closed
    connections_max_idle_ms: Option<u64> = 600000, OR_NONE, "connections.max.idle.ms";

    /// how long a login holds: until then clients log in again on the same connection, and those
    /// that do not are cut off; 0: as long as the connection, or the token that it was done with
    connections_max_reauth_ms: u64 = 0, NOT_NEGATIVE, "connections.max.reauth.ms";

    /// the [console](console.md) for browsers at `http.listener`, below `/ui/`
    console_enable: bool = true, Kind::Bool, "console.enable";

    /// names by which browsers reach the console, such as that of a proxy in front of it; without
    /// logins it answers to this machine's addresses only, and to these
    console_hosts: String = "", Kind::List, "console.hosts";

    /// as quota.window.num, for partitions that are made and deleted
    controller_quota_window_num: u64 = 11, COUNT, "controller.quota.window.num";

    /// as quota.window.size.seconds, for partitions that are made and deleted
    controller_quota_window_size_seconds: u64 = 1, COUNT, "controller.quota.window.size.seconds";

    /// folder of everything this broker stores
    data_dir: String = "./tidelog-data/1", Kind::Text, "data.dir";

    /// replicas of a topic created without a number
    default_replication_factor: i16 = 1, Kind::Int(1, i16::MAX as i64),
        "default.replication.factor";

    /// pause between looks for delegation tokens whose time is over
    delegation_token_expiry_check_interval_ms: u64 = 3600000, POSITIVE,
        "delegation.token.expiry.check.interval.ms";

    /// how long a delegation token is good before somebody has to renew it
    delegation_token_expiry_time_ms: i64 = 86400000, POSITIVE, "delegation.token.expiry.time.ms";

    /// how long a delegation token can be renewed
    delegation_token_max_lifetime_ms: i64 = 604800000, POSITIVE, "delegation.token.max.lifetime.ms";

    /// what passwords of delegation tokens are made of: the same on all brokers, and long; empty:
    /// there are no [tokens](security.md#delegation-tokens)
    delegation_token_secret_key: Secret = "", Kind::Secret, "delegation.token.secret.key";

    /// below this much free space producers get a retriable storage error; below twice as much old
    /// segments are looked for at once
    disk_reserve_bytes: u64 = 67108864, NOT_NEGATIVE, "disk.reserve.bytes";

    /// NAME:PASSWORD of a user who is made when the cluster has none: the way in to a cluster with
    /// a [login](security.md#logins)
    first_user: Secret = "", Kind::Secret, "first.user";

    /// assignors that members of consumer groups may ask for; the first is the default
    group_consumer_assignors: String = "uniform,range", Kind::SomeWords(&["range", "uniform"]),
        "group.consumer.assignors";

    /// how often members of consumer groups send heartbeats
    group_consumer_heartbeat_interval_ms: i32 = 5000, COUNT, "group.consumer.heartbeat.interval.ms";

    /// upper bound of the assignment interval, for groups' own configs too
    group_consumer_max_assignment_interval_ms: i32 = 15000, Kind::Int(0, i32::MAX as i64),
        "group.consumer.max.assignment.interval.ms";

    /// upper bound of the heartbeat interval, for groups' own configs too
    group_consumer_max_heartbeat_interval_ms: i32 = 15000, COUNT,
        "group.consumer.max.heartbeat.interval.ms";

    /// upper bound of the session timeout, for groups' own configs too
    group_consumer_max_session_timeout_ms: i32 = 60000, COUNT,
        "group.consumer.max.session.timeout.ms";

    /// most members of a consumer group
    group_consumer_max_size: usize = 2147483647, COUNT, "group.consumer.max.size";

    /// which way a group with members may change between the classic and the consumer protocol
    group_consumer_migration_policy: String =
        "bidirectional", Kind::Word(&["bidirectional", "downgrade", "upgrade", "disabled"]),
        "group.consumer.migration.policy";

    /// lower bound of the assignment interval, for groups' own configs too
    group_consumer_min_assignment_interval_ms: i32 = 0, Kind::Int(0, i32::MAX as i64),
        "group.consumer.min.assignment.interval.ms";

    /// lower bound of the heartbeat interval, for groups' own configs too
    group_consumer_min_heartbeat_interval_ms: i32 = 5000, COUNT,
        "group.consumer.min.heartbeat.interval.ms";

    /// lower bound of the session timeout, for groups' own configs too
    group_consumer_min_session_timeout_ms: i32 = 45000, COUNT,
        "group.consumer.min.session.timeout.ms";

    /// a member of a consumer group silent for this long is removed
    group_consumer_session_timeout_ms: i32 = 45000, COUNT, "group.consumer.session.timeout.ms";

    /// how long the first rebalance of an empty group waits for more members
    group_initial_rebalance_delay_ms: i64 = 3000, Kind::Int(0, i32::MAX as i64),
        "group.initial.rebalance.delay.ms";

    /// longest session timeout a member may ask for
    group_max_session_timeout_ms: i32 = 1800000, COUNT, "group.max.session.timeout.ms";

    /// most members of a classic group
    group_max_size: usize = 2147483647, COUNT, "group.max.size";

    /// shortest session timeout a member may ask for
    group_min_session_timeout_ms: i32 = 6000, COUNT, "group.min.session.timeout.ms";

    /// who decides which member of a share group reads which partitions
    group_share_assignors: String = "simple", Kind::SomeWords(&["simple"]),
        "group.share.assignors";

    /// how often a record is handed out to members of share groups before it is given up; -1: no limit
    group_share_delivery_count_limit: i32 = 5, DELIVERIES,
        "group.share.delivery.count.limit";

    /// how often members of share groups send heartbeats
    group_share_heartbeat_interval_ms: i32 = 5000, COUNT,
        "group.share.heartbeat.interval.ms";

    /// upper bound of the assignment interval, for groups' own configs too
    group_share_max_assignment_interval_ms: i32 = 15000, Kind::Int(0, i32::MAX as i64),
        "group.share.max.assignment.interval.ms";

    /// upper bound of the heartbeat interval, for groups' own configs too
    group_share_max_heartbeat_interval_ms: i32 = 15000, COUNT,
        "group.share.max.heartbeat.interval.ms";

    /// upper bound of the records under way, for groups' own configs too
    group_share_max_partition_max_record_locks: i32 = 10000, COUNT,
        "group.share.max.partition.max.record.locks";

    /// upper bound of the locks' duration, for groups' own configs too
    group_share_max_record_lock_duration_ms: i32 = 60000, COUNT,
        "group.share.max.record.lock.duration.ms";

    /// upper bound of the session timeout, for groups' own configs too
    group_share_max_session_timeout_ms: i32 = 60000, COUNT,
        "group.share.max.session.timeout.ms";

    /// most sessions of members of share groups at this broker
    group_share_max_share_sessions: usize = 2000, COUNT,
        "group.share.max.share.sessions";

    /// most members of a share group
    group_share_max_size: usize = 200, COUNT,
        "group.share.max.size";

    /// lower bound of the assignment interval, for groups' own configs too
    group_share_min_assignment_interval_ms: i32 = 0, Kind::Int(0, i32::MAX as i64),
        "group.share.min.assignment.interval.ms";

    /// lower bound of the heartbeat interval, for groups' own configs too
    group_share_min_heartbeat_interval_ms: i32 = 5000, COUNT,
        "group.share.min.heartbeat.interval.ms";

    /// lower bound of the records under way, for groups' own configs too
    group_share_min_partition_max_record_locks: i32 = 100, COUNT,
        "group.share.min.partition.max.record.locks";

    /// lower bound of the locks' duration, for groups' own configs too
    group_share_min_record_lock_duration_ms: i32 = 15000, COUNT,
        "group.share.min.record.lock.duration.ms";

    /// lower bound of the session timeout, for groups' own configs too
    group_share_min_session_timeout_ms: i32 = 45000, COUNT,
        "group.share.min.session.timeout.ms";

    /// records of one partition that may be with members of a share group, or wait to be handed out again
    group_share_partition_max_record_locks: i32 = 2000, COUNT,
        "group.share.partition.max.record.locks";

    /// for how long a record is with one member of a share group
    group_share_record_lock_duration_ms: i32 = 30000, COUNT,
        "group.share.record.lock.duration.ms";

    /// a member of a share group silent for this long is removed
    group_share_session_timeout_ms: i32 = 45000, COUNT,
        "group.share.session.timeout.ms";

    /// assignors that streams groups may ask for; the first is the default
    group_streams_assignors: String = "sticky", Kind::SomeWords(&["sticky"]),
        "group.streams.assignors";

    /// how often members of streams groups send heartbeats
    group_streams_heartbeat_interval_ms: i32 = 5000, COUNT, "group.streams.heartbeat.interval.ms";

    /// how long the first assignment of an empty streams group waits for more members
    group_streams_initial_rebalance_delay_ms: i32 = 3000, Kind::Int(0, i32::MAX as i64),
        "group.streams.initial.rebalance.delay.ms";

    /// upper bound of the assignment interval, for groups' own configs too
    group_streams_max_assignment_interval_ms: i32 = 15000, Kind::Int(0, i32::MAX as i64),
        "group.streams.max.assignment.interval.ms";

    /// upper bound of the heartbeat interval, for groups' own configs too
    group_streams_max_heartbeat_interval_ms: i32 = 15000, COUNT,
        "group.streams.max.heartbeat.interval.ms";

    /// upper bound of the session timeout, for groups' own configs too
    group_streams_max_session_timeout_ms: i32 = 60000, COUNT,
        "group.streams.max.session.timeout.ms";

    /// most members of a streams group: each thread of an application is one
    group_streams_max_size: usize = 2147483647, COUNT, "group.streams.max.size";

    /// upper bound of the standby replicas, for groups' own configs too
    group_streams_max_standby_replicas: i32 = 2, Kind::Int(0, i32::MAX as i64),
        "group.streams.max.standby.replicas";

    /// lower bound of the assignment interval, for groups' own configs too
    group_streams_min_assignment_interval_ms: i32 = 0, Kind::Int(0, i32::MAX as i64),
        "group.streams.min.assignment.interval.ms";

    /// lower bound of the heartbeat interval, for groups' own configs too
    group_streams_min_heartbeat_interval_ms: i32 = 5000, COUNT,
        "group.streams.min.heartbeat.interval.ms";

    /// lower bound of the session timeout, for groups' own configs too
    group_streams_min_session_timeout_ms: i32 = 45000, COUNT,
        "group.streams.min.session.timeout.ms";

    /// how many other instances keep a copy of a task's state, to take over without restoring it
    group_streams_num_standby_replicas: i32 = 0, Kind::Int(0, i32::MAX as i64),
        "group.streams.num.standby.replicas";

    /// a member of a streams group silent for this long is removed
    group_streams_session_timeout_ms: i32 = 45000, COUNT, "group.streams.session.timeout.ms";

    /// an HTTP connection is closed when it has sent no complete request header or body for this
    /// long; responses in progress, such as the console's live streams, are not limited
    http_connections_max_idle_ms: u64 = 30000, Kind::Int(100, 86_400_000),
        "http.connections.max.idle.ms";

    /// where /healthz, /readyz and /metrics are served
    http_listener: String = "127.0.0.1:9292", Kind::Listener, "http.listener";

    /// most connections to `http.listener`; at the limit a new one replaces an idle one
    http_max_connections: usize = 256, COUNT, "http.max.connections";

    /// with it /metrics takes a password: [metrics](security.md#metrics)
    http_password: Secret = "", Kind::Secret, "http.password";

    /// tell /metrics to those only who ask by https, with `http.ssl.…` in place of the broker's
    /// `ssl.…`; `http.ssl.client.auth` is whether their certificates count beside the password
    /// (`requested`) or are needed (`required`)
    http_tls: bool = false, Kind::Bool, "http.tls";

    /// whose the password is
    http_user: String = "metrics", Kind::Text, "http.user";

    /// PEM file with the authorities by which servers at `https:` addresses are trusted; empty:
    /// those of the system
    https_ca_location: String = "", Kind::Text, "https.ca.location";

    /// accepted for compatibility: brokers reach each other by `peer.listener`
    inter_broker_listener_name: String = "", Kind::Text, "inter.broker.listener.name";

    /// write the journal around the page cache, where the file system allows it
    journal_direct_io: bool = true, Kind::Bool, "journal.direct.io";

    /// size of a journal file
    journal_file_bytes: u64 = 67108864, Kind::Int(65536, 1 << 34), "journal.file.bytes";

    /// where so many bytes of a partition wait for the disk, its batches are written to the segment
    /// only, and the journal refers to them; 0: never
    journal_reference_bytes: usize = 65536, Kind::Int(0, 1 << 34), "journal.reference.bytes";

    /// leadership goes back to the preferred replicas when no broker has come or gone for this long
    leader_imbalance_check_interval_seconds: u64 = 30, Kind::Int(1, 86_400),
        "leader.imbalance.check.interval.seconds";

    /// what each name in `listeners` speaks, as NAME:PROTOCOL: PLAINTEXT, SSL, SASL_PLAINTEXT or
    /// SASL_SSL, where SASL is a [login](security.md#logins)
    listener_security_protocol_map: String =
        "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL", Kind::List,
        "listener.security.protocol.map";

    /// where Kafka clients are served; `0.0.0.0:9092`: at every address of the machine; several
    /// have names: [listeners](operations.md#listeners). `listener.name.NAME.max.connections` and
    /// `listener.name.NAME.connections.max.idle.ms`, with the name in small letters, are for one
    /// alone, and so are all of `ssl.…`, and what is about logins
    listeners: String = "127.0.0.1:9092", Kind::Listeners, "listeners";

    /// compact topics with cleanup.policy=compact
    log_cleaner_enable: bool = true, Kind::Bool, "log.cleaner.enable";

    /// pause between looks for expired segments
    log_retention_check_interval_ms: u64 = 300000, POSITIVE, "log.retention.check.interval.ms";

    /// log.retention.ms in hours, where neither that nor log.retention.minutes is set
    log_retention_hours: i64 = 168, OR_NONE, "log.retention.hours";

    /// log.retention.ms in minutes, where that is not set
    log_retention_minutes: i64 = 10080, OR_NONE, "log.retention.minutes";

    /// log.roll.ms in hours, where that is not set
    log_roll_hours: i64 = 168, COUNT, "log.roll.hours";

    /// log.roll.jitter.ms in hours, where that is not set
    log_roll_jitter_hours: i64 = 0, NOT_NEGATIVE, "log.roll.jitter.hours";

    /// most replicas that new topics and partitions may bring a broker to
    max_broker_replicas: usize = 200000, POSITIVE, "max.broker.replicas";

    /// incremental fetch sessions kept (KIP-227)
    max_incremental_fetch_session_cache_slots: usize = 1000, Kind::Int(0, 1_000_000),
        "max.incremental.fetch.session.cache.slots";

    /// idempotent producers a partition remembers; those silent for longest are forgotten first
    max_producer_ids_per_partition: u64 = 100000, POSITIVE, "max.producer.ids.per.partition";

    /// partitions in one DescribeTopicPartitions answer
    max_request_partition_size_limit: i32 = 2000, COUNT, "max.request.partition.size.limit";

    /// most partitions a topic may have
    max_topic_partitions: i32 = 10000, COUNT, "max.topic.partitions";

    /// longest text that may be committed with an offset
    offset_metadata_max_bytes: usize = 4096, Kind::Int(0, i32::MAX as i64),
        "offset.metadata.max.bytes";

    /// pause between looks for expired offsets
    offsets_retention_check_interval_ms: i64 = 600000, COUNT, "offsets.retention.check.interval.ms";

    /// how long offsets of a group without members are kept, and those of consumers without a group
    /// after their last commit
    offsets_retention_minutes: i64 = 10080, COUNT, "offsets.retention.minutes";

    /// partitions of __consumer_offsets when it is created: consumer groups are spread over them
    offsets_topic_num_partitions: i32 = 16, Kind::Int(1, 10_000), "offsets.topic.num.partitions";

    /// replicas of __consumer_offsets when it is created, or as many as there are brokers
    offsets_topic_replication_factor: usize = 3, Kind::Int(1, i16::MAX as i64),
        "offsets.topic.replication.factor";

    /// segment size of __consumer_offsets when it is created: a full segment is compacted
    offsets_topic_segment_bytes: u64 = 104857600, Kind::Int(1048576, i32::MAX as i64),
        "offsets.topic.segment.bytes";

    /// where this broker sends [traces](operations.md#traces): the address of an OpenTelemetry
    /// collector for OTLP by HTTP, such as http://127.0.0.1:4318; empty: nowhere
    otel_exporter_otlp_endpoint: String = "", Kind::Text, "otel.exporter.otlp.endpoint";

    /// what the collector wants to be told with each message, such as a key: NAME=VALUE,
    /// comma-separated, with %20 for a space
    otel_exporter_otlp_headers: Secret = "", Kind::Secret, "otel.exporter.otlp.headers";

    /// what traces call the cluster of this broker
    otel_service_name: String = "tidelog", Kind::Text, "otel.service.name";

    /// pause between heartbeats of two brokers
    peer_heartbeat_interval_ms: u64 = 100, Kind::Int(10, 10_000), "peer.heartbeat.interval.ms";

    /// where other brokers are served
    peer_listener: String = "127.0.0.1:9192", Kind::Listener, "peer.listener";

    /// a broker silent for this long is taken for dead; one whose process has ended is at once
    peer_suspicion_timeout_ms: u64 = 2000, Kind::Int(50, 60_000), "peer.suspicion.timeout.ms";

    /// [TLS between brokers](security.md#tls-between-brokers), with `peer.ssl.…` in place of the
    /// broker's `ssl.…`. `off`: plain text only; `accept`: TLS is taken as well; `connect`: it is
    /// also used to reach the others; `require`: nothing else is taken
    peer_tls: String = "off", Kind::Word(&["off", "accept", "connect", "require"]), "peer.tls";

    /// bytes of requests in memory at the same time
    queued_max_request_bytes: usize = 134217728, Kind::Int(1 << 20, 1 << 36),
        "queued.max.request.bytes";

    /// samples by which the use of [quotas](security.md#quotas) is measured: a client that has used
    /// nothing for so long may use all but one of them at once
    quota_window_num: u64 = 11, COUNT, "quota.window.num";

    /// how long each of these samples is
    quota_window_size_seconds: u64 = 1, COUNT, "quota.window.size.seconds";

    /// a replica that nothing was asked of for this long gives back memory and closes its files; -1:
    /// only where open files are scarce
    replica_idle_after_ms: Option<u64> = 10000, OR_NONE, "replica.idle.after.ms";

    /// an alias of replica.idle.after.ms
    replica_rest_after_ms: Option<u64> = 10000, OR_NONE, "replica.rest.after.ms";

    /// longest a write waits for a majority
    request_timeout_ms: u64 = 30000, Kind::Int(100, 600_000), "request.timeout.ms";

    /// how clients log in at listeners with SASL: any of PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and
    /// OAUTHBEARER
    sasl_enabled_mechanisms: String = "SCRAM-SHA-256,SCRAM-SHA-512", Kind::List,
        "sasl.enabled.mechanisms";

    /// how far the clocks of who issues tokens and of this broker may differ
    sasl_oauthbearer_clock_skew_seconds: i64 = 30, Kind::Int(0, i32::MAX as i64),
        "sasl.oauthbearer.clock.skew.seconds";

    /// for whom tokens have to be, which is one of these; empty: for nobody in particular
    sasl_oauthbearer_expected_audience: String = "", Kind::List,
        "sasl.oauthbearer.expected.audience";

    /// by whom tokens have to be; empty: by whoever has one of the keys
    sasl_oauthbearer_expected_issuer: String = "", Kind::Text, "sasl.oauthbearer.expected.issuer";

    /// how often the keys are read anew; an unknown one has them read at once
    sasl_oauthbearer_jwks_endpoint_refresh_ms: u64 = 3600000, POSITIVE,
        "sasl.oauthbearer.jwks.endpoint.refresh.ms";

    /// longest pause before unreadable keys are tried again
    sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms: u64 = 10000, POSITIVE,
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms";

    /// first pause before unreadable keys are tried again; each is twice as long as the one before
    sasl_oauthbearer_jwks_endpoint_retry_backoff_ms: u64 = 100, POSITIVE,
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms";

    /// where the keys are by which [tokens](security.md#oauth) are checked: `https:`, `http:` or
    /// `file:`
    sasl_oauthbearer_jwks_endpoint_url: String = "", Kind::Text,
        "sasl.oauthbearer.jwks.endpoint.url";

    /// the claim of a token that names the user
    sasl_oauthbearer_sub_claim_name: String = "sub", Kind::Text, "sasl.oauthbearer.sub.claim.name";

    /// longest message of a client that has not logged in yet
    sasl_server_max_receive_size: usize = 524288, Kind::Int(64, 1 << 30),
        "sasl.server.max.receive.size";

    /// Kafka's name for it: SSL is `peer.tls=require`, where that is not set
    security_inter_broker_protocol: String = "PLAINTEXT", PEER_PROTOCOLS,
        "security.inter.broker.protocol";

    /// ID@HOST:PORT of the first brokers' peer listeners, comma-separated; empty: a cluster of one.
    /// A broker that is not in its own list joins the cluster of those that are
    seed_brokers: String = "", Kind::Text, "seed.brokers";

    /// largest request
    socket_request_max_bytes: usize = 104857600, Kind::Int(1024, 1 << 30),
        "socket.request.max.bytes";

    /// accept a [new certificate](security.md#replacing-certificates) that lacks host names of the
    /// one in use
    ssl_allow_san_changes: bool = false, Kind::Bool, "ssl.allow.san.changes";

    /// cipher suites of listeners with TLS, by their standard names; none: all there are
    ssl_cipher_suites: String = "", Kind::List, "ssl.cipher.suites";

    /// whether clients show a certificate, which makes them users: [TLS](security.md#tls)
    ssl_client_auth: String = "none", Kind::Word(&["none", "requested", "required"]),
        "ssl.client.auth";

    /// versions of TLS that clients may speak
    ssl_enabled_protocols: String = "TLSv1.2,TLSv1.3", Kind::SomeWords(&["TLSv1.2", "TLSv1.3"]),
        "ssl.enabled.protocols";

    /// of the private key, where it has one of its own
    ssl_key_password: Secret = "", Kind::Secret, "ssl.key.password";

    /// certificates of the broker as PEM text, in place of a file: its own first
    ssl_keystore_certificate_chain: Secret = "", Kind::Secret, "ssl.keystore.certificate.chain";

    /// the private key as PEM text, in place of a file
    ssl_keystore_key: Secret = "", Kind::Secret, "ssl.keystore.key";

    /// file with the broker's private key and certificates; a new one counts within ten seconds
    ssl_keystore_location: String = "", Kind::Text, "ssl.keystore.location";

    /// of the file, where it is PKCS12 or JKS
    ssl_keystore_password: Secret = "", Kind::Secret, "ssl.keystore.password";

    /// format of the keystore
    ssl_keystore_type: String = "JKS", STORES, "ssl.keystore.type";

    /// what makes a user's name of the name in a certificate, as in Kafka; the first rule that fits
    /// counts, and where none does the client is refused
    ssl_principal_mapping_rules: String = "DEFAULT", Kind::Text, "ssl.principal.mapping.rules";

    /// trusted CAs and client certificates as PEM text, in place of a file
    ssl_truststore_certificates: Secret = "", Kind::Secret, "ssl.truststore.certificates";

    /// file with the trusted CAs, and with client certificates that are trusted directly
    ssl_truststore_location: String = "", Kind::Text, "ssl.truststore.location";

    /// of the file, where it is PKCS12 or JKS
    ssl_truststore_password: Secret = "", Kind::Secret, "ssl.truststore.password";

    /// format of the truststore
    ssl_truststore_type: String = "JKS", STORES, "ssl.truststore.type";

    /// users who may do everything, as User:NAME, with a semicolon between two
    super_users: String = "", Kind::Text, "super.users";

    /// most that a client may send of its metrics at a time, compressed and decompressed
    telemetry_max_bytes: i32 = 1048576, COUNT, "telemetry.max.bytes";

    /// series of clients' metrics that this broker keeps for /metrics; further ones are left out
    telemetry_max_series: usize = 50000, NOT_NEGATIVE, "telemetry.max.series";

    /// longest transaction timeout a producer may ask for
    transaction_max_timeout_ms: i32 = 900000, Kind::Int(1, i32::MAX as i64),
        "transaction.max.timeout.ms";

    /// partitions of __transaction_state when it is created: transactional ids are spread over them
    transaction_state_log_num_partitions: i32 = 16, Kind::Int(1, 10_000),
        "transaction.state.log.num.partitions";

    /// replicas of __transaction_state when it is created, or as many as there are brokers
    transaction_state_log_replication_factor: usize = 3, Kind::Int(1, i16::MAX as i64),
        "transaction.state.log.replication.factor";

    /// segment size of __transaction_state when it is created: a full segment is compacted
    transaction_state_log_segment_bytes: u64 = 104857600, Kind::Int(1048576, i32::MAX as i64),
        "transaction.state.log.segment.bytes";

    /// a transactional id without a transaction for this long is forgotten
    transactional_id_expiration_ms: i64 = 604800000, POSITIVE, "transactional.id.expiration.ms";
}
