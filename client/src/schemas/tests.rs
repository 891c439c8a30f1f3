use super::failover::Failover;
use super::*;
use crate::Header;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

type Handler = dyn Fn(&str) -> Result<(u16, Value)> + Send + Sync;

/// A transport that records each request as `METHOD PATH BODY`, and passes that line to a handler.
#[derive(Clone)]
struct Mock {
    handler: Arc<Handler>,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Mock {
    fn new(handler: impl Fn(&str) -> Result<(u16, Value)> + Send + Sync + 'static) -> Mock {
        Mock {
            handler: Arc::new(handler),
            requests: Arc::default(),
        }
    }

    fn always(status: u16, body: Value) -> Mock {
        Mock::new(move |_| Ok((status, body.clone())))
    }

    fn down() -> Mock {
        Mock::new(|_| Err(Error::unreachable("refused", None)))
    }

    fn registry(&self) -> Registry {
        Registry::with_transport(self.clone())
    }

    fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.requests.lock())
    }
}

impl Transport for Mock {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        let body = String::from_utf8_lossy(&request.body);
        let line = format!("{} {} {body}", request.method.as_str(), request.path);
        let response = (self.handler)(line.trim_end()).map(|(status, body)| Response {
            status,
            body: body.to_string().into(),
        });
        self.requests.lock().push(line.trim_end().to_owned());
        Box::pin(std::future::ready(response))
    }
}

fn error(code: u32) -> Value {
    json!({"error_code": code, "message": "why"})
}

fn reference(name: &str) -> Value {
    json!({"name": name, "subject": name, "version": 1})
}

/// A version with an Avro record, which has one field of each referenced type.
fn record(name: &str, references: &[&str]) -> Value {
    let fields = references.iter().map(|r| json!({"name": r, "type": r}));
    let fields: Vec<_> = fields
        .chain([json!({"name": "n", "type": "int"})])
        .collect();
    let schema = json!({"type": "record", "name": name, "fields": fields});
    let references: Vec<_> = references.iter().map(|name| reference(name)).collect();
    json!({
        "subject": name, "version": 1, "id": 7, "schema": schema.to_string(),
        "references": references,
    })
}

const GUID: &str = "07070707-0707-0707-0707-070707070707";

/// Schema 7 references `B` and `C`, which both reference `D`.
fn diamond() -> Mock {
    Mock::new(|line| {
        let found = match line.replace(GUID, "7").as_str() {
            "GET /schemas/ids/7" | "GET /schemas/guids/7" | "GET /subjects/A/versions/latest" => {
                record("A", &["B", "C"])
            }
            "GET /subjects/B/versions/1?deleted=true" => record("B", &["D"]),
            "GET /subjects/C/versions/1?deleted=true" => record("C", &["D"]),
            "GET /subjects/D/versions/1?deleted=true" => record("D", &[]),
            "GET /schemas/ids/8" => record("E", &["Missing"]),
            _ if line.starts_with("POST /subjects/A/versions ") => json!({"id": 7}),
            _ => return Ok((404, error(codes::SCHEMA_NOT_FOUND))),
        };
        Ok((200, found))
    })
}

fn diamond_value() -> Value {
    json!({"B": {"D": {"n": 1}, "n": 2}, "C": {"D": {"n": 3}, "n": 4}, "n": 5})
}

