//! `tidelog broker`: the brokers and their settings.

mod decommission;
mod maintenance;

pub(crate) use decommission::is_decommissioning;
pub(crate) use maintenance::is_cordoned;

use crate::cluster::diagnosis;
use crate::dry_run::{DryRun, would};
use crate::output::{Table, Target};
use crate::partial::Partial;
use crate::partitions::hidden;
use crate::settings::{self, Changes};
use crate::units;
use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use futures_util::future::join_all;
use serde_json::json;
use std::io::Write;
use std::time::Duration;
use tidelog_client::{Admin, ConfigResource, ErrorCode, RetryPolicy};
use tidelog_values::cold::ColdSort as _;

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tidelog broker list\n  tidelog broker describe 1 --all-configs\n  \
                        tidelog broker alter 1 --config message.max.bytes=2097152\n  \
                        tidelog broker maintenance 1 on"
)]
pub struct Broker {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the brokers of the cluster, and whether they are up
    #[command(after_help = "Example:\n  tidelog broker list --output json")]
    List {
        /// Include the brokers that are down in JSON output; text output always has them
        #[arg(long)]
        all: bool,
    },
    /// Show a broker's settings, or the cluster-wide defaults
    #[command(
        after_help = "Examples:\n  tidelog broker describe 1 --all-configs\n  tidelog broker describe all"
    )]
    Describe {
        /// Broker id, or `all` for the cluster-wide defaults
        #[arg(value_parser = parse_selector)]
        id: BrokerSelector,
        /// Include settings that have their default value
        #[arg(long = "all-configs")]
        all: bool,
    },
    /// Show the replicas on a broker's disk and their sizes
    #[command(after_help = "Example:\n  tidelog broker disk 1")]
    Disk { id: i32 },
    /// Turn maintenance mode on or off; it moves all leadership off a broker, for example before a
    /// restart
    #[command(after_help = "Example:\n  tidelog broker maintenance 1 on")]
    Maintenance {
        id: i32,
        /// Whether to enter or leave maintenance mode
        switch: maintenance::Switch,
        /// Seconds to wait for replicas to catch up, and for leadership to move
        #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = units::seconds)]
        wait: u64,
        /// Enter maintenance even if writes depend on this broker, because another one is absent or cannot
        /// write
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        partial: Partial,
    },
    /// Move all replicas off a broker so that it can be removed from the cluster
    #[command(after_help = "Examples:\n  tidelog broker decommission 3\n  \
                      tidelog broker decommission 3 --cancel")]
    Decommission(decommission::Decommission),
    /// Change the settings of a running broker, or the cluster-wide defaults
    #[command(
        after_help = "Examples:\n  tidelog broker alter 1 --config message.max.bytes=2097152\n  \
                      tidelog broker alter all --config replication.throttled.rate=50000000"
    )]
    Alter {
        /// Broker id, or `all` for the cluster-wide defaults
        #[arg(value_parser = parse_selector)]
        id: BrokerSelector,
        #[command(flatten)]
        changes: Changes,
    },
    /// Show the API versions that a broker supports
    #[command(after_help = "Example:\n  tidelog broker versions 1")]
    Versions { id: i32 },
    /// Remove a lost or retired broker from the cluster; its replicas must be moved first
    ///
    /// A voter first leaves the metadata quorum. The command is rejected if the other voters would have
    /// no live majority.
    ///
    /// A running Tidelog broker shuts down when it is unregistered, and its data directory is
    /// rejected from then on. To add the machine again, start it with an empty data directory; below
    /// metadata.version 8 it also needs a new id.
    #[command(after_help = "Example:\n  tidelog broker unregister 3")]
    Unregister {
        id: i32,
        #[command(flatten)]
        dry_run: DryRun,
    },
}

/// One broker, or the cluster-wide defaults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BrokerSelector {
    One(i32),
    All,
}

