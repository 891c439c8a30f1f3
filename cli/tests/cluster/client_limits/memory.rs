//! Whatever one user does on any listener, no broker aborts, memory stays within the budget, and another
//! user's producer and the health check get their responses.

use super::listeners::{self, Listener, Script, Visit};
use super::peer::Peer;
use super::site::{Login, Plan, Site};
use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tidelog_client::{ClientConfig, Producer, ProducerConfig, Record, Sasl};
use tidelog_tests::broker::http_status;
use tidelog_tests::wait;
use tokio::task::JoinSet;

/// The data segment of each broker, as in the Helm chart.
const PROCESS_BYTES_MAX: u64 = 2 << 30;
/// What a broker takes besides its clients' memory, with what its allocator has yet to release.
const OVERHEAD_BYTES: u64 = 256 << 20;
/// Connections that differ only in their number have one of this many scripts, if those are large.
const LARGE_SCRIPTS: usize = 2;
const LARGE_SCRIPT_BYTES: usize = 256 << 10;

struct Scale {
    budget_bytes: u64,
    /// Multiplies the connections of each scenario.
    factor: usize,
    /// The records of the other user's producer during each scenario, once the load is in place.
    records: usize,
}

struct Scenario {
    name: &'static str,
    script: fn(&Listener) -> fn(&Visit) -> Script,
    connections: usize,
}

const SCENARIOS: [Scenario; 5] = [
    Scenario {
        name: "no login",
        script: |row| row.without_login,
        connections: 280,
    },
    Scenario {
        name: "stalled uploads",
        script: |row| row.stalled_upload,
        connections: 32,
    },
    Scenario {
        name: "never reading",
        script: |row| row.large_reads,
        connections: 16,
    },
    Scenario {
        name: "expensive requests",
        script: |row| row.expensive,
        connections: 4,
    },
    Scenario {
        name: "most consumers",
        script: |row| row.consumers,
        connections: 2,
    },
];

/// The other user, and what it sees of broker 1.
struct Bystander<'a> {
    site: &'a Site,
    producer: Producer,
    latencies: Vec<Duration>,
    resident_bytes_max: u64,
}

impl Bystander<'_> {
    async fn step(&mut self) -> Result<()> {
        let (broker, began) = (self.site.cluster.broker(1), Instant::now());
        // Broker 1 leads one of the partitions.
        let mut deliveries = Vec::new();
        for partition in 0..3 {
            let mut record = Record::new("calm", Bytes::from_static(&[0; 1000]));
            record.partition = Some(partition);
            deliveries.push(self.producer.send(record).await?);
        }
        for delivery in deliveries {
            delivery.await.context("the other user's producer")?;
        }
        self.latencies.push(began.elapsed());
        let status = http_status(broker.http, "/healthz").await;
        ensure!(status.context("the health check")? == 200);
        let status = std::fs::read_to_string(format!(
            "/proc/{}/status",
            broker.pid().context("a process")?
        ))?;
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("RssAnon:"));
        let kib: u64 = line
            .and_then(|line| line.split_whitespace().next())
            .context("the broker has aborted")?
            .parse()?;
        self.resident_bytes_max = self.resident_bytes_max.max(kib << 10);
        Ok(())
    }
}

/// The times that the broker has held a client back.
async fn shortages(site: &Site) -> u64 {
    let mut sum = 0;
    for kind in ["waits", "refusals", "closures"] {
        // The metrics are not served while all connections of the HTTP port are busy.
        sum += site
            .metric(&format!("tidelog_client_memory_{kind}_total"))
            .await
            .unwrap_or(0);
    }
    sum
}

/// Starts connections that send their scripts and then stay silent. Returns how many are still sending.
fn start_load(
    (site, login): (&Site, &Login),
    (listener, write): (&Listener, fn(&Visit) -> Script),
    count: usize,
    tasks: &mut JoinSet<()>,
) -> Result<Arc<AtomicUsize>> {
    let (address, sending) = (
        site.address(listener.setting)?,
        Arc::new(AtomicUsize::new(count)),
    );
    let mut scripts: Vec<Bytes> = Vec::new();
    for number in 0..count {
        let is_large = scripts
            .first()
            .is_some_and(|first| first.len() > LARGE_SCRIPT_BYTES);
        let script = match scripts.get(number % LARGE_SCRIPTS) {
            Some(script) if is_large && !listener.name.starts_with("MQTT") => script.clone(),
            _ => listener
                .framed(&write(&Visit {
                    login,
                    address,
                    number,
                }))
                .into(),
        };
        scripts.push(script.clone());
        let sending = sending.clone();
        tasks.spawn(async move {
            let mut peer = Peer::plain(address).await.ok();
            if let Some(peer) = &mut peer {
                let _ = peer.send(&script).await;
            }
            sending.fetch_sub(1, Relaxed);
            std::future::pending::<()>().await;
        });
    }
    Ok(sending)
}

