//! `tidelog topic recover`: creates a topic from its objects in remote storage, and reports what is
//! missing.

use super::{print_result, warn_if_too_few_replicas};
use crate::color::plain;
use crate::output::{Table, topic_id};
use crate::partial::Partial;
use crate::progress::ProgressLine;
use crate::settings::{self, Assignment, assignment};
use anyhow::{Context, Result, bail};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Args;
use serde_json::{Value, json};
use std::io::Write;
use std::ops::Range;
use tidelog_client::{
    Admin, CutTransaction, RecoveredPartition, RecoveredTopic, StartPosition, TopicRecovery,
};

const NEVER_STORED: &str = "not in the store: records after END, which were not yet uploaded; \
                            committed offsets; the state of queues";

const READ_ONLY: &str = "read-only: the topic accepts no records, does not follow later uploads, \
                         and never changes the store, even when it is deleted";

#[derive(Debug, Args)]
pub struct Recover {
    /// Name or id of the topic in remote storage
    #[arg(value_name = "TOPIC_OR_ID")]
    source: String,
    /// Name of the topic in this cluster; required with an id
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// Take the whole store over from the cluster that owns it, which then stops uploading and
    /// deleting objects. Waits 10 s for that cluster to respond, and fails if it does
    #[arg(long)]
    take_over: bool,
    /// Take the store over although its owner is running
    #[arg(long, requires = "take_over")]
    force: bool,
    /// Only serve the stored records: accept no new ones, and never write to the store or delete
    /// from it. The owner may keep running
    #[arg(long, conflicts_with = "take_over")]
    read_only: bool,
    /// Number of replicas; defaults to the former number, up to the number of brokers
    #[arg(long, short, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Topic setting that replaces the stored one. Can be repeated. Durations and sizes may have
    /// units: 7d, 1h30m, 10MB, 1GiB
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = assignment)]
    config: Vec<Assignment>,
    /// Only report what the store has
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    partial: Partial,
}

