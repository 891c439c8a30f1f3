//! What Tidelog shows and takes by HTTP beside health and metrics.
//!
//! [`console`] has the pages for people. They stand on `tidelog-client` alone, in the name of
//! whoever looks at them, and on a [`House`]: the broker that shows them.

mod console;

use axum::Router;
use std::sync::Arc;
use tidelog_broker_api::{Caller, House, Listed, Person, figures};
use tidelog_proto_kafka::acl::CLUSTER;

/// All of them, for the port of a broker.
pub fn routes(house: Arc<dyn House>) -> Router {
    console::routes(house)
}
