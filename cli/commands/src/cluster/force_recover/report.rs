//! Prints the plan or the report of a forced recovery.

use crate::color::plain;
use crate::output::{Table, ids};
use anyhow::Result;
use serde_json::{Value, json};
use std::io::Write;
use tidelog_proto_recovery::{
    MetadataOutcome, PartitionOutcome, PartitionRecovery, Recovery, RecoveryResponse, SetAside,
    Stage, TransactionRecovery, set_aside_dir,
};
use tidelog_values::cold::ColdSort as _;
use tidelog_values::date_time::rfc3339;

pub fn print(response: &RecoveryResponse, json: bool) -> Result<()> {
    let mut response = response.clone();
    let partitions = &mut response.recovery.partitions;
    partitions.cold_sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    let mut out = std::io::stdout().lock();
    match json {
        true => Ok(writeln!(out, "{}", to_json(&response))?),
        false => print_text(&response, &mut out),
    }
}

fn state(response: &RecoveryResponse) -> &'static str {
    match response.recovery.stage() {
        _ if response.is_plan => "planned",
        Stage::Finished => "finished",
        _ => "running",
    }
}

fn to_json(response: &RecoveryResponse) -> Value {
    let recovery = &response.recovery;
    let set_aside = |records: &SetAside| {
        json!({
            "broker": records.broker, "directory": set_aside_dir(recovery.number),
            "start_offset": records.start_offset, "end_offset": records.end_offset,
        })
    };
    let partition = |part: &PartitionRecovery| {
        json!({
            "topic": part.topic, "partition": part.partition, "replicas": part.replicas,
            "has_survivor": part.outcome() != PartitionOutcome::Restarted,
            "broker": part.chosen, "may_have_lost": may_have_lost(part),
            "start_offset": part.records.map(|r| r.start_offset),
            "end_offset": part.records.map(|r| r.end_offset),
            "last_timestamp_ms": part.records.and_then(|r| r.last_timestamp_ms),
            "open_transactions": part.records.map(|r| r.open_transactions),
            "highest_committed_offset": part.highest_commit,
            "set_aside": Vec::from_iter(part.set_aside.iter().map(set_aside)),
        })
    };
    let transaction = |t: &TransactionRecovery| {
        json!({
            "transactional_id": Some(&t.transactional_id).filter(|id| !id.is_empty()),
            "producer_id": t.producer_id, "outcome": outcome(t), "ended_in": ended_in(t),
        })
    };
    json!({
        "state": state(response), "lost": recovery.lost, "restored": recovery.is_restored,
        "may_have_lost": !is_lossless(response),
        "metadata": match recovery.metadata() {
            MetadataOutcome::Intact if has_unseen_survivors(response) => "may_have_lost",
            MetadataOutcome::Intact => "intact",
            MetadataOutcome::Complete => "complete",
            MetadataOutcome::SetBack => "may_have_lost",
        },
        "partitions": Vec::from_iter(recovery.partitions.iter().map(partition)),
        "transactions": Vec::from_iter(recovery.transactions.iter().map(transaction)),
        "survivors": Some(&response.survivors).filter(|survivors| !survivors.is_empty()),
        "paused_links": recovery.paused_links,
        "waiting_for": Some(&response.waiting_for).filter(|reason| !reason.is_empty()),
    })
}

/// Whether this is the plan of one survivor, which knows nothing about the disks of the others.
fn has_unseen_survivors(response: &RecoveryResponse) -> bool {
    response.survivors.len() > 1
}

/// Whether it is certain that the recovery loses no acknowledged record. Lost changes of the metadata
/// may have created topics that no list here shows.
fn is_lossless(response: &RecoveryResponse) -> bool {
    let recovery = &response.recovery;
    recovery.metadata() != MetadataOutcome::SetBack
        && !has_unseen_survivors(response)
        && !recovery.partitions.iter().any(may_have_lost)
}

fn may_have_lost(part: &PartitionRecovery) -> bool {
    part.may_have_lost || part.outcome() == PartitionOutcome::Pending
}

fn outcome(transaction: &TransactionRecovery) -> &'static str {
    if transaction.is_committed {
        "committed"
    } else {
        "aborted"
    }
}

