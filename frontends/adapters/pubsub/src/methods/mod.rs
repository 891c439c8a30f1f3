//! The methods of the services, and their addresses in gRPC and REST.

mod acknowledge;
mod iam;
mod publish;
mod pull;
mod schemas;
mod snapshots;
pub mod streaming;
mod subscriptions;
mod topics;

use crate::call::Call;
use crate::status::Result;
use crate::wire;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use prost::Message as _;

/// The maximum size of every request except a publish.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;
/// The factor by which such a request may grow when it is decoded.
pub const DECODED_GROWTH: usize = 16;

/// A method with one request and one response.
pub struct Method {
    /// The gRPC path, after `/google.`.
    pub grpc: &'static str,
    /// The HTTP method, and the path after `/v1/projects/*/`. A lone `*` stands for any resource.
    pub rest: &'static str,
    /// The name of the request's message type.
    pub request: &'static str,
    /// The name of the response's message type.
    pub response: &'static str,
    pub request_bytes_max: usize,
    /// The bytes of memory that a decoded request takes for each of its encoded bytes.
    pub decoded_growth: usize,
    pub run: fn(&Call, Bytes) -> BoxFuture<'_, Result<Vec<u8>>>,
}

macro_rules! methods {
    ($($grpc:literal, $rest:literal, $run:path, $request:ident -> $response:ident;)*) => {
        [PUBLISH, $(Method {
            grpc: $grpc,
            rest: $rest,
            request: stringify!($request),
            response: stringify!($response),
            request_bytes_max: REQUEST_BYTES_MAX,
            decoded_growth: DECODED_GROWTH,
            run: |call, request| Box::pin(async move {
                let bytes = request.len();
                let decoded = call.account.work_on(bytes, || wire::$request::decode(request));
                let response: wire::$response = $run(call, decoded.await?).await?;
                Ok(response.encode_to_vec())
            }),
        }),*]
    };
}

const PUBLISH: Method = Method {
    grpc: "pubsub.v1.Publisher/Publish",
    rest: "POST topics/*:publish",
    request: "PublishRequest",
    response: "PublishResponse",
    request_bytes_max: 10_000_000,
    // No growth is reserved here, because the method charges the memory of its attributes itself.
    decoded_growth: 1,
    run: |call, request| Box::pin(publish::publish(call, request)),
};

