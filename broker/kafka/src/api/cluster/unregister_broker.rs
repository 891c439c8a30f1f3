//! UnregisterBroker (version 0): removes a broker that has no replicas, whether it is running or
//! permanently lost.

use crate::api::context::RequestContext;
use crate::wire::layout::{INT32, Layout, Shape, shape};
use crate::wire::text::text;
use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use tidelog_broker_cluster::controller::unregister::unregister_broker;
use tidelog_broker_metadata::acl::Operation;
use tidelog_replication::BrokerId;

impl Layout for UnregisterBrokerRequest {
    const LAYOUT: Shape = shape(0, &[INT32]);
}

pub async fn handle(
    context: &RequestContext,
    request: UnregisterBrokerRequest,
    _version: i16,
) -> UnregisterBrokerResponse {
    let response = UnregisterBrokerResponse::default();
    let unregistered = match context.authorize_cluster(Operation::Alter) {
        Ok(()) => {
            let broker = BrokerId(request.broker_id.0);
            unregister_broker(&context.broker.cluster, broker).await
        }
        Err(rejection) => Err(rejection),
    };
    match unregistered {
        Ok(()) => response,
        Err(rejection) => response
            .with_error_code(rejection.error.code())
            .with_error_message(Some(text(rejection.message))),
    }
}
