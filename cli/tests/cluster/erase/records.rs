//! Selections, and the kinds of records and clients of an ordinary topic.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;

use tidelog_client::{ClientConfig, Compression, Producer, ProducerConfig, Record};
use tidelog_tests::batch::Batch;
use tidelog_tests::read::read_by_client;
use tidelog_tests::segments;
use tidelog_tests::txn::TxnProducer;

use super::*;

const CODECS: [Compression; 4] = [
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
    Compression::Zstd,
];
const TRANSACTION_TIMEOUT_MS: i32 = 600_000;
/// The id of the idempotent producer.
const PRODUCER: i64 = 1 << 40;

/// Creates the topic `people`. In both of its partitions, records with markers are between others.
pub async fn write_people(cluster: &Cluster) -> Result<()> {
    topics::create(cluster, "people", 2, 3).await?;
    let person = |key: &'static str, name: &str| {
        Record::new("people", json!({"customer": {"name": name}}).to_string()).with_key(key)
    };
    let records = [
        person("c1", "ann"),
        person("secret-key", "bob").with_header("mail", "secret-key-header"),
        person("c3", "secret-header-value").with_header("mail", "secret-header"),
        person("c4", "cy").with_header("mail", "other"),
        person("c5", "secret-where"),
        person("secret-key", "secret-key-value"),
        person("c7", "dee"),
    ];
    let both = (0..2).flat_map(|index| records.clone().map(|it| it.with_partition(index)));
    let last = [
        person("c8", "secret-offset"),
        person("c9", "secret-offset"),
        person("c10", "eve"),
    ];
    let (first, second) = (
        last.map(|it| it.with_partition(0)),
        person("c8", "fay").with_partition(1),
    );
    topic_copy::write(cluster, both.chain(first).chain([second])).await?;
    let admin = link::admin(cluster).await?;
    Ok(admin
        .alter_group_offsets("readers", &link::at("people", 1))
        .await?)
}

pub async fn each_option_selects(cluster: &Cluster) -> Result<()> {
    for (selection, marker, summary) in [
        ("--key secret-key", "secret-key", "erased 4 records"),
        (
            "--header mail=secret-header",
            "secret-header",
            "erased 2 records",
        ),
        (
            "--where customer.name=secret-where --skip-undecodable",
            "secret-where",
            "erased 2 records",
        ),
        ("--offsets 7-8 -p 0", "secret-offset", "erased 2 records"),
    ] {
        let output = erase(cluster, "people", selection, marker)
            .await
            .context(selection)?;
        assert_has(&output, summary);
        assert_has(&output, "backups");
    }
    // The group's offset is that of an erased record.
    let admin = link::admin(cluster).await?;
    assert_eq!(link::committed(&admin, "readers", "people").await?, Some(1));
    let rest = run(cluster, "consume people --group readers --format %p:%o\\n")?;
    let rest = Vec::from_iter(rest.lines().filter(|it| it.starts_with("0:")));
    assert_eq!(rest, ["0:3", "0:6", "0:9"]);
    Ok(())
}

pub async fn transactions_continue(cluster: &Cluster) -> Result<()> {
    let mut producer = TxnProducer::init(cluster, "payer", TRANSACTION_TIMEOUT_MS, false).await?;
    let batch = |key: &str, value: &str| Batch::keyed(&[(Some(key.as_bytes()), value.as_bytes())]);
    let mut send = async |records: &[(&str, &str)], outcome: Option<bool>| {
        for (key, value) in records {
            let sent = producer.produce_batch(cluster, "payments", 0, batch(key, value));
            assert_eq!(sent.await?.0, 0);
        }
        if let Some(commits) = outcome {
            assert_eq!(producer.end(cluster, commits).await?, 0);
        }
        anyhow::Ok(())
    };
    // Each transaction begins with an erased batch.
    send(&[("c7", "secret-aborted"), ("c1", "aborted")], Some(false)).await?;
    send(
        &[
            ("c7", "secret-open"),
            ("c1", "before"),
            ("c7", "secret-open"),
        ],
        None,
    )
    .await?;
    wait_until_stored(cluster, "secret-aborted").await?;
    assert_has(
        &erase(cluster, "payments", "--key c7", "secret-open").await?,
        "erased 3 records",
    );
    assert_gone(cluster, "secret-aborted")?;

    send(&[("c7", "after")], Some(true)).await?;
    let committed = wait::until("the commit", RECOVERY_TIMEOUT, async || {
        Ok(Some(rows(cluster, "payments").await?).filter(|it| !it.is_empty()))
    });
    let committed = committed.await?;
    let found = Vec::from_iter(committed.iter().map(|it| (it.offset, it.value.as_str())));
    assert_eq!(found, [(4, "before"), (6, "after")]);
    assert_rows(cluster, "payments", &committed).await
}