pub static METHODS: &[Method] = &methods! {
    "pubsub.v1.Subscriber/Acknowledge", "POST subscriptions/*:acknowledge",
        acknowledge::acknowledge, AcknowledgeRequest -> Empty;
    "pubsub.v1.Subscriber/ModifyAckDeadline", "POST subscriptions/*:modifyAckDeadline",
        acknowledge::modify_deadline, ModifyAckDeadlineRequest -> Empty;
    "pubsub.v1.Subscriber/Pull", "POST subscriptions/*:pull",
        pull::pull, PullRequest -> PullResponse;
    "pubsub.v1.Publisher/CreateTopic", "PUT topics/*",
        topics::create, Topic -> Topic;
    "pubsub.v1.Publisher/GetTopic", "GET topics/*",
        topics::get, NameRequest -> Topic;
    "pubsub.v1.Publisher/UpdateTopic", "PATCH topics/*",
        topics::update, UpdateTopicRequest -> Topic;
    "pubsub.v1.Publisher/DeleteTopic", "DELETE topics/*",
        topics::delete, NameRequest -> Empty;
    "pubsub.v1.Publisher/ListTopics", "GET topics",
        topics::list, ListRequest -> TopicPage;
    "pubsub.v1.Publisher/ListTopicSubscriptions", "GET topics/*/subscriptions",
        subscriptions::list_of_topic, ListRequest -> SubscriptionNamePage;
    "pubsub.v1.Publisher/ListTopicSnapshots", "GET topics/*/snapshots",
        snapshots::list_of_topic, ListRequest -> SnapshotNamePage;
    "pubsub.v1.Publisher/DetachSubscription", "POST subscriptions/*:detach",
        subscriptions::detach, NameRequest -> Empty;
    "pubsub.v1.Subscriber/CreateSubscription", "PUT subscriptions/*",
        subscriptions::create, Subscription -> Subscription;
    "pubsub.v1.Subscriber/GetSubscription", "GET subscriptions/*",
        subscriptions::get, NameRequest -> Subscription;
    "pubsub.v1.Subscriber/UpdateSubscription", "PATCH subscriptions/*",
        subscriptions::update, UpdateSubscriptionRequest -> Subscription;
    "pubsub.v1.Subscriber/DeleteSubscription", "DELETE subscriptions/*",
        subscriptions::delete, NameRequest -> Empty;
    "pubsub.v1.Subscriber/ListSubscriptions", "GET subscriptions",
        subscriptions::list, ListRequest -> SubscriptionPage;
    "pubsub.v1.Subscriber/ModifyPushConfig", "POST subscriptions/*:modifyPushConfig",
        subscriptions::modify_push_config, ModifyPushConfigRequest -> Empty;
    "pubsub.v1.Subscriber/CreateSnapshot", "PUT snapshots/*",
        snapshots::create, CreateSnapshotRequest -> Snapshot;
    "pubsub.v1.Subscriber/GetSnapshot", "GET snapshots/*",
        snapshots::get, NameRequest -> Snapshot;
    "pubsub.v1.Subscriber/UpdateSnapshot", "PATCH snapshots/*",
        snapshots::update, UpdateSnapshotRequest -> Snapshot;
    "pubsub.v1.Subscriber/DeleteSnapshot", "DELETE snapshots/*",
        snapshots::delete, NameRequest -> Empty;
    "pubsub.v1.Subscriber/ListSnapshots", "GET snapshots",
        snapshots::list, ListRequest -> SnapshotPage;
    "pubsub.v1.Subscriber/Seek", "POST subscriptions/*:seek",
        snapshots::seek, SeekRequest -> Empty;
    "pubsub.v1.SchemaService/CreateSchema", "POST schemas",
        schemas::create, CreateSchemaRequest -> Schema;
    "pubsub.v1.SchemaService/GetSchema", "GET schemas/*",
        schemas::get, SchemaViewRequest -> Schema;
    "pubsub.v1.SchemaService/ListSchemas", "GET schemas",
        schemas::list, SchemaViewRequest -> SchemaPage;
    "pubsub.v1.SchemaService/ListSchemaRevisions", "GET schemas/*:listRevisions",
        schemas::list_revisions, SchemaViewRequest -> SchemaPage;
    "pubsub.v1.SchemaService/CommitSchema", "POST schemas/*:commit",
        schemas::commit, SchemaRequest -> Schema;
    "pubsub.v1.SchemaService/RollbackSchema", "POST schemas/*:rollback",
        schemas::roll_back, RevisionRequest -> Schema;
    "pubsub.v1.SchemaService/DeleteSchemaRevision", "DELETE schemas/*:deleteRevision",
        schemas::delete_revision, RevisionRequest -> Schema;
    "pubsub.v1.SchemaService/DeleteSchema", "DELETE schemas/*",
        schemas::delete, NameRequest -> Empty;
    "pubsub.v1.SchemaService/ValidateSchema", "POST schemas:validate",
        schemas::validate, SchemaRequest -> Empty;
    "pubsub.v1.SchemaService/ValidateMessage", "POST schemas:validateMessage",
        schemas::validate_message, ValidateMessageRequest -> Empty;
    "iam.v1.IAMPolicy/SetIamPolicy", "POST *:setIamPolicy",
        iam::set_policy, SetPolicyRequest -> Policy;
    "iam.v1.IAMPolicy/GetIamPolicy", "GET *:getIamPolicy",
        iam::get_policy, NameRequest -> Policy;
    "iam.v1.IAMPolicy/TestIamPermissions", "POST *:testIamPermissions",
        iam::test_permissions, PermissionsRequest -> PermissionsResponse;
};
