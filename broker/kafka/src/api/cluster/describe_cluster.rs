//! DescribeCluster (versions 0 to 2).

use super::operations;
use crate::api::context::RequestContext;
use crate::api::topics::view::ClusterView;
use crate::wire::layout::{BOOL, INT8, Layout, Shape, shape};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{BrokerId, DescribeClusterRequest, DescribeClusterResponse};
use tidelog_broker_metadata::acl::{CLUSTER, ResourceType};

/// Endpoint types (KIP-919). Controllers have no listener of their own.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

impl Layout for DescribeClusterRequest {
    const LAYOUT: Shape = shape(0, &[BOOL, INT8.since(1), BOOL.since(2)]);
}

pub async fn handle(
    context: &RequestContext,
    request: DescribeClusterRequest,
    version: i16,
) -> DescribeClusterResponse {
    let cluster = &context.broker.cluster;
    let response = DescribeClusterResponse::default()
        .with_endpoint_type(BROKERS)
        .with_cluster_authorized_operations(operations::if_requested(
            context,
            request.include_cluster_authorized_operations,
            ResourceType::Cluster,
            CLUSTER,
        ));
    if version >= 1 && request.endpoint_type != BROKERS {
        let error = match request.endpoint_type {
            CONTROLLERS => ResponseError::MismatchedEndpointType,
            _ => ResponseError::UnsupportedEndpointType,
        };
        return response
            .with_error_code(error.code())
            .with_error_message(Some(text("this listener is a broker endpoint")));
    }
    let image = cluster.metadata.load();
    let view = ClusterView::of(context, &image);
    let alive = cluster.node.alive_brokers();
    response
        .with_cluster_id(text(image.cluster_id.clone()))
        .with_controller_id(view.controller())
        .with_brokers(
            view.brokers()
                .filter(|(b, ..)| alive.contains(&b.id) || request.include_fenced_brokers)
                .map(|(b, host, port)| {
                    DescribeClusterBroker::default()
                        .with_broker_id(BrokerId(b.id.0))
                        .with_host(text(host))
                        .with_port(i32::from(port))
                        .with_rack(b.rack.clone().map(text))
                        .with_is_fenced(version >= 2 && !alive.contains(&b.id))
                })
                .collect(),
        )
}