impl Recover {
    pub async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let recovery = self.recovery()?;
        let name = &recovery.name;
        let progress = ProgressLine::new();
        progress.show(match self.take_over && !self.force && !self.dry_run {
            true => "reading the store, and checking that its owner is gone",
            false => "reading the store",
        });
        if !self.dry_run && !self.partial.is_allowed() {
            self.check_gaps(&admin.recover_topic(&recovery, true).await?)?;
        }
        let topic = admin.recover_topic(&recovery, self.dry_run).await?;
        drop(progress);
        // Report before waiting: once the topic exists, the command cannot be repeated.
        self.report(name, &topic, json)?;
        settings::print_conversions(&self.config);
        if !self.dry_run {
            wait_for_partitions(admin, name, topic.partitions.len()).await?;
            warn_if_too_few_replicas(admin, name, &self.config).await;
        } else if !self.partial.is_allowed() {
            self.check_gaps(&topic)?;
        }
        Ok(())
    }

    fn check_gaps(&self, topic: &RecoveredTopic) -> Result<()> {
        let mut gaps = Vec::new();
        for (index, partition) in topic.partitions.iter().enumerate() {
            gaps.extend(partition.gaps.iter().map(|Range { start, end }| {
                format!(
                    "partition {index} has lost the offsets {start} to {}",
                    end - 1
                )
            }));
        }
        let ignored = topic.ignored_settings.iter();
        gaps.extend(ignored.map(|name| format!("this cluster does not accept the setting {name}")));
        self.partial.check(
            "nothing was recovered, because the topic would be incomplete",
            &gaps,
        )
    }

    fn recovery(&self) -> Result<TopicRecovery> {
        let id = as_uuid(&self.source);
        let name = match (&self.new_name, &id) {
            (Some(name), _) => name,
            (None, None) => &self.source,
            (None, Some(_)) => bail!("{} is a topic id: add --as NAME", self.source),
        };
        let mut recovery = TopicRecovery::new(id.as_ref().unwrap_or(&self.source), name);
        recovery.replication_factor = self.replication_factor;
        recovery.configs = self.config.iter().map(Assignment::pair).collect();
        recovery.take_over = self.take_over;
        recovery.force = self.force;
        recovery.read_only = self.read_only;
        Ok(recovery)
    }

    fn report(&self, name: &str, topic: &RecoveredTopic, json: bool) -> Result<()> {
        let action = if self.dry_run {
            "could recover"
        } else {
            "recovered"
        };
        let mut out = std::io::stdout().lock();
        if json {
            let mut report = as_json(name, action, topic);
            report["read_only"] = self.read_only.into();
            return Ok(writeln!(out, "{report}")?);
        }
        print_result(false, name, action)?;
        writeln!(out)?;
        let mut table = Table::new(["PARTITION", "START", "END", "OBJECTS", "BYTES"]);
        for (index, partition) in topic.partitions.iter().enumerate() {
            table.row([
                index.to_string(),
                partition.start_offset.to_string(),
                partition.end_offset.to_string(),
                partition.objects.to_string(),
                partition.bytes.to_string(),
            ]);
        }
        table.print(&mut out)?;
        writeln!(out)?;
        for note in self.notes(name, topic) {
            writeln!(out, "{}", plain(&note))?;
        }
        Ok(())
    }

    /// What is missing, and what happens to the store.
    fn notes(&self, name: &str, topic: &RecoveredTopic) -> Vec<String> {
        let mut notes = Vec::new();
        for (index, partition) in topic.partitions.iter().enumerate() {
            if let Some(Range { start, end }) = expired_or_lost(partition) {
                notes.push(format!(
                    "partition {index}: offsets {start} to {} have expired or are lost",
                    end - 1
                ));
            }
            for Range { start, end } in &partition.gaps {
                notes.push(format!(
                    "partition {index}: offsets {start} to {} are lost; reading them fails until \
                     `tidelog topic delete-records {name} --partition {index} --before {end}` \
                     deletes them and all earlier records",
                    end - 1
                ));
            }
            for cut in &partition.cut_transactions {
                notes.push(format!("partition {index}: {}", cut_note(cut)));
            }
            if partition.is_search_partial {
                notes.push(format!(
                    "partition {index}: further committed transactions may continue after END; the \
                     leader searches for them and logs them, and their stored records stay committed"
                ));
            }
        }
        notes.push(NEVER_STORED.to_owned());
        if !topic.ignored_settings.is_empty() {
            notes.push(format!(
                "ignored settings, which this cluster does not accept: {}",
                topic.ignored_settings.join(", ")
            ));
        }
        if self.read_only {
            notes.push(READ_ONLY.to_owned());
        } else if let Some(owner) = &topic.former_owner {
            notes.push(match self.dry_run {
                true => format!("the store belongs to cluster {owner}; recovery needs --take-over or --read-only"),
                false => format!("took the store over from cluster {owner}"),
            });
        }
        notes
    }
}

fn cut_note(cut: &CutTransaction) -> String {
    let outcome = match (cut.was_committed, cut.is_committed) {
        (false, _) => "it was aborted, and stays so",
        (true, false) => "it was committed, but may be incomplete, so the recovery aborts it",
        (true, true) => "it was committed and stays so, although it may be incomplete",
    };
    format!(
        "the transaction of producer {} from offset {} continues after END; {outcome}",
        cut.producer_id, cut.first_offset
    )
}

/// The offsets before the start that the partition still had at its last upload.
fn expired_or_lost(partition: &RecoveredPartition) -> Option<Range<i64>> {
    Some(partition.uploaded_start_offset..partition.start_offset).filter(|range| !range.is_empty())
}

/// `text` as a UUID, if it is a topic id: either a UUID, as in the store, or Base64, as `topic
/// describe` prints it.
fn as_uuid(text: &str) -> Option<String> {
    let is_hex = |part: &str| part.bytes().all(|byte| byte.is_ascii_hexdigit());
    if text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && text.split('-').all(is_hex) {
        return Some(text.to_owned());
    }
    let id: [u8; 16] = URL_SAFE_NO_PAD.decode(text).ok()?.try_into().ok()?;
    // Some names are valid Base64 too, but hardly of a UUID with the bits of version 4.
    let is_random_uuid = id[6] >> 4 == 4 && id[8] >> 6 == 2;
    let hex = format!("{:032x}", u128::from_be_bytes(id));
    let parts = [0..8, 8..12, 12..16, 16..20, 20..32].map(|range| &hex[range]);
    is_random_uuid.then(|| parts.join("-"))
}