fn ended_in(transaction: &TransactionRecovery) -> Vec<String> {
    let open = transaction.open.iter();
    open.map(|open| format!("{}-{}", open.topic, open.partition))
        .collect()
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

fn print_text(response: &RecoveryResponse, out: &mut impl Write) -> Result<()> {
    let recovery = &response.recovery;
    writeln!(out, "recovery      {}", state(response))?;
    if recovery.is_restored {
        writeln!(out, "directories   restored from copies")?;
    }
    if !recovery.lost.is_empty() {
        writeln!(out, "lost brokers  {}", ids(&recovery.lost))?;
    }
    if !response.survivors.is_empty() {
        writeln!(out, "survivors     {}", ids(&response.survivors))?;
    }
    let metadata = match recovery.metadata() {
        MetadataOutcome::Intact if has_unseen_survivors(response) => {
            "has a majority if the other survivors are intact"
        }
        MetadataOutcome::Intact => "has a majority",
        MetadataOutcome::Complete => "has lost its majority, but no change",
        MetadataOutcome::SetBack => "may have lost its latest changes",
    };
    writeln!(out, "metadata      {metadata}")?;
    if !response.waiting_for.is_empty() {
        writeln!(out, "waits for     {}", plain(&response.waiting_for))?;
    }
    let (restarted, forced): (Vec<_>, Vec<_>) = recovery
        .partitions
        .iter()
        .partition(|part| part.outcome() == PartitionOutcome::Restarted);
    print_partitions(
        "Partitions that continue with a survivor's log:",
        &forced,
        out,
    )?;
    let heading = "Partitions without a survivor, which keep only what is in remote storage:";
    print_partitions(heading, &restarted, out)?;
    print_set_aside(recovery, out)?;
    print_transactions(&recovery.transactions, out)?;
    writeln!(out)?;
    for note in notes(response) {
        writeln!(out, "{note}")?;
    }
    Ok(())
}

fn print_partitions(
    heading: &str,
    parts: &[&PartitionRecovery],
    out: &mut impl Write,
) -> Result<()> {
    if parts.is_empty() {
        return Ok(());
    }
    let mut table = Table::new([
        "PARTITION",
        "REPLICAS",
        "BROKER",
        "START",
        "END",
        "LAST TIMESTAMP",
        "COMMITTED",
        "OPEN TXNS",
        "LOSS",
    ]);
    for part in parts {
        table.row([
            plain(&format!("{}-{}", part.topic, part.partition)),
            ids(&part.replicas),
            or_dash(part.chosen),
            or_dash(part.records.map(|r| r.start_offset)),
            or_dash(part.records.map(|r| r.end_offset)),
            or_dash(part.records.and_then(|r| rfc3339(r.last_timestamp_ms?))),
            or_dash(part.highest_commit),
            or_dash(part.records.map(|r| r.open_transactions)),
            if may_have_lost(part) {
                "unknown"
            } else {
                "none"
            }
            .to_owned(),
        ]);
    }
    writeln!(out, "\n{heading}")?;
    Ok(table.print(out)?)
}

fn print_set_aside(recovery: &Recovery, out: &mut impl Write) -> Result<()> {
    if recovery.partitions.iter().all(|p| p.set_aside.is_empty()) {
        return Ok(());
    }
    let mut table = Table::new(["PARTITION", "BROKER", "START", "END"]);
    for part in &recovery.partitions {
        for records in &part.set_aside {
            table.row([
                plain(&format!("{}-{}", part.topic, part.partition)),
                records.broker.to_string(),
                records.start_offset.to_string(),
                records.end_offset.to_string(),
            ]);
        }
    }
    writeln!(
        out,
        "\nAcknowledged records that are set aside in {}/ of data.dir, where `tidelog log dump` \
         reads them:",
        set_aside_dir(recovery.number)
    )?;
    Ok(table.print(out)?)
}

fn print_transactions(transactions: &[TransactionRecovery], out: &mut impl Write) -> Result<()> {
    if transactions.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(["TRANSACTIONAL ID", "PRODUCER", "OUTCOME", "ENDED IN"]);
    for transaction in transactions {
        let known = |text: String| or_dash(Some(plain(&text)).filter(|text| !text.is_empty()));
        table.row([
            known(transaction.transactional_id.clone()),
            transaction.producer_id.to_string(),
            outcome(transaction).to_owned(),
            known(ended_in(transaction).join(",")),
        ]);
    }
    writeln!(out, "\nTransactions that may be partial:")?;
    Ok(table.print(out)?)
}

fn notes(response: &RecoveryResponse) -> Vec<String> {
    let recovery = &response.recovery;
    let mut notes = Vec::new();
    if is_lossless(response) {
        notes.push("This recovery loses no acknowledged record.".to_owned());
    }
    if recovery.partitions.iter().any(may_have_lost) {
        notes.push(
            "Where the loss is unknown, any number of acknowledged records after END may be lost."
                .to_owned(),
        );
    }
    if recovery.metadata() == MetadataOutcome::SetBack {
        notes.push(
            "The newest topics and partitions may be lost with all their records, and are not listed \
             here. Deleted topics, revoked credentials and old ACLs may be back."
                .to_owned(),
        );
    }
    if has_unseen_survivors(response) {
        notes.push(
            "This plan shows only this broker's data. Other partitions may lose records too, which \
             only the report shows."
                .to_owned(),
        );
    }
    if !response.survivors.is_empty() {
        notes.push(
            "If a surviving broker is missing above, it has joined later and has newer data: name it \
             with --survivors."
                .to_owned(),
        );
    }
    if !response.survivors.is_empty() && !recovery.is_restored {
        notes.push(
            "This plan assumes that no data directory was restored from a copy. If one was, any \
             partition may have lost records: use --restored."
                .to_owned(),
        );
    }
    if !recovery.paused_links.is_empty() {
        let links = plain(&recovery.paused_links.join(", "));
        notes.push(format!(
            "The recovery pauses these links; check each before you resume it: {links}."
        ));
    }
    if recovery.is_restored {
        notes.push(
            "A restored cluster is on hold until `tidelog cluster release`; see \
             docs/runbooks/restore-snapshots.md."
                .to_owned(),
        );
    }
    if !recovery.lost.is_empty() {
        notes.push(
            "Never start a lost broker on its old data directory. It can return with an empty one."
                .to_owned(),
        );
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_loss_is_claimed_only_if_neither_the_metadata_nor_an_unseen_survivor_can_hide_one() {
        for (metadata, survivors, is_known) in [
            (MetadataOutcome::Intact, vec![], true),
            (MetadataOutcome::Complete, vec![1], true),
            (MetadataOutcome::SetBack, vec![], false),
            (MetadataOutcome::SetBack, vec![1], false),
            (MetadataOutcome::Intact, vec![1, 2], false),
        ] {
            let mut response = RecoveryResponse {
                survivors,
                ..RecoveryResponse::default()
            };
            response.recovery.set_metadata(metadata);
            let notes = notes(&response).join(" ");
            assert_eq!(
                notes.contains("no acknowledged record"),
                is_known,
                "{notes}"
            );
            let json = to_json(&response);
            assert_eq!(json["may_have_lost"], !is_known);
            assert_eq!(json["metadata"] == "may_have_lost", !is_known);
        }
    }
}