async fn run_scenario(
    bystander: &mut Bystander<'_>,
    (listener, scenario): (&Listener, &Scenario),
    (login, scale): (&Login, &Scale),
) -> Result<()> {
    let (site, mut tasks) = (bystander.site, JoinSet::new());
    let (before, count) = (shortages(site).await, scenario.connections * scale.factor);
    (bystander.latencies, bystander.resident_bytes_max) = (Vec::new(), 0);
    let sending = start_load(
        (site, login),
        (listener, (scenario.script)(listener)),
        count,
        &mut tasks,
    )?;
    let deadline = Instant::now() + 5 * RECOVERY_TIMEOUT;
    while sending.load(Relaxed) > 0 && shortages(site).await <= before {
        ensure!(
            Instant::now() < deadline,
            "the broker neither reads nor reports a shortage"
        );
        bystander.step().await?;
    }
    for _ in 0..scale.records {
        bystander.step().await?;
    }
    let resident = bystander.resident_bytes_max;
    ensure!(
        resident <= scale.budget_bytes + OVERHEAD_BYTES,
        "the broker took {} MiB",
        resident >> 20
    );
    tasks.shutdown().await;
    wait::until(
        "the release of the memory",
        2 * RECOVERY_TIMEOUT,
        async || {
            let used = site.metric("tidelog_client_memory_bytes").await?;
            // REST consumer instances outlive their connections.
            let kept = if listener.is_on_http_port() {
                scale.budget_bytes / 2
            } else {
                4 << 20
            };
            ensure!(used <= kept, "{used} bytes are in use");
            Ok(Some(()))
        },
    )
    .await
}

async fn run(scale: Scale) -> Result<()> {
    let files = getrlimit(Resource::Nofile).maximum;
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: files,
            maximum: files,
        },
    )?;
    let site = &Site::start(Plan {
        brokers: 3,
        is_exclusive: true,
        data_bytes_max: Some(PROCESS_BYTES_MAX),
        settings: &[("client.memory.max.bytes", &scale.budget_bytes.to_string())],
        ..Plan::default()
    })
    .await?;
    site.fill().await?;
    site.run("topic create calm --partitions 3")?;
    let (careless, calm) = (site.user("careless").await?, site.user("calm").await?);
    let config = ClientConfig::new(&site.cluster.bootstrap())
        .with_sasl(Sasl::plain(&calm.user, &calm.password));
    let mut bystander = Bystander {
        site,
        producer: Producer::new(
            config,
            ProducerConfig::default().with_linger(Duration::ZERO),
        )
        .await?,
        latencies: Vec::new(),
        resident_bytes_max: 0,
    };
    bystander.step().await?;
    for listener in &listeners::selected() {
        for scenario in &SCENARIOS {
            let (name, began) = (
                format!("{}, {}", listener.name, scenario.name),
                Instant::now(),
            );
            let ran = run_scenario(&mut bystander, (listener, scenario), (&careless, &scale)).await;
            ran.with_context(|| format!("{name}\n{}", site.cluster.broker(1).log_tail()))?;
            bystander.latencies.sort();
            let p99 = bystander.latencies[bystander.latencies.len() * 99 / 100];
            let (mib, time) = (bystander.resident_bytes_max >> 20, began.elapsed());
            println!("{name}: {mib} MiB, the other producer's p99 {p99:.0?}, {time:.1?} in all");
        }
    }
    Ok(())
}

#[slow("needs the whole machine for minutes; run by .ci/full client-limits")]
#[tokio::test(flavor = "multi_thread")]
async fn one_user_takes_only_its_share_on_every_listener() -> Result<()> {
    run(Scale {
        budget_bytes: 64 << 20,
        factor: 1,
        records: 20,
    })
    .await
}

#[slow("the full sizes take long; run by .ci/full client-limits")]
#[tokio::test(flavor = "multi_thread")]
async fn one_user_takes_only_its_share_at_full_size() -> Result<()> {
    run(Scale {
        budget_bytes: PROCESS_BYTES_MAX / 2,
        factor: 12,
        records: 500,
    })
    .await
}
