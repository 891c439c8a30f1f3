//! A tiered topic. The records of the first stage are only in the store. Those of the second are on
//! disk too, and only the journal lists their objects.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tidelog_client::{Isolation, StartPosition};

use super::Opened;
use crate::amqp::same;
use crate::released::tiering::wait_until_dropped;

const TOPIC: &str = "archive";
/// Each stage wrote three transactions, each of one record and a marker.
const STAGE_OFFSETS: i64 = 6;
/// A record's timestamp is this plus its offset.
const FIRST_TIMESTAMP_MS: i64 = 1_760_000_000_000;

fn files(dir: &Path) -> Result<BTreeSet<PathBuf>> {
    let mut all = BTreeSet::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            all.extend(files(&path)?);
        } else {
            all.insert(path);
        }
    }
    Ok(all)
}

async fn check_records(opened: &Opened<'_>) -> Result<()> {
    let mut values = vec![
        "checkpoint first",
        "checkpoint aborted",
        "checkpoint last",
        "journal first",
        "journal aborted",
        "journal last",
    ];
    same(
        opened.values(TOPIC, Isolation::ReadUncommitted).await?,
        &values[..],
    )?;
    values.retain(|value| !value.ends_with("aborted"));
    same(
        opened.values(TOPIC, Isolation::ReadCommitted).await?,
        values,
    )
}

pub(super) async fn check(opened: &Opened<'_>) -> Result<()> {
    wait_until_dropped(opened.cluster, (TOPIC, 0), STAGE_OFFSETS).await?;
    check_records(opened).await?;
    let first = (
        TOPIC.to_owned(),
        0,
        StartPosition::Timestamp(FIRST_TIMESTAMP_MS),
    );
    same(
        opened
            .admin
            .offsets([first])
            .await?
            .first()
            .context("an offset")?
            .2,
        0,
    )?;

    opened.run(&format!(
        "topic alter {TOPIC} --config local.retention.ms=0"
    ))?;
    wait_until_dropped(opened.cluster, (TOPIC, 0), 2 * STAGE_OFFSETS).await?;
    check_records(opened).await?;
    // A broker that had lost an entry of the list would have uploaded its records again.
    let objects = files(&opened.fixture.directory("store"))?;
    same(
        objects.len(),
        opened.value("tiering.files")?.as_u64().context("a count")? as usize,
    )
}