fn parse_selector(text: &str) -> Result<BrokerSelector, String> {
    if text == "all" {
        return Ok(BrokerSelector::All);
    }
    let id = text.parse().ok().filter(|&id: &i32| id >= 0);
    id.map(BrokerSelector::One)
        .ok_or_else(|| "must be a broker id or `all`".to_owned())
}

impl BrokerSelector {
    /// Checks that the broker is up: only it can serve its settings, so a request would otherwise
    /// time out.
    async fn resource(self, admin: &Admin) -> Result<ConfigResource> {
        match self {
            BrokerSelector::One(id) => {
                check_listed(admin, id).await?;
                Ok(ConfigResource::Broker(id))
            }
            BrokerSelector::All => Ok(ConfigResource::AllBrokers),
        }
    }
}

impl Broker {
    pub fn run(self) -> Result<()> {
        let target = self.target;
        target.administer(async |admin, json| match self.command {
            Command::List { all } => list(admin, &target, all).await,
            Command::Describe { id, all } => {
                settings::show(admin, &id.resource(admin).await?, all, json).await
            }
            Command::Versions { id } => versions(admin, id, json).await,
            Command::Disk { id } => disk(admin, id, json).await,
            Command::Maintenance {
                id,
                switch,
                wait,
                force,
                partial,
            } => {
                check_listed(admin, id).await?;
                let limit = Duration::from_secs(wait);
                if switch == maintenance::Switch::On {
                    hidden::check_all(admin, partial).await?;
                    maintenance::check_reserve(admin, id, force, limit).await?;
                }
                maintenance::switch(admin, id, switch, limit, json).await
            }
            Command::Decommission(decommission) => decommission.run(admin, json).await,
            Command::Unregister { id, dry_run } if dry_run.is_on() => {
                preview_unregistering(admin, id, json).await
            }
            Command::Unregister { id, .. } => {
                unregister(admin, id).await?;
                settings::print_result(json, "broker", id, "unregistered")
            }
            Command::Alter { id, changes } => {
                let action = changes.apply(admin, &id.resource(admin).await?).await?;
                match id {
                    BrokerSelector::One(id) => settings::print_result(json, "broker", id, action),
                    BrokerSelector::All => settings::print_result(json, "broker", "all", action),
                }
            }
        })
    }
}

/// Fails early if the broker is down: only it can serve the request, which would otherwise time
/// out.
async fn check_listed(admin: &Admin, id: i32) -> Result<()> {
    let brokers = admin.describe_cluster().await?.brokers;
    if !brokers.iter().any(|broker| broker.id == id) {
        bail!(
            "broker {id} does not exist or is down; `tidelog broker list` shows the live brokers"
        );
    }
    Ok(())
}

async fn preview_unregistering(admin: &Admin, id: i32, json: bool) -> Result<()> {
    let (cluster, down) = admin.describe_brokers().await?;
    let mut brokers = cluster.brokers.iter().chain(&down);
    let Some(broker) = brokers.find(|broker| broker.id == id) else {
        bail!("broker {id} is not registered; `tidelog broker list` shows the brokers");
    };
    let topics = admin.list_topics().await?;
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let replicas = partitions.filter(|it| it.replicas.contains(&id)).count();
    let address = broker.address();
    would(
        json,
        &format!("unregister broker {id} at {address}; replicas to move first: {replicas}"),
    )
}

/// A broker that handles its own removal may exit before it responds, and the retry then finds it gone.
async fn unregister(admin: &Admin, id: i32) -> Result<()> {
    let brokers = admin.describe_cluster().await?.brokers;
    let was_running = brokers.iter().any(|broker| broker.id == id);
    match admin.unregister_broker(id).await {
        Err(error) if was_running && error.code() == Some(ErrorCode::BROKER_ID_NOT_REGISTERED) => {
            Ok(())
        }
        result => Ok(result?),
    }
}

