//! The protocols over HTTP/1.1. Their requests are pipelined.

use super::{Listener, Script, Visit, without_end};
use crate::amqp10::signature;
use crate::client_limits::site::Login;
use crate::sqs::client::Client as Sqs;
use serde_json::json;

const WELCOME: &[u8] = b"HTTP/1.1 200";
const JSON: &str = "application/json";
const BINARY_RECORDS: &str = "application/vnd.kafka.binary.v2+json";

fn request(visit: &Visit, line: &str, headers: &[(&str, String)], body: &str) -> Script {
    let lines: String = headers
        .iter()
        .flat_map(|(name, value)| [name, ": ", value, "\r\n"])
        .collect();
    let (host, length) = (visit.address, body.len());
    format!("{line} HTTP/1.1\r\nhost: {host}\r\n{lines}content-length: {length}\r\n\r\n{body}")
        .into()
}

fn call(visit: &Visit, line: &str, (media_type, body): (&str, &str)) -> Script {
    let headers = [
        ("authorization", visit.login.authorization()),
        ("content-type", media_type.to_owned()),
    ];
    request(visit, line, &headers, body)
}

fn get(visit: &Visit, path: &str) -> Script {
    call(visit, &format!("GET {path}"), (JSON, ""))
}

fn wrong_passwords(visit: &Visit, path: &str) -> Script {
    let password = "wrong".to_owned();
    let login = &Login {
        password,
        ..visit.login.clone()
    };
    get(&Visit { login, ..*visit }, path).repeat(100)
}

/// Parsed, each `{"":0}` takes a hundred times its text.
fn objects(bytes: usize) -> String {
    format!("[{}0]", "{\"\":0},".repeat(bytes / 7))
}

fn management_get(visit: &Visit, count: usize) -> Script {
    let body = json!({"count": count, "ackmode": "ack_requeue_true"});
    call(
        visit,
        "POST /api/queues/%2F/jobs/get",
        (JSON, &body.to_string()),
    )
}

pub const MANAGEMENT: Listener = Listener {
    name: "management API",
    setting: "amqp.management.listeners",
    log_in: |visit| get(visit, "/api/whoami"),
    welcome: WELCOME,
    without_login: |visit| wrong_passwords(visit, "/api/whoami"),
    stalled_upload: |visit| {
        without_end(call(
            visit,
            "POST /api/definitions",
            (JSON, &" ".repeat(30_000_000)),
        ))
    },
    large_reads: |visit| management_get(visit, 100).repeat(8),
    expensive: |visit| {
        let body = format!(
            "{{\"queues\":{}}}",
            objects([31 << 20, 1 << 20][visit.number % 2])
        );
        // These cost a key derivation or a compilation, unless the user is refused first.
        let costly = json!({
            "password": "secret", "tags": "", "configure": "(a{99}){99}", "write": "", "read": "",
        });
        let changes = ["PUT /api/users/other", "PUT /api/permissions/%2F/other"];
        let changes = changes.map(|line| call(visit, line, (JSON, &costly.to_string())));
        let listing = get(visit, "/api/permissions");
        let import = call(visit, "POST /api/definitions", (JSON, &body));
        [changes.concat(), listing, import].concat()
    },
    consumers: |visit| management_get(visit, 1).repeat(100),
    one_read: Some(|visit| management_get(visit, 1)),
    websocket: None,
};

fn pubsub(visit: &Visit, line: &str, body: &str) -> Script {
    let (verb, path) = line.split_once(' ').expect("a path");
    let headers = [(
        "authorization",
        format!("Bearer {}", visit.login.bearer_token()),
    )];
    request(
        visit,
        &format!("{verb} /v1/projects/tidelog/{path}"),
        &headers,
        body,
    )
}

/// The seek makes the messages that others have leased available again.
fn pull(visit: &Visit, count: usize) -> Script {
    let seek = pubsub(
        visit,
        "POST subscriptions/sub:seek",
        r#"{"time":"2000-01-01T00:00:00Z"}"#,
    );
    let body = json!({"maxMessages": count, "returnImmediately": true}).to_string();
    [seek, pubsub(visit, "POST subscriptions/sub:pull", &body)].concat()
}

