//! DeleteGroups: version 3 adds an error message for each group.

use kafka_protocol::protocol::StrBytes;

request!(DeleteGroupsRequest 42 -> DeleteGroupsResponse, 0-3, flexible 2+);
response!(DeleteGroupsResponse, 0-3, flexible 2+);

tables! {
    DeleteGroupsRequest {
        groups_names: Vec<StrBytes>, 0+;
    }

    DeleteGroupsResponse {
        throttle_time_ms: i32, 0+;
        results: Vec<DeletableGroupResult>, 0+;
    }

    DeletableGroupResult {
        group_id: StrBytes, 0+;
        error_code: i16, 0+;
        error_message: Option<StrBytes> = None, 3+, null 3+;
    }
}
