//! Produce in both versions, and the calls that describe topics.

use super::{Rest, cluster, column, run, text};
use anyhow::Result;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tidelog_tests::{Cluster, topics};

pub const TRACEPARENT: &str = "00-0123456789abcdef0123456789abcdef-0123456789abcdef-01";

async fn v3_path(rest: &Rest, topic: &str) -> Result<String> {
    let clusters = rest.get("/v3/clusters").await?;
    Ok(format!(
        "/v3/clusters/{}/topics/{topic}/records",
        text(&clusters["data"][0]["cluster_id"])?
    ))
}

pub async fn v2_round_trips(cluster: &Cluster) -> Result<()> {
    topics::create(cluster, "plain", 1, 3).await?;
    let rest = Rest::of(cluster, 1);
    let headers = json!([{"key": "h", "value": "/w=="}, {"key": "h", "value": null}]);
    rest.produce(
        "plain",
        json!([{"key": "k", "value": {"a": "é"}, "headers": headers}]),
    )
    .await?;
    let traced = Rest::of(cluster, 2)
        .format("binary")
        .with("traceparent", TRACEPARENT);
    traced
        .produce("plain", json!([{"key": "a2V5", "value": "WzFd"}]))
        .await?;
    let edited = "\u{feff}{\"records\":\r\n[{\"key\": [1, 2]}]}\r\n";
    Rest::of(cluster, 3)
        .post("/topics/plain/partitions/0", edited)
        .await?;
    let records = rest.read("plain", 3).await?;
    assert_eq!(column(&records, "key"), json!(["k", "key", [1, 2]]));
    assert_eq!(column(&records, "value"), json!([{"a": "é"}, [1], null]));
    assert_eq!(records[0]["headers"], headers);
    assert!(run(cluster, "consume plain --from-beginning -n 3 --json")?.contains(TRACEPARENT));

    assert_eq!(rest.get("/brokers").await?, json!({"brokers": [1, 2, 3]}));
    assert_eq!(rest.get("/topics").await?, json!(["plain"]));
    let topic = rest.get("/topics/plain").await?;
    assert_eq!(topic["configs"]["cleanup.policy"], "delete");
    assert!(topic["partitions"][0]["replicas"][2]["broker"].is_i64());
    Ok(())
}

pub async fn bad_requests_write_nothing(cluster: &Cluster) -> Result<()> {
    run(
        cluster,
        "topic create strict --partitions 1 --config cleanup.policy=compact",
    )?;
    let (rest, post) = (Rest::of(cluster, 1), "POST /topics/strict");
    let good = json!({"key": "YQ==", "value": "YQ=="});
    for (format, records, code) in [
        ("xml", json!([good]), 415),
        ("json", json!([]), 422),
        ("json", json!([good, {"valeu": 1}]), 422),
        ("json", json!(vec![&good; 10_001]), 422),
        ("json", json!([good, {"value": "x".repeat(1 << 20)}]), 413),
        ("json", json!([{"partition": 1}]), 40402),
        ("binary", json!([good, {"value": "?"}]), 422),
        ("avro", json!([good]), 42201),
        ("avro", json!([{"value": 1}]), 42202),
    ] {
        rest.format(format)
            .fails(post, json!({"records": records}), code)
            .await?;
    }
    let nested = format!("{{\"records\":[{{\"value\":{}", "[".repeat(100_000));
    rest.fails(post, nested, 400).await?;
    rest.fails(
        "POST /topics/missing",
        json!({"records": [good, good]}),
        40401,
    )
    .await?;
    rest.with("origin", "http://other.invalid")
        .fails(post, "", 40301)
        .await?;
    let mut huge = rest
        .with("content-length", "9000000")
        .open(&format!("{post} HTTP/1.1"))
        .await?;
    huge.after("HTTP/1.1 413").await?;
    let keyless = rest.call(post, json!({"records": [{"value": 1}]})).await?;
    assert_eq!(keyless["offsets"][0]["error_code"], 50002);
    assert_eq!(
        rest.get("/topics/strict/partitions/0/offsets").await?["end_offset"],
        0
    );
    let mixed = rest
        .call(post, json!({"records": [good, {"value": 1}, good]}))
        .await?;
    assert_eq!(mixed["offsets"][0]["offset"], 0);
    assert_eq!(mixed["offsets"][1]["error_code"], 50002);
    assert_eq!(mixed["offsets"][2]["offset"], 1);
    rest.produce("strict", json!([good])).await
}

pub async fn large_requests_reach_other_leaders(cluster: &Cluster) -> Result<()> {
    topics::create(cluster, "large", 6, 1).await?;
    let record =
        |p: usize| json!({"partition": p, "value": "x".repeat([700_000, 1_039_000][p % 2])});
    Rest::of(cluster, 1)
        .produce("large", (0..6).map(record).collect())
        .await
}