pub const PUBSUB: Listener = Listener {
    name: "Pub/Sub",
    setting: "pubsub.listeners",
    log_in: |visit| pubsub(visit, "GET topics", ""),
    welcome: WELCOME,
    without_login: |visit| {
        let long = [("long", "x".repeat(60_000))];
        let keys = request(visit, "GET /.well-known/jwks.json", &long, "");
        [
            keys.repeat(visit.number % 2),
            without_end(request(visit, "GET /", &long, "")),
        ]
        .concat()
    },
    stalled_upload: |visit| {
        without_end(pubsub(
            visit,
            "POST topics/top:publish",
            &" ".repeat(19_000_000),
        ))
    },
    large_reads: |visit| pull(visit, 1000).repeat(8),
    expensive: |visit| {
        if visit.number % 2 == 1 {
            let fields = (1..15_000)
                .map(|n| format!("int32 f{n}={n};"))
                .collect::<Vec<_>>()
                .concat();
            let definition = format!("syntax=\"proto3\";message M{{{fields}}}");
            let body = json!({"schema": {"type": "PROTOCOL_BUFFER", "definition": definition}});
            return pubsub(visit, "POST schemas:validate", &body.to_string()).repeat(2);
        }
        let body = format!(
            "{{\"messages\":{}{}}}",
            objects(400_000),
            " ".repeat(19_000_000)
        );
        pubsub(visit, "POST topics/top:publish", &body)
    },
    consumers: |visit| {
        pubsub(visit, "POST subscriptions/sub:pull", r#"{"maxMessages":1}"#).repeat(100)
    },
    one_read: Some(|visit| pull(visit, 1)),
    websocket: None,
};

fn sqs(visit: &Visit, action: &str, body: &str) -> Script {
    let client = Sqs {
        address: visit.address.to_string(),
        key: Some(visit.login.key.clone()),
    };
    let mut headers = vec![("x-amz-target", format!("AmazonSQS.{action}"))];
    client.sign(&mut headers, body).expect("a signature");
    request(visit, "POST /", &headers, body)
}

fn receive(visit: &Visit, messages: u32, wait_seconds: u32) -> Script {
    let input = json!({
        "QueueUrl": "jobs", "MaxNumberOfMessages": messages, "VisibilityTimeout": 0,
        "WaitTimeSeconds": wait_seconds,
    });
    sqs(visit, "ReceiveMessage", &input.to_string())
}

pub const SQS: Listener = Listener {
    name: "SQS",
    setting: "sqs.listeners",
    log_in: |visit| sqs(visit, "ListQueues", "{}"),
    welcome: WELCOME,
    // The broker can check a signature only after the whole body.
    without_login: |visit| without_end(sqs(visit, "SendMessage", &" ".repeat(900_000))),
    stalled_upload: |visit| {
        let upload = without_end(sqs(visit, "SendMessage", &" ".repeat(7_000_000)));
        [sqs(visit, "ListQueues", "{}"), upload].concat()
    },
    large_reads: |visit| receive(visit, 10, 1).repeat(16),
    expensive: |visit| {
        let body = format!(
            "{{\"a\":{},\"b\":\"{}\"}}",
            objects(6000),
            "\\u0041".repeat(1_100_000)
        );
        sqs(visit, "SendMessage", &body).repeat(2)
    },
    consumers: |visit| receive(visit, 1, 20).repeat(100),
    one_read: Some(|visit| receive(visit, 1, 1)),
    websocket: None,
};

fn service_bus(visit: &Visit, line: &str, body: &str) -> Script {
    let (id, secret) = &visit.login.key;
    let token = match visit.login.has_token() {
        true => visit.login.authorization(),
        false => signature((id, secret), "", u32::MAX),
    };
    request(visit, line, &[("authorization", token)], body)
}

pub const SERVICE_BUS: Listener = Listener {
    name: "Service Bus administration",
    setting: "amqp.listeners",
    log_in: |visit| service_bus(visit, "GET /$namespaceinfo", ""),
    welcome: WELCOME,
    without_login: |visit| {
        without_end(request(
            visit,
            "GET /jobs",
            &[("long", "x".repeat(16_000))],
            "",
        ))
    },
    stalled_upload: |visit| without_end(service_bus(visit, "PUT /new", &" ".repeat(130_000))),
    large_reads: |visit| service_bus(visit, "GET /$Resources/queues", "").repeat(100),
    expensive: |visit| {
        let element = format!("<b {}/>", "a='' ".repeat(24));
        service_bus(
            visit,
            "PUT /new",
            &format!("<a>{}</a>", element.repeat(1000)),
        )
        .repeat(20)
    },
    // The API has no consumers, and no request that waits.
    consumers: |visit| service_bus(visit, "GET /jobs", "").repeat(100),
    one_read: None,
    websocket: None,
};

const RECORDS: &str = "/topics/log/partitions/0/records?offset=0";

pub const REST: Listener = Listener {
    name: "REST",
    setting: "http.listener",
    log_in: |visit| get(visit, "/topics"),
    welcome: WELCOME,
    without_login: |visit| wrong_passwords(visit, "/topics"),
    stalled_upload: |visit| {
        without_end(call(
            visit,
            "POST /topics/log",
            (BINARY_RECORDS, &" ".repeat(8_000_000)),
        ))
    },
    large_reads: |visit| match visit.number % 2 {
        0 => get(visit, RECORDS).repeat(16),
        _ => get(visit, "/topics/log/events?from=earliest"),
    },
    expensive: |visit| {
        let record = format!(
            "{{\"headers\":[{}{{\"key\":\"\"}}]}},",
            "{\"key\":\"\"},".repeat(9000)
        );
        let body = format!("{{\"records\":[{}{{\"value\":0}}]}}", record.repeat(80));
        call(visit, "POST /topics/log", (BINARY_RECORDS, &body))
    },
    consumers: |visit| call(visit, "POST /consumers/many", (JSON, "{}")).repeat(200),
    one_read: Some(|visit| get(visit, &format!("{RECORDS}&max_bytes=1"))),
    websocket: None,
};

pub const REGISTRY: Listener = Listener {
    name: "registry",
    setting: "http.listener",
    log_in: |visit| get(visit, "/subjects"),
    welcome: WELCOME,
    without_login: |visit| wrong_passwords(visit, "/subjects"),
    stalled_upload: |visit| {
        without_end(call(
            visit,
            "POST /subjects/log-value",
            (JSON, &" ".repeat(1_000_000)),
        ))
    },
    large_reads: |visit| get(visit, "/schemas/ids/1").repeat(100),
    expensive: |visit| {
        let schema = format!("{{\"enum\":{}}}", objects(600_000));
        let body = json!({"schemaType": "JSON", "schema": schema}).to_string();
        call(
            visit,
            "POST /compatibility/subjects/log-value/versions",
            (JSON, &body),
        )
        .repeat(2)
    },
    // The registry has no consumers, and no request that waits.
    consumers: |visit| get(visit, "/schemas").repeat(100),
    one_read: None,
    websocket: None,
};
