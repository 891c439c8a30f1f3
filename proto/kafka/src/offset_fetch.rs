//! OffsetFetch: version 10 identifies topics by ID (KIP-848).

use kafka_protocol::messages::OffsetFetchResponse;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

request!(OffsetFetchRequest 9 -> OffsetFetchResponse, 1-10, flexible 6+);

tables! {
    OffsetFetchRequest {
        group_id: StrBytes, 0-7;
        topics: Option<Vec<OffsetFetchRequestTopic>>, 0-7, null 2+;
        groups: Vec<OffsetFetchRequestGroup>, 8+;
        require_stable: bool, 7+;
    }

    OffsetFetchRequestTopic {
        name: StrBytes, 0-7;
        partition_indexes: Vec<i32>, 0-7;
    }

    OffsetFetchRequestGroup {
        group_id: StrBytes, 8+;
        member_id: Option<StrBytes> = None, 9+, null 9+;
        member_epoch: i32 = -1, 9+;
        topics: Option<Vec<OffsetFetchRequestTopics>>, 8+, null 8+;
    }

    OffsetFetchRequestTopics {
        name: StrBytes, 8-9;
        topic_id: Uuid, 10+;
        partition_indexes: Vec<i32>, 8+;
    }
}
