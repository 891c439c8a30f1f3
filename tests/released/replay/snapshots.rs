//! Derives the snapshot of the metadata from each recorded data directory.
//!
//! `pin` compiles this file into the latest release as a program, which stores its results. The broker's
//! unit tests compile it into the current build, which must derive the same.

use arc_swap::ArcSwap;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use tidelog_broker_cluster::data_dir;
use tidelog_broker_metadata::metadata::state_machine::{Hooks, StateMachine};
use tidelog_replication::forced::StoredReplicas;
use tidelog_replication::{BrokerId, MetadataMachine as _};
use tokio::sync::watch::Sender;

fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("a directory");
    Vec::from_iter(entries.map(|entry| entry.expect("an entry").path()))
}

fn unpack(archive: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    let mut tar = Command::new("tar");
    let status = tar.arg("-xzf").arg(archive).arg("-C").arg(to).status();
    assert!(status.expect("tar").success());
}

/// Also applies the entries that the broker does not know to be committed.
fn replay(dir: &Path) -> Bytes {
    let identity = fs::read(dir.join("broker.json")).expect("an identity");
    let identity: serde_json::Value = serde_json::from_slice(&identity).expect("JSON");
    let broker = BrokerId(identity["broker_id"].as_i64().expect("an id") as i32);
    let inspected = data_dir::inspect(dir, broker).expect("an identity");
    let incarnation = inspected.expect("an identity").incarnation.as_u128();
    let journal = match dir.join("journal") {
        journal if journal.is_dir() => journal,
        _ => PathBuf::from(format!("{}-journal/journal", dir.display())),
    };
    let stored = StoredReplicas::read(dir, &journal, broker, incarnation).expect("a journal");
    let hooks = Hooks {
        persist_version: Box::new(|_| Ok(())),
        on_image: Box::new(|_| {}),
        failed: Sender::default(),
    };
    let mut machine = StateMachine::new(Arc::new(ArcSwap::default()), Sender::default(), hooks);
    stored.load_metadata(&mut machine).expect("metadata");
    machine.snapshot()
}

/// The snapshots of all archives in `data`, by names such as `9.held-1`.
fn snapshots(data: &Path) -> BTreeMap<String, Bytes> {
    let scratch = tempfile::tempdir().expect("a directory");
    let mut all = BTreeMap::new();
    for archive in entries(data) {
        let name = archive.file_name().expect("a name").to_string_lossy();
        let Some(name) = name.strip_suffix(".tar.gz") else {
            continue;
        };
        let root = scratch.path().join(name);
        unpack(&archive, &root);
        for dir in entries(&root).into_iter().chain([root]) {
            if dir.join("broker.json").exists() {
                let relative = dir.strip_prefix(scratch.path()).expect("an unpacked path");
                all.insert(relative.to_string_lossy().replace('/', "."), replay(&dir));
            }
        }
    }
    all
}

#[cfg(not(test))]
fn main() {
    let arguments = Vec::from_iter(std::env::args_os().skip(1).map(PathBuf::from));
    let [data, output] = &arguments[..] else {
        panic!("expected the directories of the archives and of the snapshots");
    };
    for (name, snapshot) in snapshots(data) {
        fs::write(output.join(name), snapshot).expect("a written snapshot");
    }
}

#[test]
fn old_metadata_logs_give_the_snapshots_that_the_latest_release_derives() {
    use prost::Message as _;
    use tidelog_broker_metadata::metadata::command::Snapshot;

    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/released");
    let pinned = tempfile::tempdir().unwrap();
    unpack(&released.join("replay/snapshots.tar.gz"), pinned.path());
    let derived = snapshots(&released.join("data"));
    assert_eq!(derived.len(), entries(pinned.path()).len());
    for (name, snapshot) in derived {
        let expected = fs::read(pinned.path().join(&name)).unwrap();
        let [found, expected] = [&snapshot[..], &expected].map(|it| Snapshot::decode(it).unwrap());
        assert_eq!(found, expected, "{name}");
    }
}