#[tokio::test]
async fn values_round_trip_with_each_reference_fetched_once() {
    let mock = diamond();
    let registry = mock.registry();
    let serializer = Serializer::new(&registry, "A", Version::Latest).await;
    let bytes = serializer.unwrap().serialize(&diamond_value()).unwrap();
    assert_eq!(bytes[..], [0, 0, 0, 0, 7, 2, 4, 6, 8, 10]);
    assert_eq!(mock.take_requests().len(), 5);
    let deserializer = Deserializer::new(registry.clone());
    let value = deserializer.deserialize(Part::Value, &bytes, &[]).await;
    assert_eq!(value, Ok(diamond_value()));
    assert_eq!(mock.take_requests(), [""; 0], "the schema is cached");

    let definition = Definition::new(Format::Avro, "{}");
    let registered = Serializer::register(&registry, "A", &definition).await;
    let mismatch = registered.unwrap().serialize_json(r#"{"n":1}"#);
    assert!(matches!(mismatch, Err(Error::Codec(_))), "{mismatch:?}");
}

#[tokio::test]
async fn a_rust_type_round_trips_in_every_format() {
    #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    struct Order {
        order_id: i64,
        code: String,
        parent: Option<i64>,
        sizes: Vec<i64>,
    }
    let avro = r#"{"type":"record","name":"Order","fields":[{"name":"order_id","type":"long"},
        {"name":"code","type":"string"},{"name":"parent","type":["null","long"]},
        {"name":"sizes","type":{"type":"array","items":"long"}}]}"#;
    let protobuf = r#"syntax = "proto3"; message Order { int64 order_id = 1; string code = 2;
        optional int64 parent = 3; repeated sint64 sizes = 4; }"#;
    for (format, text) in [("AVRO", avro), ("PROTOBUF", protobuf), ("JSON", "{}")] {
        let registry = Mock::always(200, json!({"schemaType": format, "schema": text})).registry();
        let serializer = Serializer::with_id(&registry, 1).await.unwrap();
        let deserializer = Deserializer::new(registry);
        for (order_id, parent, sizes) in [(0, None, vec![]), (i64::MIN, Some(i64::MAX), vec![-1])] {
            let order = Order {
                order_id,
                code: "007".to_owned(),
                parent,
                sizes,
            };
            let bytes = serializer.serialize(&order).unwrap();
            let read = deserializer.deserialize(Part::Value, &bytes, &[]).await;
            assert_eq!(read, Ok(order), "{format}");
        }
    }
}

#[tokio::test]
async fn a_double_keeps_its_last_bit() {
    let number = 901.526_030_153_872_1_f64;
    let registry = Mock::always(200, json!({"schema": "\"double\""})).registry();
    let bytes = [&[0, 0, 0, 0, 1][..], &number.to_le_bytes()].concat();
    let deserializer = Deserializer::new(registry);
    let read = deserializer.deserialize(Part::Value, &bytes, &[]).await;
    assert_eq!(read, Ok(number));
}

#[tokio::test]
async fn the_id_may_be_in_the_header_of_the_part() {
    let deserializer = Deserializer::new(diamond().registry());
    let headers = [Header {
        key: wire::KEY_HEADER.to_owned(),
        value: Some([&[1][..], &[7; 16]].concat().into()),
    }];
    let body = [2, 4, 6, 8, 10];
    let key = deserializer.to_json(Part::Key, &body, &headers).await;
    assert_eq!(key.unwrap().id.to_string(), GUID);
    let value = deserializer.to_json(Part::Value, &body, &headers).await;
    assert_eq!(value, Err(DecodeError::NoSchemaId));
}

