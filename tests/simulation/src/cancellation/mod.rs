//! Cancels each call of the Rust client after each number of polls, and checks that a program which
//! then continues loses no record, commits no unprocessed one, and commits no aborted transaction.
//!
//! A *case* runs one program against a real broker, and cancels one of its calls at one point. The
//! programs are in `producing`, `consuming`, `transacting`, `dead_letters` and `sharing`, and `case`
//! cancels the calls. Odd seeds use the classic group protocol and transaction version 1, and even
//! seeds KIP-848 and version 2.

mod case;
mod consuming;
mod dead_letters;
mod producing;
mod sharing;
mod topics;
mod transacting;

use crate::entropy::Random;
use crate::history::History;
use crate::machine::{Machine, MachineHost};
use crate::network::SimulatedConnector;
use crate::run::{self, Run};
use crate::world::{CLIENTS, Options, Report, name, peer_address};
use case::{Case, POLLS_MAX};
use futures_util::future::LocalBoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker::RunningBroker;
use tidelog_broker::config::{BrokerConfig, Source};
use tidelog_client::{Admin, ClientConfig, Result, RetryPolicy};
use tidelog_replication::Node;
use tidelog_replication::host::Host;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

/// Cancellation happens in the client, so one broker suffices.
const BROKER: usize = 1;
const CASE_TIMEOUT: Duration = Duration::from_secs(30);
const RUN_TIMEOUT: Duration = Duration::from_secs(1800);

/// A program panics if its check fails.
type Program = for<'a> fn(&'a Case) -> LocalBoxFuture<'a, Result<()>>;

/// Each program, with the calls of it that are cancelled.
const PROGRAMS: [(Program, &[&str]); 6] = [
    (|case| Box::pin(producing::run(case)), producing::CALLS),
    (|case| Box::pin(consuming::run(case)), consuming::CALLS),
    (|case| Box::pin(transacting::run(case)), transacting::CALLS),
    (
        |case| Box::pin(dead_letters::run(case)),
        dead_letters::CALLS,
    ),
    (
        |case| Box::pin(sharing::consume(case)),
        sharing::CONSUMER_CALLS,
    ),
    (|case| Box::pin(sharing::work(case)), sharing::WORKER_CALLS),
];

/// The state that the driver shares with the clients.
struct Sweeps {
    history: Mutex<History>,
    /// The number of cases, once all have run.
    cases: Mutex<Option<u64>>,
}

/// Runs one simulation.
///
/// # Errors
/// Returns the violations that were found.
pub fn run(options: &Options) -> Result<Report, Vec<String>> {
    let mut hosts = run::hosts(options, BROKER, &mut Random::new(options.seed, 1));
    let (machine, dir) = (hosts.machines[&BROKER].clone(), options.dir.clone());
    hosts.sim.host(name(BROKER), move || {
        run_broker(machine.clone(), dir.clone())
    });
    let sweeps = Arc::new(Sweeps {
        history: Mutex::new(History::new(options.show)),
        cases: Mutex::default(),
    });
    let client = ClientConfig::new(&format!("{}:9092", name(BROKER)))
        .with_connector(Arc::new(SimulatedConnector(hosts.links.clone(), CLIENTS)))
        .with_retry(RetryPolicy::exponential(
            Duration::from_millis(5),
            Duration::from_millis(50),
        ));
    let (shared, is_classic) = (sweeps.clone(), options.seed % 2 == 1);
    hosts.sim.host(name(CLIENTS), move || {
        run_clients(shared.clone(), client.clone(), is_classic)
    });
    let mut run = Run::new(hosts, sweeps);
    let done = run.until("all cases have run", RUN_TIMEOUT, |sweeps| {
        sweeps.cases.lock().is_some()
    });
    run.report(done)
}

async fn run_broker(machine: Arc<Machine>, dir: PathBuf) -> turmoil::Result {
    let mut config = BrokerConfig::default();
    for (setting, value) in [
        ("broker.id", &*BROKER.to_string()),
        ("data.dir", &dir.display().to_string()),
        ("listeners", "0.0.0.0:9092"),
        ("advertised.listeners", &format!("{}:9092", name(BROKER))),
        ("peer.listener", "0.0.0.0:9094"),
        ("cluster.formation.enable", "true"),
        (
            "seed.brokers",
            &format!("{BROKER}@{}", peer_address(BROKER)),
        ),
        ("journal.file.bytes", "1048576"),
        ("journal.direct.io", "false"),
        ("disk.reserve.bytes", "0"),
        ("offsets.topic.num.partitions", "1"),
        ("transaction.state.log.num.partitions", "1"),
        // Rebalances complete quickly.
        ("group.initial.rebalance.delay.ms", "0"),
        ("group.consumer.min.heartbeat.interval.ms", "20"),
        ("group.consumer.heartbeat.interval.ms", "20"),
        ("group.consumer.assignment.interval.ms", "0"),
        ("group.share.assignment.interval.ms", "0"),
    ] {
        config.put(setting, value, Source::Set).expect("a setting");
    }
    let host = Host::Simulated(Arc::new(MachineHost(machine)));
    let mut running = RunningBroker::start_with_store(host, config, None).await?;
    Err(running.failed().await.into())
}

async fn run_clients(
    sweeps: Arc<Sweeps>,
    client: ClientConfig,
    is_classic: bool,
) -> turmoil::Result {
    let admin = loop {
        match Admin::new(client.clone()).await {
            Ok(admin) => break admin,
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    };
    topics::create_input(&admin, &client).await?;
    if is_classic {
        admin
            .update_feature("transaction.version", 1, true, false)
            .await?;
    }
    let mut running = Vec::new();
    for (program, calls) in PROGRAMS {
        for &call in calls {
            let first = Case::first(call, admin.clone(), client.clone(), is_classic);
            running.push((call, spawn_local(sweep(program, first))));
        }
    }
    let mut total = 0;
    for (call, sweep) in running {
        let cases = sweep.await?;
        sweeps
            .history
            .lock()
            .note(&format!("{call}: {cases} cases"));
        total += cases;
    }
    *sweeps.cases.lock() = Some(total);
    std::future::pending().await
}

/// Runs the program with ever later points of cancellation, until its call always completes first.
/// Returns the number of cases.
async fn sweep(program: Program, mut case: Case) -> u64 {
    topics::create_output(&case)
        .await
        .expect("the topics are created");
    let mut cases = 0;
    loop {
        match timeout(CASE_TIMEOUT, program(&case)).await {
            Ok(Ok(())) => cases += 1,
            Ok(Err(error)) => panic!("{case}: {error}"),
            Err(_) => panic!("{case}: the program does not end"),
        }
        assert!(
            cases > 1 || case.has_cancelled(),
            "{case}: the program never makes this call"
        );
        if !case.has_cancelled() || case.polls() == POLLS_MAX {
            return cases;
        }
        case = case.next();
    }
}

impl run::Cluster for Sweeps {
    const HAS_CLIENTS: bool = true;

    fn history(&self) -> &Mutex<History> {
        &self.history
    }

    /// The programs check their own records, so no replica is observed.
    fn nodes(&self) -> BTreeMap<usize, Arc<Node>> {
        BTreeMap::new()
    }

    fn state(&self) -> String {
        "some cases are still running".to_owned()
    }

    fn acknowledged(&self) -> u64 {
        self.cases.lock().unwrap_or(0)
    }

    fn on_crash(&self, _: usize) {}

    fn change_members(&self, _: &mut Random) {}
}
