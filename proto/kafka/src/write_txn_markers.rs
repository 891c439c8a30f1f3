//! WriteTxnMarkers: version 2 adds the transaction version of each marker (KIP-1228).

use kafka_protocol::messages::WriteTxnMarkersResponse;
use kafka_protocol::protocol::StrBytes;

request!(WriteTxnMarkersRequest 27 -> WriteTxnMarkersResponse, 1-2, flexible 1+);

tables! {
    WriteTxnMarkersRequest {
        markers: Vec<WritableTxnMarker>, 0+;
    }

    WritableTxnMarker {
        producer_id: i64, 0+;
        producer_epoch: i16, 0+;
        transaction_result: bool, 0+;
        topics: Vec<WritableTxnMarkerTopic>, 0+;
        coordinator_epoch: i32, 0+;
        transaction_version: i8, 2+;
    }

    WritableTxnMarkerTopic {
        name: StrBytes, 0+;
        partition_indexes: Vec<i32>, 0+;
    }
}