/// Waits until every leader has read the footers of its objects, and so knows its offsets.
async fn wait_for_partitions(admin: &Admin, name: &str, count: usize) -> Result<()> {
    let progress = ProgressLine::new();
    progress.show("waiting for the partitions");
    let ends = (0..count as i32).map(|index| (name.to_owned(), index, StartPosition::Latest));
    admin.offsets(ends).await.with_context(|| {
        format!(
            "topic {name:?} exists, but not all partitions serve requests yet; the brokers keep \
             trying, and log any failure of the store"
        )
    })?;
    Ok(())
}

fn as_json(name: &str, action: &str, topic: &RecoveredTopic) -> Value {
    let offsets =
        |range: &Range<i64>| json!({"first_offset": range.start, "last_offset": range.end - 1});
    let cut = |cut: &CutTransaction| {
        json!({
            "producer_id": cut.producer_id,
            "first_offset": cut.first_offset,
            "was_committed": cut.was_committed,
            "is_committed": cut.is_committed,
        })
    };
    let partitions = topic.partitions.iter().enumerate().map(|(index, p)| {
        json!({
            "partition": index,
            "start_offset": p.start_offset,
            "end_offset": p.end_offset,
            "objects": p.objects,
            "bytes": p.bytes,
            "expired_or_lost": expired_or_lost(p).as_ref().map(offsets),
            "gaps": p.gaps.iter().map(offsets).collect::<Vec<_>>(),
            "cut_transactions": p.cut_transactions.iter().map(cut).collect::<Vec<_>>(),
            "is_search_partial": p.is_search_partial,
        })
    });
    json!({
        "topic": name,
        "done": action,
        "id": topic_id(&topic.id),
        "replication_factor": topic.replication_factor,
        "former_owner": topic.former_owner,
        "ignored_settings": topic.ignored_settings,
        "partitions": partitions.collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "00112233-4455-4677-8899-aabbccddeeff";

    fn command(source: &str, new_name: Option<&str>) -> Recover {
        Recover {
            source: source.to_owned(),
            new_name: new_name.map(str::to_owned),
            take_over: false,
            force: false,
            read_only: false,
            replication_factor: None,
            config: Vec::new(),
            dry_run: true,
            partial: Partial::default(),
        }
    }

    #[test]
    fn an_id_is_accepted_in_both_notations_and_needs_a_name() {
        let base64 = topic_id(&0x0011_2233_4455_4677_8899_aabb_ccdd_eeff_u128.to_be_bytes());
        for id in [UUID, &base64] {
            let recovery = command(id, Some("new")).recovery().unwrap();
            assert_eq!((&*recovery.source, &*recovery.name), (UUID, "new"));
            let error = command(id, None).recovery().unwrap_err();
            assert!(error.to_string().contains("--as NAME"), "{error}");
        }
        for name in ["orders", "customer-order-staging"] {
            let recovery = command(name, None).recovery().unwrap();
            assert_eq!((&*recovery.source, &*recovery.name), (name, name));
        }
    }

    #[test]
    fn the_notes_name_everything_that_is_missing() {
        let mut topic = RecoveredTopic::default();
        topic.partitions.resize(2, RecoveredPartition::default());
        assert_eq!(command("t", None).notes("t", &topic), [NEVER_STORED]);
        let partition = &mut topic.partitions[1];
        (partition.uploaded_start_offset, partition.start_offset) = (3, 10);
        partition.gaps.push(20..30);
        let mut cut = CutTransaction::default();
        (cut.producer_id, cut.first_offset, cut.was_committed) = (7, 33, true);
        partition.cut_transactions.push(cut);
        partition.is_search_partial = true;
        topic.ignored_settings.push("future.setting".to_owned());
        topic.former_owner = Some("old".to_owned());
        let notes = command("t", None).notes("t", &topic).join("\n");
        for expected in [
            "partition 1: offsets 3 to 9 have expired or are lost",
            "partition 1: offsets 20 to 29 are lost",
            "delete-records t --partition 1 --before 30`",
            "producer 7 from offset 33 continues after END; it was committed, but",
            "partition 1: further committed transactions",
            "does not accept: future.setting",
            "cluster old; recovery needs --take-over",
        ] {
            assert!(notes.contains(expected), "{notes}");
        }
    }
}
