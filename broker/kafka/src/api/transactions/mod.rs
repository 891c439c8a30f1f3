//! APIs for transactions and producer ids.

mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod describe_producers;
mod describe_transactions;
mod end_txn;
mod init_producer_id;
mod list_transactions;
mod transactional;
mod txn_offset_commit;
mod write_txn_markers;

use super::table::apis;
use kafka_protocol::messages::*;
use tidelog_proto_kafka::{TxnOffsetCommitRequest, WriteTxnMarkersRequest};

apis! {
    InitProducerIdRequest, 5, init_producer_id, [Write TransactionalId, IdempotentWrite Cluster, Write Topic];
    AddPartitionsToTxnRequest, 5, add_partitions_to_txn, [Write TransactionalId, Write Topic, ClusterAction Cluster];
    AddOffsetsToTxnRequest, 4, add_offsets_to_txn, [Write TransactionalId, Read Group];
    EndTxnRequest, 5, end_txn, [Write TransactionalId];
    WriteTxnMarkersRequest, 2, write_txn_markers, [Alter Cluster, ClusterAction Cluster];
    TxnOffsetCommitRequest, 6, txn_offset_commit, [Write TransactionalId, Read Group, Read Topic];
    DescribeProducersRequest, 0, describe_producers::try_handle, [Read Topic];
    DescribeTransactionsRequest, 0, describe_transactions::try_handle, [Describe TransactionalId, Describe Topic];
    ListTransactionsRequest, 2, list_transactions, [Describe TransactionalId];
}