pub async fn schemas_encode_and_decode(cluster: &Cluster) -> Result<()> {
    for (format, schema) in [
        (
            "avro",
            r#"{"type":"record","name":"A","fields":[{"name":"n","type":"int"}]}"#,
        ),
        ("jsonschema", r#"{"properties":{"n":{"type":"integer"}}}"#),
        (
            "protobuf",
            r#"syntax = "proto3"; message A { int32 n = 1; }"#,
        ),
    ] {
        topics::create(cluster, format, 1, 1).await?;
        let (rest, post) = (
            Rest::of(cluster, 2).format(format),
            &format!("POST /topics/{format}"),
        );
        let body = |field: &str, schema: &Value, n| json!({field: schema, "records": [{"value": {"n": n}}]});
        let id = &rest
            .call(post, body("value_schema", &json!(schema), json!(1)))
            .await?["value_schema_id"];
        rest.call(post, body("value_schema_id", id, json!(2)))
            .await?;
        rest.fails(post, body("value_schema_id", id, json!("x")), 42203)
            .await?;
        rest.fails(post, body("value_schema", &json!("{"), json!(0)), 42205)
            .await?;
        let path = v3_path(&rest, format).await?;
        for mut value in [
            json!({}),
            json!({"schema_id": id}),
            json!({"schema_version": 1}),
            json!({"type": format, "schema": schema}),
        ] {
            value["data"] = json!({"n": 3});
            let result = rest
                .plain_json()
                .post(&path, json!({"value": value}))
                .await?;
            assert_eq!(result["value"]["schema_id"], *id, "{result}");
        }
        let records = Rest::of(cluster, 3).format(format).read(format, 6).await?;
        assert_eq!(
            column(&records, "value"),
            json!([1, 2, 3, 3, 3, 3].map(|n| json!({"n": n})))
        );
        let (mut stream, _) = rest
            .follow(&format!("/topics/{format}/events?from=earliest"))
            .await?;
        assert_eq!(stream.event().await?.1["value"], json!({"n": 1}));
    }
    Ok(())
}

pub async fn v3_reports_each_record(cluster: &Cluster) -> Result<()> {
    topics::create(cluster, "three", 1, 3).await?;
    let rest = Rest::of(cluster, 3).plain_json();
    let body = r#"{"key":{"type":"BINARY","data":"aw=="},"value":{"type":"JSON","data":"}"},
        "headers":[{"name":"h","value":"dg=="}],"timestamp":"2026-01-01T00:00:00Z"}
        {"value":{"type":"STRING","data":1}} {"partition_id":7}{"value":{"type":"STRING","data":"2"}} {"#;
    let (status, results) = rest
        .send(&format!("POST {}", v3_path(&rest, "three").await?), body)
        .await?;
    assert_eq!(
        (status, column(&results, "error_code")),
        (200, json!([200, 400, 40402, 200, 400]))
    );
    assert_eq!(column(&results, "offset"), json!([0, null, null, 1, null]));
    assert_eq!(results[0]["timestamp"], "2026-01-01T00:00:00.000Z");
    assert_eq!(results[0]["key"], json!({"type": "BINARY", "size": 1}));
    let records = rest.read("three", 2).await?;
    assert_eq!(column(&records, "value"), json!(["}", 2]));
    assert_eq!(
        records[0]["headers"],
        json!([{"key": "h", "value": "dg=="}])
    );
    let line = format!("POST {}", v3_path(&rest, "missing").await?);
    let (_, results) = rest.send(&line, "{}".repeat(500)).await?;
    assert_eq!(column(&results, "error_code"), json!(vec![40401; 500]));
    rest.fails("POST /v3/clusters/other/topics/three/records", "{}", 404)
        .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_produce_stream_outlasts_the_idle_timeout() -> Result<()> {
    let cluster = cluster(1, &[("http.connections.max.idle.ms", "3000")]).await?;
    topics::create(&cluster, "endless", 1, 1).await?;
    let rest = Rest::of(&cluster, 1);
    rest.produce("endless", json!([{}])).await?;
    let line = format!("POST {} HTTP/1.1", v3_path(&rest, "endless").await?);
    let rest = rest.plain_json().with("transfer-encoding", "chunked");
    let mut stream = rest.with("expect", "100-continue").open(&line).await?;
    stream.after("HTTP/1.1 100").await?;
    let began = Instant::now();
    for offset in (1..).take_while(|_| began.elapsed() < Duration::from_secs(4)) {
        stream.write("2\r\n{}\r\n").await?;
        assert!(
            stream
                .after("{")
                .await?
                .contains(&format!("\"offset\":{offset},"))
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}
