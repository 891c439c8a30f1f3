//! Serves gRPC calls.

use crate::body::{Frames, RequestBody, header};
use crate::call::Call;
use crate::login::Login;
use crate::methods::{DECODED_GROWTH, METHODS, REQUEST_BYTES_MAX, streaming};
use crate::status::{Code, Result, Status, refuse, unsupported};
use crate::wire::framing::{frame, timeout};
use crate::wire::{Any, ErrorInfo, StatusDetails, StreamingPullRequest};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
use futures_util::{StreamExt as _, stream};
use hyper::body::Frame;
use hyper::header::HeaderValue;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Response};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use prost::Message as _;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

const ESCAPED: &AsciiSet = &CONTROLS.add(b'%').add(b' ');
/// The maximum size of the list of failed ack ids. In Base64 and with the other trailers, a list of
/// this size stays below gRPC's default limit of 8 KiB.
const FAILED_ACK_IDS_BYTES_MAX: usize = 5 << 10;
/// The maximum number of bytes that Protobuf adds to an entry of a map.
const ENTRY_OVERHEAD_BYTES: usize = 8;

pub async fn serve(
    mut call: Call,
    login: Login,
    head: &Parts,
    mut body: RequestBody,
) -> Result<Response<Frames>> {
    let is_known = matches!(header(head, "grpc-encoding"), "" | "identity" | "gzip");
    refuse(&[(!is_known, "compression other than gzip")])?;
    call.timeout = timeout(header(head, "grpc-timeout"));
    let path = head.uri.path().strip_prefix("/google.");
    if path == Some("pubsub.v1.Subscriber/StreamingPull") {
        return Ok(respond(open_stream(call, login, body)));
    }
    let method = METHODS.iter().find(|method| Some(method.grpc) == path);
    let method = method.ok_or_else(|| unsupported(head.uri.path()))?;
    let request = body.only_message(method.request_bytes_max).await?;
    body.reserve(request.len() * method.decoded_growth).await?;
    let response = (method.run)(&call, request).await?;
    Ok(respond(
        stream::iter(vec![Frame::data(frame(&response)), trailers(None)]).boxed(),
    ))
}

/// Opens a `StreamingPull`. The stream has a task of its own, so that it reads acknowledgements
/// even while the client does not read responses. Dropping the response aborts the task.
fn open_stream(call: Call, login: Login, mut body: RequestBody) -> Frames {
    let ((sender, responses), mut task) = (mpsc::channel(1), JoinSet::new());
    let account = call.account.clone();
    task.spawn(account.meter(Box::pin(async move {
        let served = async {
            let first = body
                .next_message(REQUEST_BYTES_MAX)
                .await?
                .unwrap_or_default();
            body.charge(first.len() * DECODED_GROWTH)?;
            streaming::run(
                &call,
                &login,
                StreamingPullRequest::decode(first)?,
                body,
                &sender,
            )
            .await
        };
        if let Err(status) = served.await {
            let _ = sender.send(Err(status)).await;
        }
    })));
    Box::pin(stream::unfold(Some((responses, task)), |state| async {
        let (mut responses, task) = state?;
        Some(match responses.recv().await.transpose() {
            Ok(Some(response)) => (
                Frame::data(frame(&response.encode_to_vec())),
                Some((responses, task)),
            ),
            end => (trailers(end.err()), None),
        })
    }))
}

/// Builds the response to a failed call.
///
/// A client discards trailers above its limit, and Python's client then reports that all ack ids
/// succeeded. Unlisted ids count as successful too, so a long list of failed ids is omitted as a
/// whole, which fails every id. Java's client always gets the list, because some of its releases
/// report success without one.
pub fn failure(mut status: Status, user_agent: &str) -> Response<Frames> {
    let sizes = status
        .failed_ack_ids
        .iter()
        .map(|(id, reason)| id.len() + reason.len() + ENTRY_OVERHEAD_BYTES);
    if sizes.sum::<usize>() > FAILED_ACK_IDS_BYTES_MAX && !user_agent.contains("grpc-java") {
        let failed = std::mem::take(&mut status.failed_ack_ids);
        if failed
            .iter()
            .any(|(_, reason)| reason.starts_with("TRANSIENT"))
        {
            // This code makes the client repeat the whole call.
            status.code = Code::Unavailable;
        }
    }
    respond(stream::iter(vec![trailers(Some(status))]).boxed())
}

