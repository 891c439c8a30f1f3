//! Serves REST calls by converting them to gRPC calls.

use crate::body::{Frames, RequestBody, header};
use crate::call::Call;
use crate::methods::{METHODS, Method};
use crate::status::{Code, Result, Status};
use crate::wire::framing::{gunzip, too_large};
use crate::wire::json;
use futures_util::{StreamExt as _, stream};
use hyper::Response;
use hyper::body::Frame;
use hyper::http::request::Parts;
use percent_encoding::percent_decode_str;
use prost::Message as _;
use serde_json::json;
use std::time::Duration;

/// Returns the method for a verb and a path, and the name of the resource or parent that the path
/// addresses.
fn route(verb: &str, path: &str) -> Result<(&'static Method, Vec<u8>)> {
    let unknown = || Code::NotFound.because(format!("there is no method {verb} {path}"));
    let (project, rest) = path
        .strip_prefix("/v1/projects/")
        .and_then(|rest| rest.split_once('/'))
        .ok_or_else(unknown)?;
    let (rest, action) = rest.split_at(rest.find(':').unwrap_or(rest.len()));
    let (shape, resource) = match rest.splitn(3, '/').collect::<Vec<_>>()[..] {
        [collection, id, list] => (
            format!("{collection}/*/{list}"),
            format!("/{collection}/{id}"),
        ),
        [collection, _] => (format!("{collection}/*"), format!("/{rest}")),
        _ => (rest.to_owned(), String::new()),
    };
    let patterns = [
        format!("{verb} {shape}{action}"),
        format!("{verb} *{action}"),
    ];
    let method = METHODS
        .iter()
        .find(|method| patterns.iter().any(|pattern| pattern == method.rest));
    let name = percent_decode_str(&format!("projects/{project}{resource}")).collect();
    Ok((method.ok_or_else(unknown)?, name))
}

pub async fn serve(
    mut call: Call,
    head: &Parts,
    mut body: RequestBody,
) -> Result<Response<Frames>> {
    // Requests from web pages are rejected, because any page could otherwise publish to a listener
    // without authentication.
    if head.headers.contains_key("origin") {
        return Err(Code::PermissionDenied.because("requests from web pages are refused"));
    }
    let seconds = header(head, "x-server-timeout").parse().ok();
    call.timeout = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    // The override is supported because Java's HTTP client cannot send PATCH.
    let verb = match (head.method.as_str(), header(head, "x-http-method-override")) {
        ("POST", "PATCH") => "PATCH",
        (verb, _) => verb,
    };
    let (method, name) = route(verb, head.uri.path())?;
    let text_bytes_max = 2 * method.request_bytes_max;
    let mut text = body.read_to_end(text_bytes_max).await?;
    if header(head, "content-encoding") == "gzip" {
        text = call.account.work(|| gunzip(&text, text_bytes_max)).await?;
        body.charge(text.len())?;
    }
    let memory_bytes = call
        .account
        .work_on(text.len(), || json::memory_bytes(&text));
    body.reserve(memory_bytes.await?).await?;
    let query = head.uri.query().unwrap_or_default();
    let convert = || json::to_protobuf(method.request, &text, query);
    let mut request = call.account.work_on(text.len(), convert).await?;
    drop(text);
    if request.len() > method.request_bytes_max {
        return Err(too_large(method.request_bytes_max));
    }
    // The name from the path is appended to the request, because the last value of a field applies.
    // The name is field 1 of the request, or field 1 of an update's field 1, and encoding bytes as
    // a message wraps them in a field 1.
    let name = name.encode_to_vec();
    request.extend(if verb == "PATCH" {
        name.encode_to_vec()
    } else {
        name
    });
    body.reserve(request.len() * method.decoded_growth).await?;
    let response = (method.run)(&call, request.into()).await?;
    Ok(respond(
        200,
        json::from_protobuf(method.response, &response)?,
    ))
}

pub fn failure(status: Status) -> Response<Frames> {
    let (code, name) = status.code.in_rest();
    let mut error = json!({ "code": code, "message": status.message, "status": name });
    if !status.failed_ack_ids.is_empty() {
        error["details"] = json!([{
            "@type": Status::INFO_TYPE,
            "reason": Status::INFO_REASON,
            "domain": Status::INFO_DOMAIN,
            "metadata": status.failed_ack_ids,
        }]);
    }
    respond(code, json!({ "error": error }).to_string().into())
}

pub fn respond(status: u16, body: Vec<u8>) -> Response<Frames> {
    Response::builder()
        .status(status)
        .header("content-type", "application/json; charset=UTF-8")
        .header("x-content-type-options", "nosniff")
        .header("content-length", body.len())
        .body(stream::iter(vec![Frame::data(body.into())]).boxed())
        .expect("no header has a client's text")
}
