//! Converts errors of other modules to Kafka error codes.

use crate::partitions::find::PartitionError;
use crate::shares::ShareError;
use kafka_protocol::error::ResponseError;

impl From<&ShareError> for ResponseError {
    fn from(error: &ShareError) -> ResponseError {
        match error {
            ShareError::Partition(error) => (*error).into(),
            ShareError::Lost => ResponseError::NotLeaderOrFollower,
            ShareError::InvalidState(_) => ResponseError::InvalidRecordState,
            ShareError::InvalidRequest(_) => ResponseError::InvalidRequest,
            ShareError::Storage => ResponseError::KafkaStorageError,
        }
    }
}

impl From<PartitionError> for ResponseError {
    fn from(error: PartitionError) -> ResponseError {
        match error {
            PartitionError::Unknown => ResponseError::UnknownTopicOrPartition,
            PartitionError::UnknownTopicId => ResponseError::UnknownTopicId,
            PartitionError::NotLeaderOrFollower => ResponseError::NotLeaderOrFollower,
            PartitionError::FencedEpoch => ResponseError::FencedLeaderEpoch,
            PartitionError::UnknownEpoch => ResponseError::UnknownLeaderEpoch,
        }
    }
}