fn respond(frames: Frames) -> Response<Frames> {
    let mut response = Response::new(frames);
    for (name, value) in [
        ("content-type", "application/grpc"),
        ("grpc-accept-encoding", "gzip"),
    ] {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}

fn trailers(failure: Option<Status>) -> Frame<bytes::Bytes> {
    let mut trailers = HeaderMap::new();
    let mut add = |name, value: String| {
        trailers.insert(
            name,
            value.try_into().expect("the value is printable ASCII"),
        )
    };
    let code = failure.as_ref().map_or(0, |status| status.code as i32);
    add("grpc-status", code.to_string());
    if let Some(Status {
        message,
        failed_ack_ids,
        ..
    }) = failure
    {
        add(
            "grpc-message",
            utf8_percent_encode(&message, ESCAPED).to_string(),
        );
        let mut details = Vec::new();
        if !failed_ack_ids.is_empty() {
            let info = ErrorInfo {
                reason: Status::INFO_REASON.to_owned(),
                domain: Status::INFO_DOMAIN.to_owned(),
                metadata: failed_ack_ids,
            };
            details.push(Any {
                type_url: Status::INFO_TYPE.to_owned(),
                value: info.encode_to_vec(),
            });
        }
        // The details are always sent, because Python's subscriber takes a failed acknowledgement
        // without this trailer as a success.
        let details = StatusDetails {
            code,
            message,
            details,
        }
        .encode_to_vec();
        add(
            "grpc-status-details-bin",
            BASE64_STANDARD_NO_PAD.encode(details),
        );
    }
    Frame::trailers(trailers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::invalid;
    use futures_util::FutureExt as _;

    /// Returns the size of the trailers as HTTP/2 counts it, and the number of ids that they list.
    fn report(ids: usize, user_agent: &str) -> (usize, usize) {
        let mut status = invalid("some ack ids are invalid or have expired");
        let reason = "PERMANENT_FAILURE_INVALID_ACK_ID";
        status
            .failed_ack_ids
            .extend((0..ids).map(|at| (format!("1-0-0-{at:x}-1"), reason.to_owned())));
        let frame = failure(status, user_agent)
            .body_mut()
            .next()
            .now_or_never()
            .flatten()
            .unwrap();
        let trailers = frame.into_trailers().unwrap();
        let bytes = trailers
            .iter()
            .map(|(name, value)| name.as_str().len() + value.len() + 32);
        let encoded = BASE64_STANDARD_NO_PAD
            .decode(&trailers["grpc-status-details-bin"])
            .unwrap();
        let info = StatusDetails::decode(&encoded[..])
            .unwrap()
            .details
            .pop()
            .unwrap_or_default();
        (
            bytes.sum(),
            ErrorInfo::decode(&info.value[..]).unwrap().metadata.len(),
        )
    }

    #[test]
    fn an_omitted_transient_failure_can_be_retried() {
        let mut status = invalid("some ack ids are invalid or have expired");
        let failed =
            (0..1000).map(|id| (id.to_string(), "TRANSIENT_FAILURE_UNAVAILABLE".to_owned()));
        status.failed_ack_ids.extend(failed);
        let frame = failure(status, "")
            .body_mut()
            .next()
            .now_or_never()
            .flatten();
        assert_eq!(frame.unwrap().into_trailers().unwrap()["grpc-status"], "14");
    }

    #[test]
    fn trailers_fit_and_list_all_failed_ack_ids_or_none() {
        for ids in 0..200 {
            let (bytes, listed) = report(ids, "grpc-python/1.70.0");
            assert!(bytes < 8 << 10, "{ids} ids take {bytes} bytes");
            assert!(listed == ids || (listed == 0 && ids > 100));
        }
        assert_eq!(report(1000, "grpc-java-netty/1.70.0").1, 1000);
    }
}
