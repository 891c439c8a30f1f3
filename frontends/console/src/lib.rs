//! Tidelog's HTTP interface, apart from health checks and metrics.
//!
//! [`console`] is the web console. It depends only on `tidelog-client`, which it uses on behalf of
//! the logged-in user, and on a [`BrokerHandle`], the broker that serves it.

mod console;

use axum::Router;
use std::sync::Arc;
use tidelog_broker_api::{BrokerHandle, Caller, TopicListing, User, stats};
use tidelog_proto_kafka::acl::CLUSTER;

/// All routes, to be served on a broker's HTTP port.
pub fn routes(broker: Arc<dyn BrokerHandle>) -> Router {
    console::routes(broker)
}
