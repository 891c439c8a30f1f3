//! A program that copies the input in transactions, and rewinds whenever one may not have committed.

use super::case::Case;
use super::topics::{self, INPUT, RECORDS, id, output};
use tidelog_client::{Consumer, ConsumerConfig, Error, Producer, ProducerConfig, Result};

pub const CALLS: &[&str] = &[
    "Producer::new.transactional",
    "Producer::begin",
    "Transaction::send",
    "Transaction::send_offsets",
    "Transaction::commit",
    "Transaction::abort",
    "Consumer::rewind",
];

/// Checks that each record is copied exactly once, and that no aborted record is visible.
pub async fn run(case: &Case) -> Result<()> {
    let start = topics::end_of(case, &case.call_name()).await?;
    let config = ProducerConfig::default().with_transactional_id(case.name());
    let create = async || Producer::new(case.client.clone(), config.clone()).await;
    let producer = case.repeat("Producer::new.transactional", create).await?;
    let mut consumer = case.consumer(None, ConsumerConfig::default()).await?;
    consumer.subscribe([INPUT]).await?;
    for round in 0.. {
        let remaining = RECORDS - topics::committed(case).await?.len();
        if remaining == 0 {
            break;
        }
        let aborts = round == 1;
        if !copy(case, &producer, &mut consumer, remaining.min(3), aborts).await? {
            let rewound = case.call("Consumer::rewind", consumer.rewind()).await;
            // A future that was never polled has done nothing.
            if rewound.transpose()?.is_none() && case.polls() == 0 {
                consumer.rewind().await?;
            }
        }
    }
    let mut copies = topics::read_output(case, start).await?;
    copies.sort();
    let expected: Vec<_> = topics::all_ids()
        .iter()
        .map(|id| format!("{id:?}"))
        .collect();
    assert_eq!(copies, expected, "{case}");
    Ok(())
}

/// Copies `count` records. Returns whether the transaction is known to have committed.
async fn copy(
    case: &Case,
    producer: &Producer,
    consumer: &mut Consumer,
    count: usize,
    aborts: bool,
) -> Result<bool> {
    if case.cancels("Producer::begin") {
        // The next transaction waits for the abort of this one.
        let dropped = producer.begin().await?;
        dropped.send(output(case, "dropped")).await?.await?;
    }
    let transaction = case
        .repeat("Producer::begin", async || producer.begin().await)
        .await?;
    let mark = if aborts { "aborted " } else { "" };
    for _ in 0..count {
        let copy = output(
            case,
            format!("{mark}{:?}", id(&consumer.next_record().await?)),
        );
        let send = async || transaction.send(copy.clone()).await;
        case.repeat("Transaction::send", send).await?;
    }
    if aborts {
        // The records reach the broker before the abort does.
        producer.flush().await?;
    }
    let (committer, positions) = (consumer.committer()?, consumer.positions());
    let sent = transaction.send_offsets(&committer, &positions);
    if case
        .call("Transaction::send_offsets", sent)
        .await
        .transpose()?
        .is_none()
    {
        if case.polls() > 0 && !aborts {
            let refused = transaction.commit().await;
            assert!(
                matches!(refused, Err(Error::TransactionFailed { .. })),
                "{case}: {refused:?}"
            );
        }
        return Ok(false);
    }
    if aborts {
        case.call("Transaction::abort", transaction.abort())
            .await
            .transpose()?;
        return Ok(false);
    }
    let committed = case.call("Transaction::commit", transaction.commit()).await;
    Ok(committed.transpose()?.is_some())
}
