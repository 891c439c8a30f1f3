//! The two encodings of the responses of extensions.

use crate::wire::text::text;
use bytes::Bytes;
use kafka_protocol::protocol::Encodable;
use tidelog_broker_metadata::api_error::ApiError;

pub trait ExtensionResponse {
    /// Returns a response that has only the error.
    fn rejected(rejection: ApiError) -> Self;

    /// Returns the value of the tagged field, or `None` if the response cannot be encoded.
    fn to_field(&self) -> Option<Bytes>;
}

macro_rules! kafka_encoded {
    ($($response:ty),*) => {$(
        impl ExtensionResponse for $response {
            fn rejected(rejection: ApiError) -> Self {
                Self {
                    error_code: rejection.error.code(),
                    error_message: Some(text(rejection.message)),
                    ..Self::default()
                }
            }

            fn to_field(&self) -> Option<Bytes> {
                let mut encoded = Vec::<u8>::new();
                Encodable::encode(self, &mut encoded, 0).ok()?;
                Some(encoded.into())
            }
        }
    )*};
}

macro_rules! protobuf_encoded {
    ($($response:ty),*) => {$(
        impl ExtensionResponse for $response {
            #[allow(clippy::needless_update, reason = "one response has no other fields")]
            fn rejected(rejection: ApiError) -> Self {
                Self {
                    error_code: rejection.error.code().into(),
                    error_message: rejection.message,
                    ..Self::default()
                }
            }

            fn to_field(&self) -> Option<Bytes> {
                Some(prost::Message::encode_to_vec(self).into())
            }
        }
    )*};
}

kafka_encoded!(
    tidelog_proto_kafka::catalog_backup::CatalogResponse,
    tidelog_proto_kafka::catalog_queues::QueueResponse,
    tidelog_proto_kafka::cluster_balance::BalanceResponse,
    tidelog_proto_kafka::cluster_check::CheckResponse,
    tidelog_proto_kafka::dead_letters::DeadLetterResponse
);

protobuf_encoded!(
    tidelog_proto_inspection::InspectResponse,
    tidelog_proto_inspection::access::AccessResponse,
    tidelog_proto_inspection::access_change::ChangePreview,
    tidelog_proto_inspection::access_state::StateResponse,
    tidelog_proto_inspection::audit::FlushResponse,
    tidelog_proto_inspection::identity::Identity,
    tidelog_proto_inspection::password::PasswordResponse,
    tidelog_proto_inspection::plans::PlanResponse,
    tidelog_proto_inspection::usage::UsageReport,
    tidelog_proto_inspection::validation::ValidationResponse,
    tidelog_proto_link::LinkResponse,
    tidelog_proto_inspection::validation::DefinitionsResponse,
    tidelog_proto_inspection::validation::ExecutionResponse,
    tidelog_proto_link::deleted_entries::Partitions,
    tidelog_proto_link::erasure::ErasureResponse,
    tidelog_proto_link::restored_progress::Response,
    tidelog_proto_recovery::RecoveryResponse,
    tidelog_proto_recovery::release::ReleaseResponse,
    tidelog_proto_recovery::scrub::ScrubResponse
);
