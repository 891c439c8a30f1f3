//! Replication through the store in a run: its settings, the loss of its objects, and the check that
//! the brokers have used it.

use std::fs;
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::timeout;

use super::random::Random;
use super::sqs::http;

pub const TOPIC_SETTING: &str = "remote.replication.enable";
pub(super) const HTTP_PORT: u16 = 9292;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// An object exists for a few milliseconds.
const SCAN_INTERVAL: Duration = Duration::from_millis(1);

/// The settings of a broker. The workloads write little and wait for each write, so objects are small
/// and frequent.
#[must_use]
pub fn broker_settings(id: usize) -> [(&'static str, &'static str); 3] {
    [
        ("broker.rack", ["c", "a", "b"][id % 3]),
        ("remote.replication.linger.ms", "20"),
        ("remote.replication.min.bytes", "0"),
    ]
}

/// Deletes or corrupts the objects in a directory as they appear, until it is dropped.
pub(super) struct ObjectLoss {
    _stop: mpsc::Sender<()>,
}

impl ObjectLoss {
    pub fn begin(dir: PathBuf, mut random: Random) -> Self {
        let (stop, stopped) = mpsc::channel();
        std::thread::spawn(move || {
            while stopped.recv_timeout(SCAN_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let entries = fs::read_dir(&dir).into_iter().flatten().flatten();
                let paths = entries.map(|entry| entry.path());
                for object in paths.filter(|path| path.extension().is_none()) {
                    // A broker may have just deleted it.
                    let _ = match random.between(0, 2) {
                        0 => fs::remove_file(&object),
                        _ => {
                            fs::read(&object).and_then(|old| fs::write(&object, vec![0; old.len()]))
                        }
                    };
                }
            }
        });
        Self { _stop: stop }
    }
}

/// Returns a summary for the report, from the brokers with these Kafka addresses.
///
/// # Errors
/// Fails if no broker has tried to use the store since its last start.
pub(super) async fn summarize(addresses: Vec<&str>) -> Result<String> {
    let mut pages = String::new();
    for address in addresses {
        let (host, _) = address.rsplit_once(':').context("an address has a port")?;
        let address = format!("{host}:{HTTP_PORT}");
        let response = http::send(&address, "GET /metrics", &[], "");
        pages += &timeout(RESPONSE_TIMEOUT, response).await??.body;
    }
    let [relayed, direct, failures] = ["bytes", "direct_bytes", "failures"].map(|name| {
        let prefix = format!("tidelog_remote_replication_{name}_total ");
        let values = pages.lines().filter_map(|line| line.strip_prefix(&prefix));
        values
            .filter_map(|value| value.parse::<u64>().ok())
            .sum::<u64>()
    });
    ensure!(relayed + failures > 0, "no broker has used the store");
    Ok(format!(
        "since their last starts, the brokers have sent {relayed} bytes through the store, and \
         {direct} directly after {failures} failures"
    ))
}
