use super::otlp::{Code, ExportRequest, ExportResponse, PartialSuccess};
use super::*;
use crate::produce::{ProduceError, failure};
use crate::telemetry::otlp::{KeyValue, Value};
use bytes::Bytes;
use prost::Message as _;
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_broker_metadata::metadata::Topic;
use tidelog_http_client::TrustRoots;
use tidelog_replication::ProposeError;
use tidelog_replication::tasks::CancelOnDrop;
use tidelog_storage::batch::BatchBuilder;
use tidelog_storage::batch::rebuild::recompressed;
use tidelog_storage::compression::Compression;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use uuid::Uuid;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const SPAN: &str = "00f067aa0ba902b7";

/// A batch whose records have these `traceparent` headers.
fn batch(base_offset: i64, parents: &[Option<&str>]) -> Bytes {
    let mut batch = BatchBuilder::new(base_offset, 0, 1000, None);
    for parent in parents {
        let header = parent.map(|parent| (&b"traceparent"[..], Some(parent.as_bytes())));
        batch.push_with_headers(None, Some(b"v"), header.as_slice());
    }
    batch.finish()
}

fn parent(flags: &str) -> String {
    format!("00-{TRACE}-{SPAN}-{flags}")
}

fn topic() -> Topic {
    Topic {
        name: "orders".to_owned(),
        id: Uuid::from_u128(7),
        partitions: Vec::new(),
        configs: BTreeMap::new(),
        first_sequences: true,
        remote: None,
    }
}

fn request(ratio: f64) -> RequestTrace {
    RequestTrace::new("shop".to_owned(), Sampler::new(ratio), Instant::now())
}

fn spans_of(request: &RequestTrace) -> Vec<Span> {
    spans::of(request, &request.steps(), Instant::now())
}

fn written(ratio: f64, batch: Bytes, outcome: Result<i64, ProposeError>) -> Vec<Span> {
    let request = request(ratio);
    if let Some(decision) = request.record_write(&topic(), 3, batch) {
        decision.set(outcome.map_err(|error| failure(&ProduceError::from(error))));
    }
    spans_of(&request)
}

