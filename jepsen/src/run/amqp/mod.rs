//! The `amqp` workload: publishers, consumers and temporary queues over AMQP 0-9-1.
//!
//! `topology` has the durable queues, `actor` the clients, and `connection` speaks the protocol and
//! records the history. No client publishes a value twice. An acknowledgement has no response, so it
//! counts as committed only when a later count or `channel.close` has been answered.

mod actor;
pub(super) mod connection;
pub mod framing;
mod topology;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tidelog_client::{Admin, ConfigChange, ConfigResource};
use tokio::time::{Instant, sleep};

use super::clients::Client;
use super::{Options, Run};
use crate::check;
use crate::history::{Kind, Op};
use connection::Connection;

pub(super) use actor::{Actor, Role};
pub use topology::QUEUES;

/// The name of the workload.
pub const AMQP: &str = "amqp";
/// The port of the brokers' listeners.
pub const PORT: u16 = 5672;

/// Longer than any timeout of the broker, so that clients see what it responds to those.
const PATIENCE: Duration = Duration::from_secs(60);
/// A client that reconnects sooner does not wait for TCP's retransmissions after a partition.
const IMPATIENCE: Duration = Duration::from_secs(3);
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than a leader keeps the messages of a consumer that has vanished.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(300);
const BORROWERS: usize = 3;

/// Segments roll, and consumed messages are removed, during the faults.
const TOPIC_SETTINGS: [(&str, &str); 2] =
    [("segment.ms", "2000"), ("retention.consumed.ms", "500")];

/// The brokers' settings, with TOML values.
pub(super) fn broker_settings(is_tiered: bool) -> Vec<(&'static str, String)> {
    let mut settings = vec![
        ("amqp.listeners", format!("\"0.0.0.0:{PORT}\"")),
        // Short, so that faults end the runs of brokers.
        ("messaging.broker.timeout.ms", "5000".to_owned()),
    ];
    // A tiered run has this setting already.
    if !is_tiered {
        settings.push(("log.retention.check.interval.ms", "1000".to_owned()));
    }
    settings
}

/// The addresses of the brokers' AMQP listeners.
pub(super) fn addresses(run: &Run) -> Vec<String> {
    let hosts = run.bootstrap.split(',').filter_map(|a| a.rsplit_once(':'));
    hosts.map(|(host, _)| format!("{host}:{PORT}")).collect()
}

/// The roles of the clients that publish, and of those that consume.
pub(super) fn roles(options: &Options, run: &Run) -> (Vec<Role>, Vec<Role>) {
    let mut publishers = Vec::new();
    // Confirms must not hide the slow recovery of another workload's partition.
    let is_alone = options.workloads.len() == 1 && !options.moves();
    for (index, address) in (0..).zip(addresses(run)) {
        publishers.extend([PATIENCE, IMPATIENCE].map(|patience| Role::Publisher {
            address: address.clone(),
            patience,
            has_timers: !options.faults.contains("clock"),
            measured_as: is_alone.then_some(index),
        }));
    }
    let borrowed = Arc::default();
    publishers.extend(vec![Role::Borrower(Arc::clone(&borrowed)); BORROWERS]);
    publishers.extend(vec![Role::Latecomer(borrowed); 2]);
    publishers.extend([Role::Rejecter, Role::Committer, Role::Committer]);
    (publishers, topology::CONSUMED.map(Role::Consumer).into())
}

/// Declares the durable queues, retrying until the brokers are ready.
///
/// # Errors
/// Fails if that takes more than a minute.
pub async fn declare(run: &Arc<Run>) -> Result<()> {
    let client = Client {
        run: Arc::clone(run),
        recorder: Arc::default(),
        stop: Arc::default(),
        process: 0,
        topic: String::new(),
        partitions: 1,
        group: None,
        pause: Duration::ZERO,
    };
    let deadline = Instant::now() + SETUP_TIMEOUT;
    loop {
        match try_declare(&client).await {
            Err(_) if Instant::now() < deadline => sleep(RETRY_PAUSE).await,
            result => return result.context("declare the queues"),
        }
    }
}

async fn try_declare(client: &Client) -> Result<()> {
    // The seed brokers run from the start. Each must route before the first publish.
    for address in addresses(&client.run).iter().take(super::BROKERS as usize) {
        let mut connection = Connection::open(client, address, PATIENCE).await?;
        topology::declare(&mut connection).await?;
    }
    let admin = Admin::new(client.config()).await?;
    let changes = TOPIC_SETTINGS.map(|(name, value)| ConfigChange::Set(name.into(), value.into()));
    for queue in QUEUES {
        let topic = ConfigResource::Topic(queue.to_owned());
        admin.alter_configs(&topic, &changes, false).await?;
    }
    Ok(())
}

/// Empties the durable queues, and waits for the messages that are delayed or still leased.
///
/// # Errors
/// Fails if the queues cannot be read, or report a wrong discard. The checkers report the messages that did not arrive.
pub(super) async fn drain(client: &Client) -> Result<()> {
    for queue in QUEUES {
        let (queue, rules) = (queue.to_owned(), topology::rules(queue));
        client.event(Kind::Ok, Op::Declare { queue, rules });
    }
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    loop {
        let result = take_all(client).await;
        let is_complete = check::missing_messages(&client.recorder.observed().history) == 0;
        if (result.is_ok() && is_complete) || Instant::now() >= deadline {
            result?;
            break;
        }
        sleep(RETRY_PAUSE).await;
    }
    for kind in [Kind::Invoke, Kind::Ok] {
        for queue in QUEUES.map(str::to_owned) {
            client.event(kind, Op::Empty { queue });
        }
    }
    check_discards(client).await
}

/// The queues' own accounts must have no discard that the clients did not ask for.
async fn check_discards(client: &Client) -> Result<()> {
    let admin = Admin::new(client.config()).await?;
    for name in QUEUES {
        let queue = admin.describe_queue(name).await?;
        let queue = queue.with_context(|| format!("queue {name} is gone"))?;
        for (reason, count) in queue.discarded {
            ensure!(
                topology::allows_discard(name, &reason),
                "queue {name} has discarded {count} messages as {reason}"
            );
        }
    }
    Ok(())
}

async fn take_all(client: &Client) -> Result<()> {
    let address = addresses(&client.run).swap_remove(0);
    let mut connection = Connection::open(client, &address, PATIENCE).await?;
    let mut queues = topology::CONSUMED.to_vec();
    queues.dedup();
    for queue in queues {
        while connection.get(queue).await? {}
        connection.accept_all().await?;
    }
    connection.close_channel().await
}
