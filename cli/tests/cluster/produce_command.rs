//! `tidelog produce`: file encodings, single records, and runs that stop before the end of their
//! input.

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use tempfile::TempDir;
use tidelog_tests::{Cluster, ClusterOptions, cluster, dev, wait};

use super::RECOVERY_TIMEOUT;
use super::operator_commands::{json, run, run_failing};

/// Runs a command that must succeed with empty stdout, and returns its stderr.
fn run_for_stderr(bootstrap: &str, args: &[&str]) -> Result<String> {
    let output = dev::run(&[args, &["--bootstrap", bootstrap]].concat())?;
    let message = String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{args:?}: {message}");
    ensure!(output.stdout.is_empty(), "{args:?} wrote to stdout");
    Ok(message)
}

/// Returns the records of a topic, sorted by partition and offset.
fn records(bootstrap: &str, topic: &str) -> Result<Vec<Value>> {
    let mut records = json(bootstrap, &["consume", topic])?;
    records.sort_by_key(|r| (r["partition"].as_i64(), r["offset"].as_i64()));
    Ok(records)
}

fn values(bootstrap: &str, topic: &str) -> Result<Vec<Value>> {
    let records = records(bootstrap, topic)?.into_iter();
    Ok(records.map(|mut r| r["value"].take()).collect())
}

fn create(bootstrap: &str, topic: &str, partitions: &str) -> Result<()> {
    run(
        bootstrap,
        &["topic", "create", topic, "--partitions", partitions],
    )
    .map(drop)
}

/// The cases share one broker, because starting it takes longer than any of them.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn produce_reads_files_arguments_and_consume_output() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    })
    .await?;
    let (bootstrap, dir) = (cluster.bootstrap(), TempDir::new()?);
    utf16_is_decoded_and_utf32_is_rejected(&bootstrap, dir.path())?;
    resuming_after_a_bad_line_writes_no_duplicates(&bootstrap, dir.path())?;
    a_rejected_line_is_reported_and_can_be_retried(&bootstrap, dir.path())?;
    a_single_record_can_be_an_argument(&bootstrap)?;
    a_file_name_as_value_prints_a_hint(&bootstrap, dir.path())?;
    a_whole_file_is_one_record(&bootstrap, dir.path())?;
    consume_output_round_trips(&bootstrap, dir.path())?;
    an_interrupted_run_reports_how_to_resume(&bootstrap).await?;
    topic_auto_creation_is_reported(&bootstrap)
}

fn utf16_is_decoded_and_utf32_is_rejected(bootstrap: &str, dir: &Path) -> Result<()> {
    create(bootstrap, "users", "1")?;
    let file = dir.join("users.txt");
    let units = "\u{feff}ann:1\r\nbjörn:2\r\n\r\n".encode_utf16();
    std::fs::write(&file, units.flat_map(u16::to_le_bytes).collect::<Vec<_>>())?;
    let path = file.to_str().context("path is not UTF-8")?;
    let produce = ["produce", "users", "--file", path];
    let message = run_for_stderr(
        bootstrap,
        &[&produce[..], &["--key-separator", ":"]].concat(),
    )?;
    ensure!(message.is_empty(), "{message}");
    let read = records(bootstrap, "users")?;
    let read: Vec<_> = read.iter().map(|r| (&r["key"], &r["value"])).collect();
    let expected = [(&json!("ann"), &json!("1")), (&json!("björn"), &json!("2"))];
    ensure!(read == expected, "{read:?}");
    std::fs::write(&file, b"\xff\xfe\0\0a\0\0\0")?;
    let message = run_failing(bootstrap, &produce)?;
    ensure!(
        message.contains("users.txt: the text is UTF-32; save it as UTF-8"),
        "{message}"
    );
    Ok(())
}

fn resuming_after_a_bad_line_writes_no_duplicates(bootstrap: &str, dir: &Path) -> Result<()> {
    create(bootstrap, "mended", "3")?;
    let file = dir.join("mended.txt");
    let path = file.to_str().context("path is not UTF-8")?;
    let produce = ["produce", "mended", "--key-separator", ":", "--file", path];
    std::fs::write(&file, "a:1\nb:2\nc 3\nd:4")?;
    let message = run_failing(bootstrap, &produce)?;
    for part in ["line 3 of ", "2 records written", "--skip-lines 2"] {
        ensure!(message.contains(part), "{message}");
    }
    std::fs::write(&file, "a:1\nb:2\nc:3\nd:4")?;
    run_for_stderr(bootstrap, &[&produce[..], &["--skip-lines", "2"]].concat())?;
    let mut read = values(bootstrap, "mended")?;
    read.sort_by_key(Value::to_string);
    ensure!(read == ["1", "2", "3", "4"], "{read:?}");
    Ok(())
}

