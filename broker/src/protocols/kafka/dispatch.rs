//! Routes a request to its handler.

use super::api::cluster::api_versions;
use super::api::context::RequestContext;
use super::api::served::find;
use super::api::table::Api;
use super::changes;
use super::connection::Clients;
use super::throttling::billed;
use super::wire::reply::{Answer, Head};
use super::wire::shape;
use crate::blocking::blocking;
use crate::broker::Broker;
use crate::connections::Connection;
use crate::connections::limits::{Exceeded, REQUEST_BYTES_MAX};
use crate::listeners::session::Session;
use crate::quotas::Bill;
use crate::traces::Request;
use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, RequestHeader};
use kafka_protocol::protocol::{Decodable, StrBytes};
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Instant;

/// A request whose estimated memory is larger computes for long enough to delay the other
/// connections of its thread.
const HEAVY_BYTES: usize = 8 << 20;

/// A request in flight.
pub struct Started {
    /// Name of the API.
    pub api: &'static str,
    pub began: Instant,
    pub bytes: usize,
    pub answer: Answer,
    /// `None` if no quotas are configured.
    pub bill: Option<Arc<Bill>>,
    /// Ended once the response is sent.
    pub trace: Option<Arc<Request>>,
}

/// A frame whose header has been read, and whose body is within the limits.
pub struct Parsed {
    /// With the length prefix.
    bytes: usize,
    /// An estimate of the memory that handling it takes, in addition to the frame.
    pub memory_bytes: usize,
    api: &'static Api,
    head: Head,
    client_id: Option<StrBytes>,
    body: Bytes,
    /// Set for ApiVersions in an unsupported version.
    downgrade: bool,
}

/// Checks a frame without decoding its body.
///
/// # Errors
/// Returns the reason why the connection must be closed.
pub fn parse(mut frame: Bytes) -> Result<Parsed, String> {
    let bytes = frame.len() + 4;
    let (Some(key), Some(version), Some(correlation_id)) = (
        frame.get(..2).and_then(|b| b.try_into().ok()),
        frame.get(2..4).and_then(|b| b.try_into().ok()),
        frame.get(4..8).and_then(|b| b.try_into().ok()),
    ) else {
        return Err("a request shorter than its header".to_owned());
    };
    let (key, version) = (i16::from_be_bytes(key), i16::from_be_bytes(version));
    let api = find(key).ok_or_else(|| match ApiKey::try_from(key) {
        Ok(api) => format!("API {api:?} is not supported"),
        Err(()) => format!("unknown API key {key}"),
    })?;
    let mut head = Head {
        version,
        correlation_id: i32::from_be_bytes(correlation_id),
    };
    if !api.serves(version) {
        if api.key != ApiKey::ApiVersions as i16 {
            return Err(format!("{} v{version} is not supported", api.name()));
        }
        // KIP-511: respond in version 0 with the supported versions.
        head.version = 0;
        return Ok(Parsed {
            bytes,
            memory_bytes: 0,
            api,
            head,
            client_id: None,
            body: Bytes::new(),
            downgrade: true,
        });
    }
    let malformed = |e: String| format!("malformed request header: {e}");
    let header_version = (api.header_version)(version);
    shape::check_header(header_version, &frame).map_err(|e| malformed(e.to_string()))?;
    let header = RequestHeader::decode(&mut frame, header_version);
    let header = header.map_err(|e| malformed(e.to_string()))?;
    if api.key != ApiKey::Produce as i16 && frame.len() > REQUEST_BYTES_MAX {
        return Err(of_request(api, head)(Exceeded::Request.to_string()));
    }
    let extent = shape::measure(api.layout, version, &frame).map_err(|error| match error {
        shape::Malformed::TooCostly(limit) => limit.to_string(),
        error => format!("malformed: {error}"),
    });
    Ok(Parsed {
        bytes,
        memory_bytes: extent.map_err(of_request(api, head))?.memory_bytes(),
        api,
        head,
        client_id: header.client_id,
        body: frame,
        downgrade: false,
    })
}

/// Prefixes an error with the request's API and version.
fn of_request(api: &Api, head: Head) -> impl Fn(String) -> String {
    move |error| format!("{} v{} request: {error}", api.name(), head.version)
}

/// Starts a request. An error is logged and closes the connection.
pub fn start(
    clients: &Clients,
    session: &Arc<Session>,
    connection: &Arc<Connection>,
    request: Parsed,
) -> Result<Started, String> {
    if request.memory_bytes <= HEAVY_BYTES {
        return start_here(clients, session, connection, request);
    }
    let started = blocking(|| start_here(clients, session, connection, request))?;
    let mut answer = started.answer;
    let answer = poll_fn(move |context| blocking(|| answer.as_mut().poll(context)));
    Ok(Started {
        answer: Box::pin(answer),
        ..started
    })
}

fn start_here(
    clients: &Clients,
    session: &Arc<Session>,
    connection: &Arc<Connection>,
    request: Parsed,
) -> Result<Started, String> {
    let began = Instant::now();
    // Every client treats a closed connection as a retriable error.
    if let Some(reason) = clients.broker.audit.refusal() {
        return Err(reason.to_owned());
    }
    let Parsed {
        bytes,
        api,
        head,
        client_id,
        body,
        downgrade,
        ..
    } = request;
    if !api.needs.is_empty() && !clients.broker.can_judge(&session.principal) {
        return Err("the broker has not caught up with ACL changes yet".to_owned());
    }
    let quotas = &clients.broker.quotas;
    let bill = quotas.bill(&session.principal, client_id.as_deref());
    let trace = traced(&clients.broker, api, client_id.as_deref(), began);
    let answer: Answer = if downgrade {
        let response = api_versions::unsupported();
        Box::pin(std::future::ready(head.encode(&response).map(Some)))
    } else {
        let context = RequestContext {
            broker: clients.broker.clone(),
            session: session.clone(),
            connection: connection.clone(),
            client_id,
            fetch_sessions: clients.fetch_sessions.clone(),
            api,
            bill: bill.clone(),
            trace: trace.clone(),
        };
        let noted = changes::Noted::of(&context, head, &body);
        let answer = (api.start)(context, head, body).map_err(of_request(api, head))?;
        match noted {
            Some(noted) => noted.with(answer),
            None => answer,
        }
    };
    let answer = match &bill {
        Some(bill) => billed(answer, bill.clone(), (api, head), (bytes, began.elapsed())),
        None => answer,
    };
    Ok(Started {
        api: api.name(),
        began,
        bytes,
        answer,
        bill,
        trace,
    })
}

/// Starts a trace for a request that writes or reads records, if tracing is enabled.
fn traced(
    broker: &Broker,
    api: &Api,
    client_id: Option<&str>,
    began: Instant,
) -> Option<Arc<Request>> {
    let traces = broker.traces.as_ref()?;
    let mut told = [ApiKey::Produce, ApiKey::Fetch, ApiKey::ShareFetch].into_iter();
    told.find(|key| *key as i16 == api.key)?;
    Some(traces.begin(&broker.cluster, client_id.unwrap_or_default(), began))
}

/// Decodes a frame as [`parse`] and [`start`] do, discards the request and returns the number of
/// trailing bytes. Needs no broker, so that fuzzing and property tests can drive it.
///
/// # Errors
/// Returns the reason why a connection would be closed.
pub fn decode_frame(frame: Bytes) -> Result<usize, String> {
    let parsed = parse(frame)?;
    if parsed.downgrade {
        return Ok(0);
    }
    let (api, head) = (parsed.api, parsed.head);
    (api.skim)(head, parsed.body).map_err(of_request(api, head))
}
