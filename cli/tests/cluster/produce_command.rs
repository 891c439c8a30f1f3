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

use super::RECOVERY_LIMIT;
use super::operator_commands::{json, refused, run};

/// Runs a command that must succeed with empty stdout, and returns its stderr.
fn says(at: &str, args: &[&str]) -> Result<String> {
    let output = dev::run(&[args, &["--bootstrap", at]].concat())?;
    let said = String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{args:?}: {said}");
    ensure!(output.stdout.is_empty(), "{args:?} wrote to stdout");
    Ok(said)
}

/// Returns the records of a topic, sorted by partition and offset.
fn records(at: &str, topic: &str) -> Result<Vec<Value>> {
    let mut records = json(at, &["consume", topic])?;
    records.sort_by_key(|r| (r["partition"].as_i64(), r["offset"].as_i64()));
    Ok(records)
}

fn values(at: &str, topic: &str) -> Result<Vec<Value>> {
    let records = records(at, topic)?.into_iter();
    Ok(records.map(|mut r| r["value"].take()).collect())
}

fn create(at: &str, topic: &str, partitions: &str) -> Result<()> {
    run(at, &["topic", "create", topic, "--partitions", partitions]).map(drop)
}

/// The cases share one broker, because starting it takes longer than any of them.
#[tokio::test(flavor = "multi_thread")]
async fn records_come_from_files_from_arguments_and_from_consume() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    })
    .await?;
    let (at, folder) = (cluster.bootstrap(), TempDir::new()?);
    files_of_other_editors_are_read(&at, folder.path())?;
    after_a_bad_line_nothing_is_written_twice(&at, folder.path())?;
    a_refused_line_is_named_and_can_be_made_up_for(&at, folder.path())?;
    one_record_is_an_argument(&at)?;
    the_name_of_a_file_is_likely_a_mistake(&at, folder.path())?;
    a_whole_file_is_one_record(&at, folder.path())?;
    what_consume_prints_is_read_back(&at, folder.path())?;
    an_interrupted_run_says_how_to_go_on(&at).await?;
    a_topic_that_comes_to_be_is_told_of(&at)
}

fn files_of_other_editors_are_read(at: &str, folder: &Path) -> Result<()> {
    create(at, "users", "1")?;
    let file = folder.join("users.txt");
    let units = "\u{feff}ann:1\r\nbjörn:2\r\n\r\n".encode_utf16();
    std::fs::write(&file, units.flat_map(u16::to_le_bytes).collect::<Vec<_>>())?;
    let path = file.to_str().context("path is not UTF-8")?;
    let produce = ["produce", "users", "--file", path];
    let said = says(at, &[&produce[..], &["--key-separator", ":"]].concat())?;
    ensure!(said.is_empty(), "{said}");
    let read = records(at, "users")?;
    let read: Vec<_> = read.iter().map(|r| (&r["key"], &r["value"])).collect();
    let expected = [(&json!("ann"), &json!("1")), (&json!("björn"), &json!("2"))];
    ensure!(read == expected, "{read:?}");
    std::fs::write(&file, b"\xff\xfe\0\0a\0\0\0")?;
    let said = refused(at, &produce)?;
    ensure!(
        said.contains("users.txt: it is UTF-32; save it as UTF-8"),
        "{said}"
    );
    Ok(())
}

fn after_a_bad_line_nothing_is_written_twice(at: &str, folder: &Path) -> Result<()> {
    create(at, "mended", "3")?;
    let file = folder.join("mended.txt");
    let path = file.to_str().context("path is not UTF-8")?;
    let produce = ["produce", "mended", "--key-separator", ":", "--file", path];
    std::fs::write(&file, "a:1\nb:2\nc 3\nd:4")?;
    let said = refused(at, &produce)?;
    for part in ["line 3 of ", "2 records written", "--skip-lines 2"] {
        ensure!(said.contains(part), "{said}");
    }
    std::fs::write(&file, "a:1\nb:2\nc:3\nd:4")?;
    says(at, &[&produce[..], &["--skip-lines", "2"]].concat())?;
    let mut read = values(at, "mended")?;
    read.sort_by_key(Value::to_string);
    ensure!(read == ["1", "2", "3", "4"], "{read:?}");
    Ok(())
}