pub async fn compressed_batches_keep_their_other_records(cluster: &Cluster) -> Result<()> {
    for codec in CODECS {
        let config = ProducerConfig::default().with_compression(codec);
        let producer = Producer::new(ClientConfig::new(&cluster.bootstrap()), config).await?;
        let records = [("c1", "first"), ("c7", "secret-packed"), ("c2", "last")];
        let records =
            records.map(|(key, value)| Record::new("packed", format!("{value:500}")).with_key(key));
        producer.send_atomic(&records).await?.await?;
        producer.close().await?;
    }
    let expected = without(rows(cluster, "packed").await?, "secret-packed");
    // Only Snappy and LZ4 store the marker as it is, so the batches' counts must show the rest.
    erase_bytes(cluster, "packed", "--key c7", "secret-packed").await?;
    assert_eq!(rows(cluster, "packed").await?, expected);
    for broker in &cluster.brokers {
        let mut batches = segments::Batches::open(&segments::partition_dir(broker, "packed", 0))?;
        let mut found = Vec::new();
        while let Some((_, batch)) = batches.next_batch()? {
            // The last bytes of the attributes, which name the codec, and of the number of records.
            found.push((batch[22], batch[60]));
        }
        assert_eq!(found, [(1, 2), (2, 2), (3, 2), (4, 2)]);
    }
    Ok(())
}

/// The inode of each segment file, by the broker and the file's base offset.
fn inodes(cluster: &Cluster, topic: &str) -> Result<BTreeMap<(i32, i64), u64>> {
    let mut all = BTreeMap::new();
    for broker in &cluster.brokers {
        for file in segments::files(&segments::partition_dir(broker, topic, 0))? {
            let base = file
                .file_stem()
                .unwrap_or_default()
                .to_string_lossy()
                .parse()?;
            all.insert((broker.id, base), fs::metadata(&file)?.ino());
        }
    }
    Ok(all)
}

pub async fn only_affected_segments_are_rewritten(cluster: &Cluster) -> Result<()> {
    // No two of these records fit into one segment.
    for (offset, text) in (0..).zip(["first", "secret-large", "third", "active"]) {
        let value = text.to_owned() + &" ".repeat(530_000);
        let batch = Batch::of(&[value.as_bytes()]).with_producer(PRODUCER, 0, offset);
        assert_eq!(
            link::write(cluster, "large", batch).await?,
            Ok(offset.into())
        );
    }
    let before = wait::until(
        "four segments on each broker",
        RECOVERY_TIMEOUT,
        async || {
            let found = inodes(cluster, "large")?;
            ensure!(found.len() == 12, "{found:?}");
            Ok(Some(found))
        },
    );
    let before = before.await?;
    erase(cluster, "large", "--offsets 1", "secret-large").await?;
    let after = inodes(cluster, "large")?;
    let changed = before.keys().filter(|it| after.get(it) != before.get(it));
    assert_eq!(Vec::from_iter(changed.copied()), [(1, 1), (2, 1), (3, 1)]);
    Ok(())
}

/// Writes one batch of the idempotent producer, and checks that its offset equals its sequence.
async fn write_number(cluster: &Cluster, sequence: i32, padding: &str) -> Result<()> {
    let value = format!("{sequence} {padding}");
    let batch = Batch::of(&[value.as_bytes()]).with_producer(PRODUCER, 0, sequence);
    assert_eq!(
        link::write(cluster, "numbers", batch).await?,
        Ok(sequence.into())
    );
    Ok(())
}

pub async fn clients_pass_an_erased_last_batch(cluster: &Cluster) -> Result<()> {
    write_number(cluster, 0, "kept").await?;
    write_number(cluster, 1, "secret-last").await?;
    erase(cluster, "numbers", "--offsets 1", "secret-last").await?;
    // The leader still recognizes a retry of the erased batch.
    write_number(cluster, 1, "secret-last").await?;
    write_number(cluster, 2, "kept").await?;
    let read = read_by_client(&cluster.bootstrap(), "numbers", 1).await?;
    assert_eq!(read, [[(0, 0), (2, 2)]]);
    write_number(cluster, 3, "secret-end").await?;
    erase(cluster, "numbers", "--offsets 3-", "secret-end")
        .await
        .map(drop)
}

pub async fn a_crash_changes_nothing(cluster: &mut Cluster) -> Result<()> {
    let mut before = Vec::new();
    for topic in ["payments", "large", "numbers"] {
        before.push((topic, rows(cluster, topic).await?));
    }
    // The decoder that reads single replicas has no codecs.
    let packed = rows(cluster, "packed").await?;
    link::crash(cluster).await?;
    assert_eq!(rows(cluster, "packed").await?, packed);
    for (topic, expected) in before {
        assert_rows(cluster, topic, &expected).await?;
    }
    assert_gone(cluster, "secret-")?;

    // A retry adds no record, but the brokers journal its bytes before they recognize it.
    write_number(cluster, 3, "secret-end").await?;
    write_number(cluster, 4, "kept").await?;
    erase(cluster, "numbers", "--remnants", "secret-end")
        .await
        .map(drop)
}
