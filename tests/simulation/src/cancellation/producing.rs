//! A program that produces, and repeats each call that was cancelled.

use super::case::Case;
use super::topics::{self, BATCH_BYTES_MAX, output};
use std::time::Duration;
use tidelog_client::{Error, ErrorCode, Producer, ProducerConfig, Result};

pub const CALLS: &[&str] = &[
    "Producer::new",
    "Producer::send",
    "Producer::send_atomic",
    "Delivery",
    "Producer::flush",
    "Producer::close",
];

/// Checks that each record is written once and in order, and that a failure is reported.
pub async fn run(case: &Case) -> Result<()> {
    let start = topics::end_of(case, &case.call_name()).await?;
    // The buffer holds only a few records, so that sending waits.
    let config = ProducerConfig::default()
        .with_buffer_bytes(1024)
        .with_trace(false);
    let create = async || Producer::new(case.client.clone(), config.clone()).await;
    let producer = case.repeat("Producer::new", create).await?;
    let value = |number: usize| format!("{number:0>150}");
    let record = |number| output(case, value(number));
    for number in (0..12).step_by(3) {
        let send = async || producer.send(record(number)).await;
        let mut delivery = case.repeat("Producer::send", send).await?;
        let pair = [record(number + 1), record(number + 2)];
        let send = async || producer.send_atomic(&pair).await;
        case.repeat("Producer::send_atomic", send).await?;
        if number == 0 {
            let position = case
                .repeat("Delivery", async || (&mut delivery).await)
                .await?;
            assert!(position.offset >= Some(start), "{case}: {position:?}");
        }
    }
    case.repeat("Producer::flush", async || producer.flush().await)
        .await?;

    // The first record fails at once, and the second keeps the flush waiting after that.
    producer
        .send(output(case, "x".repeat(BATCH_BYTES_MAX)))
        .await?;
    while producer.progress().failed_records == 0 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    producer.send(record(12)).await?;
    let flushed = case
        .repeat("Producer::flush", async || producer.flush().await)
        .await;
    let code = flushed.err().and_then(|error| error.code());
    assert_eq!(code, Some(ErrorCode::MESSAGE_TOO_LARGE), "{case}");

    let last = producer.send(record(13)).await?;
    case.call("Producer::close", producer.close())
        .await
        .transpose()?;
    let is_acknowledged = match last.await {
        Err(Error::Closed) => false,
        delivered => delivered.map(|_| true)?,
    };
    let written = topics::read_output(case, start).await?;
    let count = if is_acknowledged {
        14
    } else {
        written.len().clamp(13, 14)
    };
    assert_eq!(written, (0..count).map(value).collect::<Vec<_>>(), "{case}");
    Ok(())
}
