use super::*;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, pending, ready};
use serde_json::json;
use std::sync::atomic::{AtomicUsize, Ordering};
use tidelog_client::schemas::{Request, Response, Transport, wire};

const AVRO: &str = r#"{"type":"record","name":"A","fields":[{"name":"n","type":"int"}]}"#;
const PROTOBUF: &str = r#"syntax = "proto3"; message A { int32 n = 1; }"#;

/// Ids 1 to 3 are schemas of the three formats, 4 is forbidden, and those from 100 on get no
/// response. It counts its requests.
struct FakeRegistry(Arc<AtomicUsize>);

impl Transport for FakeRegistry {
    fn send(&self, request: Request) -> BoxFuture<'_, schemas::Result<Response>> {
        self.0.fetch_add(1, Ordering::Relaxed);
        let id = request.path.rsplit('/').next().expect("a segment");
        let (status, body) = match id.parse().expect("an id") {
            1 => (200, json!({"schema": AVRO})),
            2 => (200, json!({"schema": PROTOBUF, "schemaType": "PROTOBUF"})),
            3 => (200, json!({"schema": "{}", "schemaType": "JSON"})),
            4 => (403, json!({"error_code": 40301})),
            100.. => return pending().boxed(),
            _ => (404, json!({"error_code": 40403})),
        };
        let body = body.to_string().into();
        ready(Ok(Response { status, body })).boxed()
    }
}

/// A decoder, and the number of its requests.
pub fn decoder() -> (Decoder, Arc<AtomicUsize>) {
    let requests = Arc::new(AtomicUsize::new(0));
    let registry = Registry::with_transport(FakeRegistry(requests.clone()));
    (Decoder::new(Some(registry)), requests)
}

fn value(id: i32, body: &[u8]) -> Rendered {
    render::field(&wire::frame(id, body).into(), Part::Value, &[], Form::Auto)
}

async fn decoded(decoder: &mut Decoder, mut fields: Vec<Rendered>) -> Vec<Rendered> {
    let all = fields.iter_mut().collect();
    decoder.decode(all, render::short_json, Duration::MAX).await;
    fields
}

#[tokio::test]
async fn each_format_is_shown_as_json_with_its_schema() {
    let header = Header {
        key: wire::VALUE_HEADER.to_owned(),
        value: Some(wire::frame(2, &[0]).into()),
    };
    let by_header = render::field(&vec![8, 7].into(), Part::Value, &[header], Form::Auto);
    let json = value(3, br#"{"n":7}"#);
    let fields = vec![value(1, &[14]), value(2, &[0, 8, 7]), json, by_header];
    let fields = decoded(&mut decoder().0, fields).await;
    for (field, id) in fields.iter().zip([1, 2, 3, 2]) {
        assert_eq!(field.text, r#"{"n":7}"#);
        assert_eq!(field.schema, Some(SchemaLink::of(SchemaId::Id(id))));
    }
    assert_eq!((&*fields[0].form, fields[0].bytes), ("JSON from Avro", 6));
}

#[tokio::test]
async fn a_failure_keeps_the_bytes_and_asks_once_per_id() {
    let (mut decoder, requests) = decoder();
    for (id, expected) in [(1, "not match"), (4, "not authorized"), (5, "not in the")] {
        for field in decoded(&mut decoder, vec![value(id, &[0xff]); 20]).await {
            assert_eq!(field.text, "ff");
            let failure = field.failure.expect("a reason");
            assert!(failure.contains(expected), "{failure}");
        }
    }
    assert_eq!(requests.load(Ordering::Relaxed), 3);
}

#[tokio::test]
async fn a_silent_registry_is_awaited_once() {
    let (mut decoder, requests) = decoder();
    decoded(&mut decoder, vec![value(1, &[2])]).await;
    decoder.lookup_time = Duration::from_millis(1);
    let fields = (100..150).chain([1]).map(|id| value(id, &[2])).collect();
    let mut fields = decoded(&mut decoder, fields).await;
    assert_eq!(fields.pop().expect("a field").text, r#"{"n":1}"#);
    for field in fields {
        assert_eq!(field.failure.as_deref(), Some(TIMED_OUT));
    }
    assert_eq!(requests.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_page_stops_decoding_when_its_time_is_spent() {
    let (mut first, mut second) = (value(1, &[2]), value(1, &[2]));
    let (mut decoder, _) = decoder();
    let fields = vec![&mut first, &mut second];
    let decoding = decoder.decode(fields, render::short_json, Duration::ZERO);
    decoding.await;
    assert_eq!(first.text, r#"{"n":1}"#);
    assert_eq!(second.failure.as_deref(), Some(SKIPPED));
}

#[tokio::test]
async fn numbers_and_chosen_formats_stay_as_they_are() {
    let number = (5_i64 << 24).to_be_bytes().to_vec().into();
    let number = render::field(&number, Part::Key, &[], Form::Auto);
    let hex = render::field(&wire::frame(1, &[2]).into(), Part::Value, &[], Form::Hex);
    let fields = decoded(&mut decoder().0, vec![number, hex]).await;
    assert_eq!((&*fields[0].text, &fields[0].failure), ("83886080", &None));
    assert_eq!(fields[1].text, "00 00 00 00 01 02");
    let off = decoded(&mut Decoder::new(None), vec![value(1, &[2])]).await;
    assert_eq!(off, [value(1, &[2])]);
}
