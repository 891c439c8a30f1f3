//! Connects the front ends that this build has to the broker's HTTP port.

use axum::Router;
use tidelog_broker::config::BrokerConfig;
use tidelog_broker::frontend::FrontEnd;

/// The console's URL, if this build has the console and it is enabled.
pub fn console_address(config: &BrokerConfig) -> Option<String> {
    config
        .console_address()
        .filter(|_| cfg!(feature = "console"))
}

/// The routes of all enabled front ends.
#[cfg(feature = "console")]
pub fn routes(broker: FrontEnd) -> Router {
    if !broker.config().fixed.console_enable {
        return Router::new();
    }
    tidelog_console::routes(std::sync::Arc::new(broker))
}

/// A build without front ends serves only health checks and metrics.
#[cfg(not(feature = "console"))]
pub fn routes(_broker: FrontEnd) -> Router {
    Router::new()
}
