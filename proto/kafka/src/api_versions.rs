//! ApiVersions: in version 5, the client states which cluster and broker it expects (KIP-1242).

use kafka_protocol::messages::ApiVersionsResponse;
use kafka_protocol::protocol::StrBytes;

request!(ApiVersionsRequest 18 -> ApiVersionsResponse, 0-5, flexible 3+);

tables! {
    ApiVersionsRequest {
        client_software_name: StrBytes, 3+;
        client_software_version: StrBytes, 3+;
        cluster_id: Option<StrBytes> = None, 5+, null 5+;
        node_id: i32 = -1, 5+;
    }
}