async fn list(admin: &Admin, target: &Target, all: bool) -> Result<()> {
    let json = target.json();
    let (mut cluster, down) = admin.describe_brokers().await?;
    // A broker that is cut off from the others may still consider itself the controller.
    let no_retry = Admin::new(target.client()?.with_retry(RetryPolicy::never())).await?;
    if let Err(reason) = diagnosis::quorum(&no_retry).await {
        eprintln!("tidelog: {}", crate::color::plain(&reason));
        cluster.controller = None;
    }
    let states = cluster.brokers.iter();
    let states = join_all(states.map(|broker| maintenance::state(admin, broker.id))).await;
    let live = cluster.brokers.iter().zip(states);
    let mut brokers = Vec::from_iter(live.map(|(broker, maintenance)| (broker, "up", maintenance)));
    for broker in &down {
        // Scripts take each line of JSON for a live broker, for example during a rolling restart.
        match json && !all {
            true => eprintln!("tidelog: broker {} is down; --all includes it", broker.id),
            false => brokers.push((broker, "down", None)),
        }
    }
    brokers.cold_sort_by_key(|(broker, ..)| broker.id);
    let mut out = std::io::stdout().lock();
    let mut table = Table::new([
        "BROKER",
        "ADDRESS",
        "RACK",
        "CONTROLLER",
        "MAINTENANCE",
        "STATE",
    ]);
    for (broker, state, in_maintenance) in brokers {
        let controller = cluster.controller == Some(broker.id);
        if json {
            let line = json!({
                "broker": broker.id, "address": broker.address(), "rack": broker.rack,
                "controller": controller, "maintenance": in_maintenance, "state": state,
            });
            writeln!(out, "{line}")?;
        }
        table.row([
            broker.id.to_string(),
            broker.address(),
            broker.rack.clone().unwrap_or_else(|| "-".to_owned()),
            if controller { "yes" } else { "-" }.to_owned(),
            match in_maintenance {
                Some(true) => "yes",
                Some(false) => "-",
                None => "?",
            }
            .to_owned(),
            state.to_owned(),
        ]);
    }
    if !json {
        table.print(&mut out)?;
    }
    Ok(())
}

async fn disk(admin: &Admin, id: i32, json: bool) -> Result<()> {
    check_listed(admin, id).await?;
    let replicas = admin.describe_log_dirs(id).await?;
    let mut out = std::io::stdout().lock();
    let total = units::size(replicas.iter().map(|replica| replica.bytes).sum());
    let mut table = Table::new(["TOPIC", "PARTITION", "BYTES", "LAG", "DIRECTORY"]);
    for replica in replicas {
        let topic_partition = replica.partition;
        if json {
            let line = json!({
                "broker": id, "topic": &*topic_partition.topic, "partition": topic_partition.partition,
                "bytes": replica.bytes, "lag_records": replica.lag_records,
                "directory": replica.folder,
            });
            writeln!(out, "{line}")?;
        }
        table.row([
            topic_partition.topic.to_string(),
            topic_partition.partition.to_string(),
            replica.bytes.to_string(),
            replica.lag_records.to_string(),
            replica.folder,
        ]);
    }
    if !json {
        table.print(&mut out)?;
        writeln!(out, "\ntotal  {total}")?;
    }
    Ok(())
}

async fn versions(admin: &Admin, id: i32, json: bool) -> Result<()> {
    check_listed(admin, id).await?;
    let mut out = std::io::stdout().lock();
    let mut table = Table::new(["KEY", "API", "VERSIONS"]);
    for api in admin.api_versions(id).await? {
        if json {
            let line = json!({
                "broker": id, "key": api.key, "api": api.name, "min": api.min, "max": api.max,
            });
            writeln!(out, "{line}")?;
        }
        let name = api.name.unwrap_or_else(|| "?".to_owned());
        let range = format!("{}-{}", api.min, api.max);
        table.row([api.key.to_string(), name, range]);
    }
    if !json {
        table.print(&mut out)?;
    }
    Ok(())
}