fn a_rejected_line_is_reported_and_can_be_retried(bootstrap: &str, dir: &Path) -> Result<()> {
    create(bootstrap, "mixed", "1")?;
    let file = dir.join("mixed.txt");
    let path = file.to_str().context("path is not UTF-8")?;
    let large = "x".repeat(1_100_000);
    std::fs::write(&file, format!("a\nb\n{large}\nd\n"))?;
    let produce = ["produce", "mixed", "--file", path];
    let message = run_failing(bootstrap, &produce)?;
    let resume_hint =
        "3 records written; resume with --lines 3,5-, or without line 3 with --skip-lines 4";
    ensure!(
        message.contains("line 3 of ") && message.contains("mixed.txt: "),
        "{message}"
    );
    ensure!(message.contains(resume_hint), "{message}");
    let allow = [
        "topic",
        "alter",
        "mixed",
        "--config",
        "max.message.bytes=2MB",
    ];
    run(bootstrap, &allow)?;
    run_for_stderr(bootstrap, &[&produce[..], &["--lines", "3,5-"]].concat())?;
    let read = values(bootstrap, "mixed")?;
    ensure!(read == ["a", "b", "d", &large], "{} records", read.len());

    // The invalid record is distinguished from the valid records rejected in the same batch.
    run(
        bootstrap,
        &[
            "topic",
            "create",
            "compacted",
            "--config",
            "cleanup.policy=compact",
        ],
    )?;
    std::fs::write(&file, "a:1\n-:2\nc:3\n")?;
    let keyed = ["--key-separator", ":", "--null", "-"];
    let message = run_failing(
        bootstrap,
        &[&["produce", "compacted", "--file", path], &keyed[..]].concat(),
    )?;
    ensure!(
        message.contains("line 2 of ") && message.contains("without key"),
        "{message}"
    );
    ensure!(
        message.contains("resume without line 2 with --lines 1,3-"),
        "{message}"
    );
    Ok(())
}

fn a_single_record_can_be_an_argument(bootstrap: &str) -> Result<()> {
    create(bootstrap, "single", "1")?;
    let produce = ["produce", "single"];
    let with = |more: &[&str]| run_for_stderr(bootstrap, &[&produce[..], more].concat());
    with(&[
        "two\nlines",
        "--key",
        "k",
        "--header",
        "a=b",
        "--timestamp",
        "2026-11-25",
    ])?;
    let report = json(bootstrap, &[&produce[..], &["-7"]].concat())?;
    ensure!(
        report[0]["partition"] == 0 && report[0]["offset"] == 1,
        "{report:?}"
    );
    with(&["--tombstone", "--key", "k"])?;
    let read = records(bootstrap, "single")?;
    ensure!(read.len() == 3, "{read:?}");
    let first = json!({
        "topic": "single", "partition": 0, "offset": 0, "timestamp_ms": 1_795_564_800_000_i64,
        "key": "k", "value": "two\nlines", "headers": [{"key": "a", "value": "b"}],
    });
    ensure!(read[0] == first, "{}", read[0]);
    ensure!(
        read[1]["key"].is_null() && read[1]["value"] == "-7",
        "{}",
        read[1]
    );
    ensure!(
        read[2]["key"] == "k" && read[2]["value"].is_null(),
        "{}",
        read[2]
    );
    for invalid_args in [
        &["x", "--file", "f"][..],
        &["x", "--input", "json"],
        &["--tombstone"],
        &["x", "--tombstone", "--key", "k"],
        &["--input", "json", "--key", "k"],
        &["--keep-partitions"],
    ] {
        run_failing(bootstrap, &[&produce[..], invalid_args].concat())?;
    }
    Ok(())
}

fn a_file_name_as_value_prints_a_hint(bootstrap: &str, dir: &Path) -> Result<()> {
    create(bootstrap, "named", "1")?;
    let file = dir.join("lines.txt");
    std::fs::write(&file, "a\nb\n")?;
    let path = file.to_str().context("path is not UTF-8")?;
    let message = run_for_stderr(bootstrap, &["produce", "named", path])?;
    ensure!(
        message.contains(&format!("--file {path} to write")),
        "{message}"
    );
    let message = run_for_stderr(
        bootstrap,
        &["produce", "named", "-H", "lang:en", "-z", "zstd", "other"],
    )?;
    ensure!(message.is_empty(), "{message}");
    let read = records(bootstrap, "named")?;
    ensure!(read.len() == 2 && read[0]["value"] == path, "{read:?}");
    let header = json!([{"key": "lang", "value": "en"}]);
    ensure!(read[1]["headers"] == header, "{read:?}");
    Ok(())
}

