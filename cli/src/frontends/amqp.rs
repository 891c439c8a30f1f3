//! Serves AMQP, RabbitMQ's management API and the administration API of Service Bus.

use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker::RunningBroker;
use tidelog_broker::config::Service;
use tidelog_messaging::{Accepted, Messaging};
use tokio::io::AsyncReadExt as _;

const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

pub fn serve(running: &mut RunningBroker) {
    running
        .broker
        .amqp_steps
        .get_or_init(|| &tidelog_amqp091::management::Steps);
    let core: Arc<dyn Messaging> = Arc::new(running.messaging.clone());
    if !running
        .broker
        .cluster
        .config
        .fixed
        .amqp_listeners
        .is_empty()
    {
        tidelog_amqp10::register_forwarder(&core);
    }
    let routes = tidelog_amqp091::management::routes(core.clone());
    running.adapters.serve_http(Service::AmqpManagement, routes);
    let fixed = &running.broker.cluster.config.fixed;
    let http_idle_timeout = Duration::from_millis(fixed.http_connections_max_idle_ms);
    let serve = move |accepted| serve_any(core.clone(), accepted, http_idle_timeout);
    running.adapters.serve(Service::Amqp, serve);
}

/// The first eight bytes name the protocol. AMQP 0-9-1 responds to all that are unknown.
async fn serve_any(core: Arc<dyn Messaging>, mut accepted: Accepted, http_idle_timeout: Duration) {
    let mut header = [0; 8];
    let read = accepted.reader.read_exact(&mut header);
    tokio::select! {
        read = accepted.session.read_in_time(HEADER_TIMEOUT, read) => {
            let Some(_) = read else { return };
        }
        _ = accepted.session.ended() => return,
    }
    accepted.reader = Box::new(Cursor::new(header).chain(accepted.reader));
    if tidelog_amqp10::is_protocol_header(&header) {
        tidelog_amqp10::serve(core, accepted).await;
    } else if tidelog_amqp10::is_http(&header) {
        tidelog_amqp10::serve_http(core, accepted, http_idle_timeout).await;
    } else {
        tidelog_amqp091::serve(core, accepted).await;
    }
}
