//! A program that consumes with auto-commit, during which a second member joins its group.

use super::case::Case;
use super::topics::{self, INPUT, RecordId, id};
use std::collections::BTreeSet;
use std::time::Duration;
use tidelog_client::{Consumer, ConsumerConfig, Result, StartPosition};
use tokio::time::timeout;

pub const CALLS: &[&str] = &[
    "Consumer::new",
    "Consumer::partitions",
    "Consumer::offsets",
    "Consumer::assign",
    "Consumer::assign_also",
    "Consumer::subscribe",
    "Consumer::next",
    "Consumer::next_record",
    "Consumer::commit",
    "Consumer::committed",
    "Committer::commit",
    "Committer::committed",
    "Consumer::unsubscribe",
    "Consumer::close",
];

/// How long a member polls while the group rebalances.
const POLL: Duration = Duration::from_millis(20);

/// Checks that no record is skipped or returned twice, and that only returned ones are committed.
pub async fn run(case: &Case) -> Result<()> {
    let auto_commit = Some(Duration::from_millis(30));
    let mut consumer = case
        .consumer(auto_commit, ConsumerConfig::default())
        .await?;
    read_without_group(case, &mut consumer).await?;

    let mut read = Vec::new();
    case.repeat("Consumer::subscribe", async || {
        consumer.subscribe([INPUT]).await
    })
    .await?;
    let next = async || consumer.next_record().await;
    read.push(id(&case.repeat("Consumer::next_record", next).await?));
    commit(case, &mut consumer, &read).await?;
    let fetched = case
        .repeat("Consumer::next", async || consumer.next().await)
        .await?;
    read.extend(fetched.records.iter().map(id));

    let mut other = case
        .consumer(auto_commit, ConsumerConfig::default())
        .await?;
    other.subscribe([INPUT]).await?;
    while other.assignment().is_empty() {
        poll(case, &mut consumer, &mut read).await?;
        if let Ok(record) = timeout(POLL, other.next_record()).await {
            read.push(id(&record?));
        }
    }
    other.close().await?;

    if case.cancels("Consumer::unsubscribe") {
        let unsubscribed = case.call("Consumer::unsubscribe", consumer.unsubscribe());
        if unsubscribed.await.transpose()?.is_none() && case.alternates() {
            poll(case, &mut consumer, &mut read).await?;
        }
    }
    let closed = case
        .call("Consumer::close", consumer.close())
        .await
        .transpose()?;
    let distinct = BTreeSet::from_iter(read.iter().copied());
    assert_eq!(distinct.len(), read.len(), "{case}: {read:?}");
    topics::assert_no_gap(case, &distinct);
    let committed = topics::committed(case).await?;
    assert!(
        committed.is_subset(&distinct),
        "{case}: {committed:?} of {read:?}"
    );
    assert!(
        closed.is_none() || committed == distinct,
        "{case}: {committed:?} of {read:?}"
    );
    Ok(())
}

/// Reads for a moment. The timeout is itself a cancellation.
async fn poll(case: &Case, consumer: &mut Consumer, read: &mut Vec<RecordId>) -> Result<()> {
    let record = timeout(
        POLL,
        case.call("Consumer::next_record", consumer.next_record()),
    )
    .await;
    read.extend(record.ok().flatten().transpose()?.as_ref().map(id));
    let fetched = timeout(POLL, case.call("Consumer::next", consumer.next())).await;
    let fetched = fetched.ok().flatten().transpose()?;
    read.extend(fetched.iter().flat_map(|fetched| &fetched.records).map(id));
    Ok(())
}

async fn commit(case: &Case, consumer: &mut Consumer, read: &[RecordId]) -> Result<()> {
    case.repeat("Consumer::commit", async || consumer.commit().await)
        .await?;
    let expected = BTreeSet::from_iter(read.iter().copied());
    assert_eq!(topics::committed(case).await?, expected, "{case}");

    let (committer, positions) = (consumer.committer()?, consumer.positions());
    case.repeat("Committer::commit", async || {
        committer.commit(&positions).await
    })
    .await?;
    let partitions = topics::input_partitions();
    let committed = async || committer.committed(&partitions).await;
    let first = case.repeat("Committer::committed", committed).await?;
    let committed = async || consumer.committed(&partitions).await;
    let second = case.repeat("Consumer::committed", committed).await?;
    let offsets: Vec<_> = first.iter().map(|(at, c)| (at.clone(), c.offset)).collect();
    assert_eq!(
        (offsets, &first),
        (Vec::from_iter(positions), &second),
        "{case}"
    );
    Ok(())
}

/// Reads the last record of each partition by manual assignment.
async fn read_without_group(case: &Case, consumer: &mut Consumer) -> Result<()> {
    let partitions = async || consumer.partitions(INPUT).await;
    assert_eq!(
        case.repeat("Consumer::partitions", partitions).await?,
        [0, 1],
        "{case}"
    );
    let offsets = async || {
        consumer
            .offsets([(INPUT.to_owned(), 0, StartPosition::Latest)])
            .await
    };
    let last = case.repeat("Consumer::offsets", offsets).await?[0].2 - 1;
    // A topic that is not cached makes the calls wait.
    let at = |partition| (INPUT, partition, StartPosition::Offset(last));
    let (output, dead_letters) = (case.call_name(), topics::DEAD_LETTERS);
    let unread = |topic| (topic, 0, StartPosition::Latest);
    let assign = async || consumer.assign([at(0), unread(output.as_str())]).await;
    case.repeat("Consumer::assign", assign).await?;
    let assign = async || consumer.assign_also([at(1), unread(dead_letters)]).await;
    case.repeat("Consumer::assign_also", assign).await?;
    let mut others = consumer.assignment();
    others.retain(|partition| &*partition.topic != INPUT);
    assert_eq!(others.len(), 2, "{case}");
    consumer.unassign(&others);
    let read = BTreeSet::from([
        id(&consumer.next_record().await?),
        id(&consumer.next_record().await?),
    ]);
    assert_eq!(read, BTreeSet::from([(0, last), (1, last)]), "{case}");
    Ok(())
}
