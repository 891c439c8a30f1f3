//! The system under test: Tidelog, or Apache Kafka for comparison.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

/// Any 16 bytes in base64.
const KAFKA_CLUSTER_ID: &str = "dGlkZWxvZy1qZXBzZW4xMA";
pub(super) const KAFKA_PORT: u16 = 9092;
pub(super) const PEER_PORT: u16 = 9192;

/// The address and paths of one broker.
pub struct BrokerLocation<'a> {
    pub id: i32,
    pub host: &'a str,
    /// The addresses of the hosts that form the cluster, starting with broker `first_seed`.
    pub seeds: &'a [String],
    pub first_seed: i32,
    pub data_dir: &'a Path,
    pub config_path: &'a Path,
}

impl BrokerLocation<'_> {
    /// The address of the Kafka listener.
    #[must_use]
    pub fn address(&self) -> String {
        format!("{}:{KAFKA_PORT}", self.host)
    }

    fn seed_list(&self) -> String {
        let each = (self.first_seed..).zip(self.seeds);
        let each = each.map(|(id, host)| format!("{id}@{host}:{PEER_PORT}"));
        each.collect::<Vec<_>>().join(",")
    }
}

/// The broker implementation to run.
#[derive(Clone, Debug)]
pub enum Peer {
    Tidelog {
        binary: PathBuf,
    },
    Kafka {
        /// The directory of its jars.
        libs: PathBuf,
    },
}

impl Peer {
    /// Apache Kafka, from the directory that `KAFKA_LIBS` names.
    ///
    /// # Errors
    /// Fails if there is no such directory.
    pub fn kafka() -> Result<Self> {
        let libs = std::env::var_os("KAFKA_LIBS").context(
            "KAFKA_LIBS must name a directory with Apache Kafka's jars; `install_kafka` in \
             tests/interop/kafka.sh downloads them with Maven",
        )?;
        let libs = PathBuf::from(libs);
        ensure!(
            libs.is_dir(),
            "KAFKA_LIBS: {} is not a directory",
            libs.display()
        );
        Ok(Self::Kafka { libs })
    }

    /// The name used in reports.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Peer::Tidelog { .. } => "tidelog",
            Peer::Kafka { .. } => "kafka",
        }
    }

    /// How long a graceful shutdown may take.
    #[must_use]
    pub fn stop_limit(&self) -> Duration {
        match self {
            // Leadership transfer takes up to 5 s. The rest allows for a busy machine.
            Peer::Tidelog { .. } => Duration::from_secs(60),
            Peer::Kafka { .. } => Duration::from_secs(120),
        }
    }

    /// How long to wait for started brokers to listen before injecting the next fault.
    #[must_use]
    pub fn start_limit(&self) -> Duration {
        match self {
            Peer::Tidelog { .. } => Duration::ZERO,
            // Kafka takes seconds to start even on an idle machine.
            Peer::Kafka { .. } => Duration::from_secs(90),
        }
    }

    /// Writes the configuration.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn configure(&self, location: &BrokerLocation<'_>) -> Result<()> {
        let brokers = location.seeds.len().min(3);
        let (host, data_dir) = (location.host, location.data_dir.display());
        let (address, id) = (location.address(), location.id);
        let seed_list = location.seed_list();
        let text = match self {
            Peer::Tidelog { .. } => deployed(location),
            // Kafka's defaults, plus the settings that make three brokers as safe as possible.
            Peer::Kafka { .. } => format!(
                "process.roles=broker,controller\nnode.id={id}\ncontroller.quorum.voters={seed_list}\n\
                 listeners=PLAINTEXT://{address},CONTROLLER://{host}:{PEER_PORT}\n\
                 advertised.listeners=PLAINTEXT://{address}\ncontroller.listener.names=CONTROLLER\n\
                 listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n\
                 log.dirs={data_dir}\nmin.insync.replicas=2\noffsets.topic.replication.factor={brokers}\n\
                 transaction.state.log.replication.factor={brokers}\n\
                 transaction.state.log.min.isr=2\noffsets.topic.num.partitions=16\n\
                 transaction.state.log.num.partitions=16\ngroup.initial.rebalance.delay.ms=500\n\
                 log.cleaner.backoff.ms=1000\nauto.create.topics.enable=false\n"
            ),
        };
        fs::write(location.config_path, text).context("write a broker's configuration")
    }

    /// The command that starts the broker. Formats Kafka's storage before its first start.
    ///
    /// # Errors
    /// Fails if Kafka's storage cannot be formatted.
    pub fn command(&self, data_dir: &Path, config_path: &Path) -> Result<Command> {
        match self {
            Peer::Tidelog { binary } => {
                let mut command = Command::new(binary);
                command.args(["start", "--config"]).arg(config_path);
                Ok(command)
            }
            Peer::Kafka { libs } => {
                if !data_dir.join("meta.properties").exists() {
                    let mut format = java(libs);
                    format.args([
                        "kafka.tools.StorageTool",
                        "format",
                        "-t",
                        KAFKA_CLUSTER_ID,
                        "-c",
                    ]);
                    let done = format.arg(config_path).output().context("run java")?;
                    if !done.status.success() {
                        bail!("format: {}", String::from_utf8_lossy(&done.stderr).trim());
                    }
                }
                let mut command = java(libs);
                command.arg("kafka.Kafka").arg(config_path);
                Ok(command)
            }
        }
    }
}