fn a_refused_line_is_named_and_can_be_made_up_for(at: &str, folder: &Path) -> Result<()> {
    create(at, "mixed", "1")?;
    let file = folder.join("mixed.txt");
    let path = file.to_str().context("path is not UTF-8")?;
    let large = "x".repeat(1_100_000);
    std::fs::write(&file, format!("a\nb\n{large}\nd\n"))?;
    let produce = ["produce", "mixed", "--file", path];
    let said = refused(at, &produce)?;
    let go_on = "3 records written; go on with --lines 3,5-, or without line 3 with --skip-lines 4";
    ensure!(
        said.contains("line 3 of ") && said.contains("mixed.txt: "),
        "{said}"
    );
    ensure!(said.contains(go_on), "{said}");
    let allow = [
        "topic",
        "alter",
        "mixed",
        "--config",
        "max.message.bytes=2MB",
    ];
    run(at, &allow)?;
    says(at, &[&produce[..], &["--lines", "3,5-"]].concat())?;
    let read = values(at, "mixed")?;
    ensure!(read == ["a", "b", "d", &large], "{} records", read.len());

    // The invalid record is distinguished from the valid records rejected in the same batch.
    run(
        at,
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
    let said = refused(
        at,
        &[&["produce", "compacted", "--file", path], &keyed[..]].concat(),
    )?;
    ensure!(
        said.contains("line 2 of ") && said.contains("without key"),
        "{said}"
    );
    ensure!(
        said.contains("go on without line 2 with --lines 1,3-"),
        "{said}"
    );
    Ok(())
}

fn one_record_is_an_argument(at: &str) -> Result<()> {
    create(at, "single", "1")?;
    let produce = ["produce", "single"];
    let with = |more: &[&str]| says(at, &[&produce[..], more].concat());
    with(&[
        "two\nlines",
        "--key",
        "k",
        "--header",
        "a=b",
        "--timestamp",
        "2026-11-25",
    ])?;
    let told = json(at, &[&produce[..], &["-7"]].concat())?;
    ensure!(
        told[0]["partition"] == 0 && told[0]["offset"] == 1,
        "{told:?}"
    );
    with(&["--tombstone", "--key", "k"])?;
    let read = records(at, "single")?;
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
    for wrong in [
        &["x", "--file", "f"][..],
        &["x", "--input", "json"],
        &["--tombstone"],
        &["x", "--tombstone", "--key", "k"],
        &["--input", "json", "--key", "k"],
        &["--keep-partitions"],
    ] {
        refused(at, &[&produce[..], wrong].concat())?;
    }
    Ok(())
}

fn the_name_of_a_file_is_likely_a_mistake(at: &str, folder: &Path) -> Result<()> {
    create(at, "named", "1")?;
    let file = folder.join("lines.txt");
    std::fs::write(&file, "a\nb\n")?;
    let path = file.to_str().context("path is not UTF-8")?;
    let said = says(at, &["produce", "named", path])?;
    ensure!(said.contains(&format!("--file {path} writes")), "{said}");
    let said = says(
        at,
        &["produce", "named", "-H", "lang:en", "-z", "zstd", "other"],
    )?;
    ensure!(said.is_empty(), "{said}");
    let read = records(at, "named")?;
    ensure!(read.len() == 2 && read[0]["value"] == path, "{read:?}");
    let header = json!([{"key": "lang", "value": "en"}]);
    ensure!(read[1]["headers"] == header, "{read:?}");
    Ok(())
}

fn a_whole_file_is_one_record(at: &str, folder: &Path) -> Result<()> {
    create(at, "documents", "1")?;
    let file = folder.join("document.txt");
    std::fs::write(&file, "\u{feff}first\r\n\nlast\n")?;
    let path = file.to_str().context("path is not UTF-8")?;
    let produce = ["produce", "documents", "--whole", "--file", path];
    says(at, &[&produce[..], &["--key", "k"]].concat())?;
    let read = records(at, "documents")?;
    ensure!(read.len() == 1 && read[0]["key"] == "k", "{read:?}");
    ensure!(read[0]["value"] == "\u{feff}first\r\n\nlast\n", "{read:?}");
    refused(at, &[&produce[..], &["--skip-lines", "1"]].concat())?;
    refused(at, &["produce", "documents", "x", "--whole"]).map(drop)
}

fn what_consume_prints_is_read_back(at: &str, folder: &Path) -> Result<()> {
    create(at, "original", "3")?;
    create(at, "copy", "3")?;
    let file = folder.join("binary");
    std::fs::write(&file, b"k\0\xff:\xfe\r\nk:NULL\nNULL:\n\xc3\xa4:b\n")?;
    let path = file.to_str().context("path is not UTF-8")?;
    let how = ["--key-separator", ":", "--null", "NULL", "--raw"];
    let headers = ["--header", "h=1", "--timestamp", "5"];
    let original = ["produce", "original", "--file", path];
    says(at, &[&original[..], &how, &headers].concat())?;
    for partition in ["0", "2"] {
        says(
            at,
            &["produce", "original", "more", "--partition", partition],
        )?;
    }
    let printed = run(at, &["consume", "original", "--output", "json"])?;
    std::fs::write(&file, &printed)?;
    let copy = ["produce", "copy", "--input", "json", "--file", path];
    says(at, &[&copy[..], &["--keep-partitions"]].concat())?;
    let mut read = records(at, "copy")?;
    read.iter_mut().for_each(|r| r["topic"] = json!("original"));
    let expected = records(at, "original")?;
    ensure!(expected.len() == 6, "{expected:?}");
    ensure!(read == expected, "{read:?}\ndiffers from\n{expected:?}");
    Ok(())
}

async fn an_interrupted_run_says_how_to_go_on(at: &str) -> Result<()> {
    create(at, "cut", "1")?;
    for (signal, written) in [(Signal::INT, 2), (Signal::TERM, 4)] {
        let mut process = Command::new(cluster::binary()?)
            .args(["produce", "cut", "--bootstrap", at])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let mut input = process.stdin.take().context("stdin is not piped")?;
        input.write_all(b"a\nb\nnot a whole li")?;
        wait::until("two more records", RECOVERY_LIMIT, async || {
            Ok((values(at, "cut")?.len() == written).then_some(()))
        })
        .await?;
        kill_process(Pid::from_child(&process), signal)?;
        let Output {
            status,
            stdout,
            stderr,
        } = process.wait_with_output()?;
        drop(input);
        let said = String::from_utf8(stderr)?;
        ensure!(
            status.code() == Some(130) && stdout.is_empty(),
            "{status}: {said}"
        );
        let told = "interrupted; 2 records written; go on with --skip-lines 2\n";
        ensure!(said.ends_with(told), "{said}");
    }
    ensure!(values(at, "cut")? == ["a", "b", "a", "b"]);
    Ok(())
}

fn a_topic_that_comes_to_be_is_told_of(at: &str) -> Result<()> {
    create(at, "orders", "1")?;
    let misspelt = ["produce", "ordres", "1"];
    let said = says(at, &misspelt)?;
    let told = "no topic \"ordres\": it is made now, with 1 partition; did you mean \"orders\"?";
    ensure!(said.contains(told), "{said}");
    let said = says(at, &misspelt)?;
    ensure!(said.is_empty(), "{said}");
    ensure!(values(at, "ordres")? == ["1", "1"]);
    Ok(())
}
