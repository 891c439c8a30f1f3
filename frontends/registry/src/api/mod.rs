//! The endpoints of the REST API.
//!
//! Every endpoint authorizes the user, and then catches up with the log, so that it sees what was
//! written through any broker. Only a schema that is found by its id is served at once.

mod access;
mod call;
mod compatibility;
mod query;
mod schemas;
mod settings;
mod subjects;
mod view;

pub use call::Request;

use crate::error::{ApiError, Code, Result};
use crate::store::Store;
use call::{Call, subject};
use percent_encoding::percent_decode_str;
use query::Query;
use serde_json::json;
use std::borrow::Cow;
use tidelog_broker_api::ApiHandle;

/// The first segments of the API's paths, including those of Confluent's that are only refused.
pub const ROOTS: [&str; 11] = [
    "associations",
    "compatibility",
    "config",
    "contexts",
    "dek-registry",
    "exporters",
    "master_available",
    "mode",
    "schemas",
    "subjects",
    "v1/metadata",
];

/// Handles a request, and returns the body of the response.
pub async fn handle(broker: &dyn ApiHandle, store: &Store, request: Request<'_>) -> Result<String> {
    if let Some(reason) = broker.unavailable_reason(request.user) {
        return Err(Code::Unavailable.error(reason));
    }
    let target = request.target;
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let segments = segments(path)?;
    let segments: Vec<&str> = segments.iter().map(|segment| &**segment).collect();
    let segments = match &segments[..] {
        ["contexts", "." | ":.:", rest @ ..] => rest,
        ["contexts", context, ..] => return Err(call::unsupported_context(context)),
        all => all,
    };
    let call = Call {
        broker,
        store,
        query: Query(query),
        request,
    };
    match (call.request.method, segments) {
        // Apart from the others, whose futures are large.
        ("GET", ["schemas", "ids", id]) => call.schema_by_id(id).await,
        (method, segments) => Box::pin(route(&call, method, segments)).await,
    }
}

/// Splits before decoding, because a subject may contain a slash.
fn segments(path: &str) -> Result<Vec<Cow<'_, str>>> {
    let segments = path.trim_matches('/').split_terminator('/');
    let decoded = segments.map(|segment| percent_decode_str(segment).decode_utf8());
    let decoded: std::result::Result<_, _> = decoded.collect();
    decoded.map_err(|_| Code::BadRequest.error("The path is not valid UTF-8"))
}

async fn route(call: &Call<'_>, method: &str, path: &[&str]) -> Result<String> {
    match (method, path) {
        ("GET", ["subjects"]) => call.list_subjects().await,
        (_, ["subjects", name, rest @ ..]) => route_subject(call, method, name, rest).await,
        ("GET", ["schemas"]) => call.list_schemas().await,
        ("GET", ["schemas", "types"]) => view::json(&["JSON", "PROTOBUF", "AVRO"]),
        ("GET", ["schemas", "ids", id, "schema"]) => call.text_by_id(id).await,
        ("GET", ["schemas", "ids", id, "subjects"]) => call.subjects_of_id(id).await,
        ("GET", ["schemas", "ids", id, "versions"]) => call.versions_of_id(id).await,
        ("GET", ["schemas", "guids", guid]) => call.schema_by_guid(guid).await,
        ("POST", ["compatibility", "subjects", name, "versions", version @ ..])
            if version.len() <= 1 =>
        {
            let version = version.first().copied();
            call.check_compatibility(&subject(name)?, version).await
        }
        (_, ["config", name @ ..]) if name.len() <= 1 => call.config(name.first().copied()).await,
        (_, ["mode", name @ ..]) if name.len() <= 1 => call.mode(name.first().copied()).await,
        ("GET", []) => view::json(&json!({})),
        ("GET", ["contexts"]) => view::json(&["."]),
        // Serializers ask for these before they use a subject.
        ("GET", ["associations", "resources" | "subjects", ..]) => view::json(&json!([])),
        ("GET", ["master_available"]) => {
            let is_available = call.store.catch_up().await.is_ok();
            view::json(&json!({"master_available": is_available}))
        }
        ("GET", ["v1", "metadata", "id"]) => {
            let id = call.broker.cluster_id();
            let clusters =
                json!({"kafka-cluster": id, "schema-registry-cluster": "schema-registry"});
            view::json(&json!({"scope": {"path": [], "clusters": clusters}, "id": ""}))
        }
        ("GET", ["v1", "metadata", "version"]) => {
            view::json(&json!({"version": env!("CARGO_PKG_VERSION"), "commitId": "tidelog"}))
        }
        (_, [] | ["subjects" | "schemas" | "contexts"] | ["schemas", "ids" | "guids", _]) => {
            Err(method_not_allowed(method))
        }
        _ => Err(unknown_path()),
    }
}

async fn route_subject(call: &Call<'_>, method: &str, name: &str, path: &[&str]) -> Result<String> {
    let name = &subject(name)?;
    match (method, path) {
        ("POST", []) => call.look_up(name).await,
        ("DELETE", []) => call.delete_subject(name).await,
        ("GET", ["metadata"]) => call.latest_with_metadata(name).await,
        ("GET", ["versions"]) => call.list_versions(name).await,
        ("POST", ["versions"]) => call.register(name).await,
        ("GET", ["versions", version]) => call.version(name, version).await,
        ("DELETE", ["versions", version]) => call.delete_version(name, version).await,
        ("GET", ["versions", version, "schema"]) => call.version_text(name, version).await,
        ("GET", ["versions", version, "referencedby"]) => call.referrers(name, version).await,
        (_, [] | ["versions"] | ["versions", _]) => Err(method_not_allowed(method)),
        _ => Err(unknown_path()),
    }
}

fn method_not_allowed(method: &str) -> ApiError {
    Code::MethodNotAllowed.error(format!("This path does not allow the method {method}"))
}

fn unknown_path() -> ApiError {
    Code::UnknownPath.error("The schema registry does not support this endpoint")
}
