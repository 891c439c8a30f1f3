//! Records with schema ids, validation, and the next id. The descriptions have the schemas.

use anyhow::{Context, Result, ensure};
use tidelog_client::{ErrorCode, Producer, ProducerConfig, Record};
use tidelog_tests::client_suite::ground::client;

use super::{Opened, STAGES};
use crate::amqp::same;
use crate::registry::{Registry, avro};

/// Kafka's INVALID_RECORD.
const INVALID_RECORD: ErrorCode = ErrorCode(87);

pub(super) async fn check(opened: &Opened<'_>) -> Result<()> {
    let http = opened.cluster.broker(1).http;
    let client = client(&opened.cluster.bootstrap());
    for stage in STAGES {
        let topic = format!("{stage}-typed");
        let decoded = opened.run(&format!(
            "consume {topic} --decode --registry http://{http}"
        ))?;
        same(decoded.trim(), r#"{"id":7,"note":"tea"}"#)?;
        let producer = Producer::new(client.clone(), ProducerConfig::default()).await?;
        let written = producer
            .send(Record::new(&*topic, "no schema id"))
            .await?
            .await;
        let error = written.err().context("the topic validates no schema ids")?;
        ensure!(error.code() == Some(INVALID_RECORD), "{error}");
    }
    // The schema with the highest id was deleted permanently, and its id is not given again.
    let last_id = opened.value("schemas.last_id")?.as_i64().context("an id")?;
    let id = Registry::at(http)
        .register("new", &avro("New", &[]))
        .await?;
    same(id, last_id + 1)
}
