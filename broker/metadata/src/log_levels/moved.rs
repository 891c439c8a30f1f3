//! Log targets of released versions whose modules have moved. Filters that name them keep working.

/// Each line has a former target and the current one.
const MOVED: &str = "\
tidelog_broker::controller::catalog::runs tidelog_broker::controller::catalog::broker_sessions
tidelog_broker::controller::reconcile tidelog_broker::controller::removal
tidelog_broker::coordinator::group::consumer::shard tidelog_broker::coordinator::group::modern::timers
tidelog_broker::coordinator::group::share::leaders tidelog_broker::shares::leaders
tidelog_broker::coordinator::group::share::shard tidelog_broker::coordinator::group::modern::timers
tidelog_broker::coordinator::group::streams::shard tidelog_broker::coordinator::group::modern::timers
tidelog_broker::front_end::inside tidelog_broker::frontend::loopback
tidelog_broker::messaging::forward tidelog_broker::messaging::republish
tidelog_broker::messaging::forwarders::verdict tidelog_broker::messaging::forwarders::forward_result
tidelog_broker::metadata::first_user tidelog_broker::controller::bootstrap_user
tidelog_broker::metadata::members tidelog_broker::controller::members
tidelog_broker::metadata::reconcile tidelog_broker::controller::reconcile
tidelog_broker::metadata::registration tidelog_broker::controller::registration
tidelog_broker::peer_calls tidelog_broker::rpc
tidelog_broker::protocols::kafka::login tidelog_broker::protocols::kafka::authentication
tidelog_broker::queues::engine::receipts tidelog_broker::queues::engine::ack_history
tidelog_broker::queues::named::ledger tidelog_broker::queues::named::pending_entries
tidelog_broker::security::audit tidelog_broker::audit
tidelog_broker::security::bearer::source tidelog_broker::security::oauth::source
tidelog_broker::shares::dead_letters tidelog_broker::dead_letters
tidelog_broker::shares::dead_letters::waiting tidelog_broker::shares::dead_letters::pending
tidelog_broker::shares::queue tidelog_broker::shares::partition
tidelog_broker::telemetry::wanted tidelog_broker::telemetry::subscriptions
tidelog_broker::upkeep::balance tidelog_broker::housekeeping::balance
tidelog_broker::upkeep::cleaner tidelog_broker::housekeeping::cleaner
tidelog_broker::upkeep::retention tidelog_broker::housekeeping::retention
tidelog_broker::upkeep::token_expiry tidelog_broker::housekeeping::token_expiry
tidelog_http::console::pages::topic::tail tidelog_console::console::pages::topic::tail
tidelog_replication::apply tidelog_replication::group::apply
tidelog_replication::balance tidelog_replication::leadership::balance
tidelog_replication::detector tidelog_replication::leadership::detector
tidelog_replication::incoming tidelog_replication::node::incoming
tidelog_replication::log_keeper tidelog_replication::registry::log_purge
tidelog_replication::membership tidelog_replication::node::membership
tidelog_replication::mend tidelog_replication::partition::repair
tidelog_replication::metadata_group tidelog_replication::node::metadata_group
tidelog_replication::node::membership tidelog_replication::group::events
tidelog_replication::node::metadata_group tidelog_replication::node::formation
tidelog_replication::node::shared tidelog_replication::registry
tidelog_replication::raft::follower tidelog_replication::raft::progress
tidelog_replication::rebuild::marker tidelog_replication::registry::rebuild_marker
tidelog_replication::rests tidelog_replication::registry::idle
tidelog_replication::transport::secure tidelog_replication::transport::tls
tidelog_storage::journal::held tidelog_storage::journal::segment_sync
tidelog_storage::log::ahead tidelog_storage::log::speculative
tidelog_storage::log::ends tidelog_storage::log::length_check
";

/// The current targets of the moved modules that `logger` used to include, and no longer does.
pub fn targets_of(logger: &str) -> impl Iterator<Item = &'static str> {
    let includes = move |target: &str| {
        let below = target.strip_prefix(logger);
        below.is_some_and(|below| below.is_empty() || below.starts_with("::"))
    };
    let pairs = MOVED.lines().filter_map(|line| line.split_once(' '));
    let lost = pairs.filter(move |(former, current)| includes(former) && !includes(current));
    lost.map(|(_, current)| current)
}
