//! Tidelog's HTTP interface, apart from health checks and metrics.
//!
//! [`console`] is the web console. It depends only on `tidelog-client`, which it uses on behalf of
//! the logged-in user, and on a [`House`], the broker that serves it.

mod console;
pub mod figures;
mod house;

pub use house::{CLUSTER, Caller, House, Listed, Person};

use axum::Router;
use std::sync::Arc;

/// All routes, to be served on a broker's HTTP port.
pub fn routes(house: Arc<dyn House>) -> Router {
    console::routes(house)
}