fn read(ratio: f64, batch: Bytes) -> Vec<Span> {
    let request = request(ratio);
    request.record_read(&topic(), 3, &[batch.into()], Duration::ZERO);
    spans_of(&request)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn attribute(span: &Span, key: &str) -> String {
    let of_key = |attribute: &&KeyValue| attribute.key == key;
    let found = span.attributes.iter().find(of_key);
    let value = found.and_then(|attribute| attribute.value.clone());
    value.map_or_else(String::new, |value| value.to_string())
}

#[test]
fn produce_and_fetch_spans_join_the_records_trace() {
    let traced = parent("01");
    let parents = [None, Some(&*traced), Some(&*traced)];
    let spans = written(0.0, batch(0, &parents), Ok(40));
    let names: Vec<&str> = spans.iter().map(|span| &*span.name).collect();
    assert_eq!(names, ["produce orders", "replicate orders"]);
    assert_eq!(hex(&spans[0].parent_span_id), SPAN);
    assert_eq!(spans[1].parent_span_id, spans[0].span_id);
    let fetched = read(0.0, batch(40, &parents));
    assert_eq!(fetched.len(), 1);
    assert_eq!(fetched[0].name, "fetch orders");
    assert_eq!(hex(&fetched[0].parent_span_id), SPAN);
    for span in spans.iter().chain(&fetched) {
        assert_eq!(hex(&span.trace_id), TRACE);
        assert!(span.end_time_unix_nano >= span.start_time_unix_nano);
        for (key, value) in [
            ("messaging.system", "kafka"),
            ("messaging.destination.name", "orders"),
            ("messaging.destination.partition.id", "3"),
            ("messaging.kafka.offset", "41"),
            ("messaging.client.id", "shop"),
            ("messaging.batch.message_count", "3"),
        ] {
            assert_eq!(attribute(span, key), value, "{}: {key}", span.name);
        }
    }
}

#[test]
fn a_sampled_batch_starts_a_trace_that_fetches_continue() {
    assert_eq!(written(0.0, batch(0, &[None]), Ok(5)), []);
    assert_eq!(read(0.0, batch(5, &[None])), []);
    let spans = written(1.0, batch(0, &[None]), Ok(5));
    assert!(spans[0].parent_span_id.is_empty());
    let fetched = read(1.0, batch(5, &[None]));
    assert_eq!(fetched[0].trace_id, spans[0].trace_id);
    assert_eq!(fetched[0].parent_span_id, spans[0].span_id);
    // The next batch starts a different trace.
    assert_ne!(read(1.0, batch(6, &[None]))[0].trace_id, spans[0].trace_id);
}

#[test]
fn an_unsampled_context_produces_no_spans() {
    let parent = parent("00");
    assert_eq!(written(1.0, batch(0, &[Some(&*parent), None]), Ok(0)), []);
}

#[test]
fn only_sampled_batches_are_decompressed() {
    let parent = parent("01");
    let plain = batch(0, &[Some(&*parent)]);
    for codec in [Compression::Gzip, Compression::Zstd] {
        let compressed = Bytes::from(recompressed(&plain, codec).expect("compressed"));
        assert_eq!(read(0.0, compressed.clone()), []);
        assert_eq!(hex(&read(1.0, compressed)[0].trace_id), TRACE);
    }
}

#[test]
fn each_trace_of_a_batch_has_its_own_spans() {
    let other = parent("01").replace(TRACE, &TRACE.replace('4', "5"));
    let first = parent("01");
    let all = [batch(0, &[Some(&*first), Some(&*other)]), batch(2, &[None])].concat();
    let fetched = read(0.0, all.into());
    let offsets = fetched
        .iter()
        .map(|s| attribute(s, "messaging.kafka.offset"));
    assert_eq!(offsets.collect::<Vec<_>>(), ["0", "1"]);
    assert_ne!(fetched[0].trace_id, fetched[1].trace_id);
}

#[test]
fn a_share_fetch_traces_only_its_acquired_records() {
    let parent = parent("01");
    for (ratio, batch) in [
        (0.0, batch(5, &[None, Some(&*parent), None])),
        (1.0, batch(5, &[None; 3])),
    ] {
        let offsets = |first, last| {
            let request = request(ratio);
            let records = [batch.clone().into()];
            let only = Some(&[(first, last)][..]);
            request.record_partial_read((&topic(), 0), &records, only, Duration::ZERO);
            let spans = spans_of(&request).into_iter();
            let offsets = spans.map(|span| attribute(&span, "messaging.kafka.offset"));
            offsets.collect::<Vec<_>>()
        };
        assert_eq!(offsets(6, 7), ["6"]);
        assert!(offsets(8, 9).is_empty());
    }
}

#[test]
fn a_failed_append_has_an_error_status() {
    let parent = parent("01");
    let spans = written(0.0, batch(0, &[Some(&*parent)]), Err(ProposeError::Timeout));
    for span in &spans {
        assert_eq!(attribute(span, "error.type"), "timeout");
        assert_eq!(attribute(span, "messaging.kafka.offset"), "");
        let status = span.status.as_ref().expect("a status");
        assert_eq!(status.code, i32::from(Code::Error));
        assert!(status.message.contains("majority"), "{}", status.message);
    }
    assert_eq!(spans.len(), 2);
}

/// A mock collector that serves one request and returns it.
async fn collect(
    listener: &TcpListener,
    status: &str,
    response: ExportResponse,
) -> (String, ExportRequest) {
    let (mut stream, _) = listener.accept().await.expect("a connection");
    let mut read = Vec::new();
    let (head, body) = loop {
        assert!(
            stream.read_buf(&mut read).await.expect("read") > 0,
            "truncated request"
        );
        let end = read.windows(4).position(|bytes| bytes == b"\r\n\r\n");
        let Some(end) = end else { continue };
        let head = String::from_utf8_lossy(&read[..end]).into_owned();
        let (_, length) = head.split_once("content-length: ").expect("a length");
        let length: usize = length.lines().next().expect("one").parse().expect("number");
        if read.len() >= end + 4 + length {
            break (head, read.split_off(end + 4));
        }
    };
    let response = response.encode_to_vec();
    let length = response.len();
    let start = format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n");
    let response = [start.as_bytes(), &response].concat();
    stream.write_all(&response).await.expect("response sent");
    (head, ExportRequest::decode(&body[..]).expect("spans"))
}

/// Starts exporting three spans to the returned listener, until the sender is dropped.
async fn three_spans() -> (TcpListener, Arc<Traces>, CancelOnDrop) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let settings = CollectorSettings {
        url: format!("http://{address}/v1/traces"),
        headers: vec![("x-key".to_owned(), "secret".into())],
        trust_roots: TrustRoots::System,
        service: "shop-log".to_owned(),
    };
    let stop = CancelOnDrop(Tasks::default());
    let traces = Traces::start(settings, BrokerId(2), &stop.0);
    let request = Arc::new(request(1.0));
    request.record_write(&topic(), 0, batch(0, &[None]));
    request.record_read(&topic(), 1, &[batch(0, &[None]).into()], Duration::ZERO);
    traces.end(&request);
    (listener, traces, stop)
}