/// The configuration files that `docs/guides/deployment.md` deploys to three hosts.
const HOSTS: [&str; 3] = [
    include_str!("../../../deploy/hosts/broker-1.toml"),
    include_str!("../../../deploy/hosts/broker-2.toml"),
    include_str!("../../../deploy/hosts/broker-3.toml"),
];

/// A host's deployed configuration with the test's overrides. Further brokers reuse the first three
/// files.
fn deployed(location: &BrokerLocation<'_>) -> String {
    let file = HOSTS[(location.id - 1).rem_euclid(3) as usize];
    let text = |value: String| format!("\"{value}\"");
    let changes = [
        ("broker.id", location.id.to_string()),
        ("data.dir", text(location.data_dir.display().to_string())),
        ("advertised.listeners", text(location.address())),
        ("seed.brokers", text(location.seed_list())),
        (
            "default.replication.factor",
            location.seeds.len().min(3).to_string(),
        ),
        ("cluster.formation.enable", "true".to_owned()),
        // Shorter than in production, so that a run has time for many rebalances and lock expiries.
        ("group.initial.rebalance.delay.ms", "500".to_owned()),
        ("group.share.min.record.lock.duration.ms", "1000".to_owned()),
        ("journal.file.bytes", "8388608".to_owned()),
        // All brokers but one write every batch only to its segment.
        (
            "journal.reference.bytes",
            if location.id == 2 { "262144" } else { "1" }.to_owned(),
        ),
        ("log.cleaner.backoff.ms", "1000".to_owned()),
        ("broker.dead.timeout.ms", "6000".to_owned()),
    ];
    let name_of = |line: &str| line.split('=').next().unwrap_or_default().trim().to_owned();
    let changed = |line: &str| changes.iter().any(|(name, _)| *name == name_of(line));
    let kept = file
        .lines()
        .filter(|line| !changed(line))
        .map(str::to_owned);
    let changes = changes
        .iter()
        .map(|(name, value)| format!("{name} = {value}"));
    kept.chain(changes).map(|line| line + "\n").collect()
}

fn java(libs: &Path) -> Command {
    let mut command = Command::new("java");
    command
        .args([
            "-Xms256m",
            "-Xmx384m",
            "-XX:+UseSerialGC",
            "-XX:TieredStopAtLevel=1",
            "-cp",
        ])
        .arg(libs.join("*"));
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_use_the_deployed_files_with_overrides() {
        let seeds = ["10.1.2.1", "10.1.2.2", "10.1.2.3"].map(str::to_owned);
        for id in [1, 3, 4] {
            let written = deployed(&BrokerLocation {
                id,
                host: &format!("10.1.2.{id}"),
                first_seed: 1,
                seeds: &seeds,
                data_dir: Path::new("/d"),
                config_path: Path::new("/c"),
            });
            let lines: Vec<&str> = written.lines().collect();
            let rack = if id == 3 { "c" } else { "a" };
            for line in [
                &format!("broker.id = {id}"),
                &format!("broker.rack = \"{rack}\""),
                &format!("advertised.listeners = \"10.1.2.{id}:9092\""),
                "seed.brokers = \"1@10.1.2.1:9192,2@10.1.2.2:9192,3@10.1.2.3:9192\"",
                "data.dir = \"/d\"",
                "default.replication.factor = 3",
                "num.partitions = 6",
            ] {
                assert!(lines.contains(&line), "{line}: {written}");
            }
            let names = lines.iter().filter_map(|line| line.split_once(" = "));
            let mut names: Vec<&str> = names.map(|(name, _)| name).collect();
            names.sort_unstable();
            let all = names.len();
            names.dedup();
            assert_eq!(names.len(), all, "duplicate setting: {written}");
            assert!(!written.contains("10.0.0.1:"), "{written}");
        }
    }
}