fn a_whole_file_is_one_record(bootstrap: &str, dir: &Path) -> Result<()> {
    create(bootstrap, "documents", "1")?;
    let file = dir.join("document.txt");
    std::fs::write(&file, "\u{feff}first\r\n\nlast\n")?;
    let path = file.to_str().context("path is not UTF-8")?;
    let produce = ["produce", "documents", "--whole", "--file", path];
    run_for_stderr(bootstrap, &[&produce[..], &["--key", "k"]].concat())?;
    let read = records(bootstrap, "documents")?;
    ensure!(read.len() == 1 && read[0]["key"] == "k", "{read:?}");
    ensure!(read[0]["value"] == "\u{feff}first\r\n\nlast\n", "{read:?}");
    run_failing(bootstrap, &[&produce[..], &["--skip-lines", "1"]].concat())?;
    run_failing(bootstrap, &["produce", "documents", "x", "--whole"]).map(drop)
}

fn consume_output_round_trips(bootstrap: &str, dir: &Path) -> Result<()> {
    create(bootstrap, "original", "3")?;
    create(bootstrap, "copy", "3")?;
    let file = dir.join("binary");
    std::fs::write(&file, b"k\0\xff:\xfe\r\nk:NULL\nNULL:\n\xc3\xa4:b\n")?;
    let path = file.to_str().context("path is not UTF-8")?;
    let format_args = ["--key-separator", ":", "--null", "NULL", "--raw"];
    let headers = ["--header", "h=1", "--timestamp", "5"];
    let original = ["produce", "original", "--file", path];
    run_for_stderr(bootstrap, &[&original[..], &format_args, &headers].concat())?;
    for partition in ["0", "2"] {
        run_for_stderr(
            bootstrap,
            &["produce", "original", "more", "--partition", partition],
        )?;
    }
    let printed = run(bootstrap, &["consume", "original", "--output", "json"])?;
    std::fs::write(&file, &printed)?;
    let copy = ["produce", "copy", "--input", "json", "--file", path];
    run_for_stderr(bootstrap, &[&copy[..], &["--keep-partitions"]].concat())?;
    let mut read = records(bootstrap, "copy")?;
    read.iter_mut().for_each(|r| r["topic"] = json!("original"));
    let expected = records(bootstrap, "original")?;
    ensure!(expected.len() == 6, "{expected:?}");
    ensure!(read == expected, "{read:?}\ndiffers from\n{expected:?}");
    Ok(())
}

async fn an_interrupted_run_reports_how_to_resume(bootstrap: &str) -> Result<()> {
    create(bootstrap, "cut", "1")?;
    for (signal, written) in [(Signal::INT, 2), (Signal::TERM, 4)] {
        let mut process = Command::new(cluster::binary()?)
            .args(["produce", "cut", "--bootstrap", bootstrap])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let mut input = process.stdin.take().context("stdin is not piped")?;
        input.write_all(b"a\nb\nnot a whole li")?;
        wait::until("two more records", RECOVERY_TIMEOUT, async || {
            Ok((values(bootstrap, "cut")?.len() == written).then_some(()))
        })
        .await?;
        kill_process(Pid::from_child(&process), signal)?;
        let Output {
            status,
            stdout,
            stderr,
        } = process.wait_with_output()?;
        drop(input);
        let message = String::from_utf8(stderr)?;
        ensure!(
            status.code() == Some(130) && stdout.is_empty(),
            "{status}: {message}"
        );
        let report = "interrupted; 2 records written; resume with --skip-lines 2\n";
        ensure!(message.ends_with(report), "{message}");
    }
    ensure!(values(bootstrap, "cut")? == ["a", "b", "a", "b"]);
    Ok(())
}

fn topic_auto_creation_is_reported(bootstrap: &str) -> Result<()> {
    create(bootstrap, "orders", "1")?;
    let misspelt = ["produce", "ordres", "1"];
    let message = run_for_stderr(bootstrap, &misspelt)?;
    let report =
        "topic \"ordres\" did not exist and was created with 1 partition; did you mean \"orders\"?";
    ensure!(message.contains(report), "{message}");
    let message = run_for_stderr(bootstrap, &misspelt)?;
    ensure!(message.is_empty(), "{message}");
    ensure!(values(bootstrap, "ordres")? == ["1", "1"]);
    Ok(())
}