#[tokio::test]
async fn a_retry_waits_as_long_as_the_collector_asks() {
    let (listener, _traces, _stop) = three_spans().await;
    let status = "429 Too Many Requests\r\nretry-after: 3";
    let (_, first) = collect(&listener, status, ExportResponse::default()).await;
    // The runtime has one thread, so the sender has not read the response yet.
    let throttled_at = Instant::now();
    let (_, second) = collect(&listener, "200 OK", ExportResponse::default()).await;
    assert!(throttled_at.elapsed() >= Duration::from_secs(3));
    assert_eq!(first, second);
}

/// Exports three spans to a mock collector. Returns its request and the counts of sent and lost
/// spans.
async fn send(status: &str, response: ExportResponse) -> (String, ExportRequest, (u64, u64)) {
    let (listener, traces, stop) = three_spans().await;
    let (head, export) = collect(&listener, status, response).await;
    let counts = || {
        let counts = [&traces.counts.sent, &traces.counts.lost];
        counts.map(|count| count.load(Ordering::Relaxed))
    };
    while counts() == [0, 0] {
        tokio::task::yield_now().await;
    }
    drop(stop);
    let [sent, lost] = counts();
    (head, export, (sent, lost))
}

#[tokio::test]
async fn exported_and_rejected_spans_are_counted() {
    let partial = ExportResponse {
        partial_success: Some(PartialSuccess {
            rejected_spans: 1,
            error_message: "too old".to_owned(),
        }),
    };
    let (all, some, none) = tokio::join!(
        send("200 OK", ExportResponse::default()),
        send("200 OK", partial),
        send("400 Bad Request", ExportResponse::default()),
    );
    assert_eq!([all.2, some.2, none.2], [(3, 0), (2, 1), (0, 3)]);
    let (head, export, _) = all;
    assert!(head.starts_with("POST /v1/traces HTTP/1.1\r\n"), "{head}");
    assert!(
        head.contains("content-type: application/x-protobuf"),
        "{head}"
    );
    assert!(head.contains("x-key: secret"), "{head}");
    let sent = &export.resource_spans[0];
    let resource = sent.resource.as_ref().expect("a resource");
    let name = resource.attributes[0].value.as_ref().expect("a value");
    assert_eq!(name.value, Some(Value::String("shop-log".to_owned())));
    assert_eq!(sent.scope_spans[0].spans.len(), 3);
}

#[tokio::test]
async fn excess_traces_are_dropped_without_blocking() {
    let (completed, _kept) = mpsc::unbounded_channel();
    let traces = Traces {
        completed,
        queued_kib: Arc::new(Semaphore::new(1)),
        counts: Counts::default(),
    };
    for lost in [0, 1, 2] {
        let request = Arc::new(request(1.0));
        request.record_write(&topic(), 0, batch(0, &[None]));
        traces.end(&request);
        assert_eq!(traces.counts.lost.load(Ordering::Relaxed), lost);
    }
}