#[tokio::test(start_paused = true)]
async fn the_causes_of_a_failed_decoding_are_distinguished() {
    let decode = async |mock: Mock, payload: &[u8]| {
        let deserializer = Deserializer::new(mock.registry());
        let decoded = deserializer.to_json(Part::Value, payload, &[]).await;
        format!("{:?}", decoded.unwrap_err())
    };
    let framed = |id| wire::frame(id, &[]);
    for (mock, payload, expected) in [
        (diamond(), b"plain text".to_vec(), "NoSchemaId"),
        (diamond(), 5_i64.to_be_bytes().to_vec(), "NoSchemaId"),
        (diamond(), framed(9), "UnknownSchema"),
        (diamond(), framed(8), "InvalidSchema"),
        (diamond(), framed(7), "Mismatch"),
        (Mock::down(), framed(7), "Registry"),
        (Mock::always(404, json!("no page")), framed(7), "Registry"),
        (Mock::always(404, error(404)), framed(7), "Registry"),
        (Mock::always(200, json!("a page")), framed(7), "Registry"),
    ] {
        let error = decode(mock, &payload).await;
        assert!(error.starts_with(expected), "{payload:?}: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unknown_id_is_remembered_briefly_and_an_outage_is_not() {
    for (status, code, requests) in [(404, 40403, 1), (403, 40301, 1), (503, 50004, 18)] {
        let mock = Mock::always(status, error(code));
        let deserializer = Deserializer::new(mock.registry());
        for _ in 0..2 {
            for _ in 0..3 {
                deserializer.schema(SchemaId::Id(9)).await.unwrap_err();
            }
            assert_eq!(mock.take_requests().len(), requests, "{status}");
            tokio::time::advance(Duration::from_secs(11)).await;
        }
    }
}

#[tokio::test]
async fn endless_and_cyclic_references_end() {
    for (padding_bytes, expected) in [(0, "1000 references"), (1 << 19, "bytes with its")] {
        let next = Mutex::new(0);
        let endless = Mock::new(move |_| {
            let mut next = next.lock();
            *next += 1;
            let mut version = record("A", &[&format!("A{next}")]);
            version["schema"] = " ".repeat(padding_bytes).into();
            Ok((200, version))
        });
        let error = endless.registry().schema(SchemaId::Id(1)).await;
        let error = error.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let cyclic = Mock::always(200, record("A", &["B"]));
    let parsed = cyclic.registry().schema(SchemaId::Id(1)).await;
    assert!(matches!(parsed, Err(Error::Schema(_))), "{parsed:?}");
    assert_eq!(cyclic.take_requests().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn failover_stays_with_the_address_that_responds() {
    let busy = Mock::always(429, json!(""));
    let mocks = [Mock::down(), busy, Mock::always(200, json!([]))];
    let transports = mocks.iter().map(|mock| Box::new(mock.clone()) as _);
    let failover = Failover::new(transports.collect(), crate::RetryPolicy::never());
    let registry = Registry::with_failover(failover);
    for _ in 0..3 {
        registry.subjects(Deleted::Exclude).await.unwrap();
    }
    assert_eq!(mocks.map(|mock| mock.take_requests().len()), [1, 1, 3]);
}

#[tokio::test(start_paused = true)]
async fn only_transient_errors_are_retried() {
    for (status, requests) in [(408, 6), (429, 6), (500, 6), (504, 6), (401, 1), (409, 1)] {
        let mock = Mock::always(status, error(1));
        let rejected = Error::Rejected {
            status,
            code: 1,
            message: "why".to_owned(),
        };
        assert_eq!(mock.registry().formats().await, Err(rejected));
        assert_eq!(mock.take_requests().len(), requests, "{status}");
    }
}

#[tokio::test]
async fn requests_have_the_paths_and_bodies_of_the_api() {
    let mock = Mock::always(422, error(42201));
    let (registry, subject) = (mock.registry(), "a/b ü?");
    let definition = Definition::new(Format::Json, "{}");
    let config = Config {
        compatibility: Some("full-transitive".parse().unwrap()),
        ..Config::default()
    };
    let results = [
        registry.register(subject, &definition, true).await.err(),
        registry.look_up("s", &definition, false).await.err(),
        registry.check("s", None, &definition, true).await.err(),
        registry.versions("s", Deleted::Include).await.err(),
        registry.referenced_by("s", Version::Latest).await.err(),
        registry.versions_with_id(7).await.err(),
        registry.delete_version("s", 2, true).await.err(),
        registry.delete_subject("s", false).await.err(),
        registry.set_config(None, &config).await.err(),
        registry.set_mode(Some("s"), Mode::Import, true).await.err(),
    ];
    assert!(results.iter().all(Option::is_some));
    let body = r#"{"schema":"{}","schemaType":"JSON"}"#;
    let expected = [
        &format!("POST /subjects/a%2Fb%20%C3%BC%3F/versions?normalize=true {body}"),
        &format!("POST /subjects/s {body}"),
        &format!("POST /compatibility/subjects/s/versions?verbose=true&normalize=true {body}"),
        "GET /subjects/s/versions?deleted=true",
        "GET /subjects/s/versions/latest/referencedby",
        "GET /schemas/ids/7/versions",
        "DELETE /subjects/s/versions/2?permanent=true",
        "DELETE /subjects/s",
        r#"PUT /config {"compatibility":"FULL_TRANSITIVE"}"#,
        r#"PUT /mode/s?force=true {"mode":"IMPORT"}"#,
    ];
    assert_eq!(mock.take_requests(), expected);
    registry.set_config(Some(""), &config).await.unwrap_err();
    assert_eq!(mock.take_requests(), [""; 0], "that is not the global one");
}

#[tokio::test]
async fn an_import_keeps_the_id_the_metadata_and_the_rules() {
    let version = json!({
        "subject": "s", "version": 3, "id": 9, "schema": "1", "schemaType": null, "guid": GUID,
        "references": null, "metadata": {"tags": {}}, "ruleSet": {"later": [1]}, "later": true,
    });
    let mock = Mock::always(200, version);
    let registry = mock.registry();
    let version = registry.version("s", Version::Latest, Deleted::Exclude);
    let version = version.await.unwrap();
    assert_eq!(version.guid, Guid::parse(GUID));
    assert_eq!(registry.import(&version).await, Ok(9));
    let body =
        r#"{"id":9,"metadata":{"tags":{}},"ruleSet":{"later":[1]},"schema":"1","version":3}"#;
    let expected = format!("POST /subjects/s/versions {body}");
    assert_eq!(mock.take_requests().pop(), Some(expected));
}

#[tokio::test]
async fn the_differences_of_other_registries_are_tolerated() {
    let mock = Mock::new(|line| {
        Ok(match line.split(['?', ' ']).nth(1).unwrap_or_default() {
            "/compatibility/subjects/s/versions/latest" => (200, json!({"is_compatible": false})),
            "/config/unset" | "/mode/unset" => (404, error(codes::SUBJECT_NOT_FOUND)),
            "/config" => (200, json!({"compatibilityLevel": "FULL", "alias": "a"})),
            _ => (404, json!("no page")),
        })
    });
    let (registry, definition) = (mock.registry(), Definition::new(Format::Avro, "1"));
    let check = registry.check("s", None, &definition, false).await;
    assert!(!check.unwrap().is_compatible);
    assert_eq!(registry.config(Some("unset")).await, Ok(None));
    assert_eq!(registry.mode(Some("unset")).await, Ok(None));
    let config = registry.config(None).await.unwrap();
    assert_eq!(
        json!(config),
        json!({"compatibility": "FULL", "alias": "a"})
    );
}

/// Compiles only if the futures can move between threads.
#[tokio::test]
async fn calls_can_be_spawned() {
    let registry = diamond().registry();
    let task = tokio::spawn(async move {
        let definition = Definition::new(Format::Avro, "1");
        registry.check("s", None, &definition, false).await.ok();
        let deserializer = Deserializer::new(registry);
        deserializer.to_json(Part::Key, b"text", &[]).await
    });
    assert_eq!(task.await.unwrap(), Err(DecodeError::NoSchemaId));
}

#[tokio::test(start_paused = true)]
async fn the_status_not_implemented_is_not_retried() {
    let mock = Mock::always(501, error(1));
    assert!(!mock.registry().formats().await.unwrap_err().is_transient());
    assert_eq!(mock.take_requests().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn subjects_and_versions_are_sorted() {
    let registry = Mock::always(200, json!(["b", "a"])).registry();
    assert_eq!(
        registry.subjects(Deleted::Exclude).await.unwrap(),
        ["a", "b"]
    );
    let registry = Mock::always(200, json!([10, 9])).registry();
    assert_eq!(
        registry.versions("s", Deleted::Exclude).await.unwrap(),
        [9, 10]
    );
}

#[tokio::test(start_paused = true)]
async fn the_credentials_of_a_broker_connection_are_reused_except_for_a_delegation_token() {
    use crate::{Sasl, ScramHash::Sha256};
    let bearer = Sasl::oauth_bearer(async || Ok("token".to_owned()));
    for (sasl, expected) in [
        (Sasl::plain("u", "p"), "Basic dTpw"),
        (Sasl::scram(Sha256, "u", "p"), "Basic dTpw"),
        (bearer, "Bearer token"),
    ] {
        let credentials = Credentials::from_sasl(&sasl).unwrap();
        assert_eq!(credentials.authorization().await.unwrap(), expected);
    }
    assert!(Credentials::from_sasl(&Sasl::delegation_token(Sha256, "id", b"hmac")).is_none());
}
