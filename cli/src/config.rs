//! `tidelog config`: shows a broker's effective settings and their sources, and validates
//! configuration files.

use crate::frontends;
use crate::start::Settings;
use crate::start::refusals::refusals;
use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use std::io::Write;
use std::path::PathBuf;
use tidelog_broker::config::kafka::{Line, Translation};
use tidelog_broker::config::{BrokerConfig, cluster};
use tidelog_commands::color;
use tidelog_commands::output::{OutputOptions, Table};

#[derive(Debug, Subcommand)]
pub enum Config {
    /// Print each effective setting and where it came from
    #[command(
        after_help = "Example:\n  tidelog config show --config broker.toml --set broker.id=1"
    )]
    Show(Show),
    /// Validate configuration files without starting a broker, and fail on unsafe settings that a
    /// broker refuses. Several files are checked for consistency as the brokers of one cluster. For
    /// an Apache Kafka file, prints how each line is translated
    #[command(
        after_help = "Examples:\n  tidelog config check /etc/tidelog/broker.toml\n  \
                      tidelog config check broker-1.toml broker-2.toml broker-3.toml\n  \
                      tidelog config check /opt/kafka/config/server.properties"
    )]
    Check {
        /// Configuration files, one per broker
        #[arg(required_unless_present = "env", value_name = "FILE")]
        files: Vec<PathBuf>,
        /// Also read the settings in TIDELOG_* variables, as a broker in a container does
        #[arg(long)]
        env: bool,
        /// Setting that overrides every file and the environment. Can be repeated
        #[arg(long = "set", value_name = "NAME=VALUE")]
        set: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub struct Show {
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    output: OutputOptions,
}

impl Config {
    pub fn run(self) -> Result<()> {
        let show = match self {
            Config::Show(show) => show,
            Config::Check { files, env, set } => return check(&files, env, &set),
        };
        let config = show.settings.load()?;
        let mut out = std::io::stdout().lock();
        let printed = if show.output.json() {
            print_json(&config, &mut out)
        } else {
            print_text(&config, &mut out)
        };
        match printed {
            // The reader closed the pipe.
            Err(e) if e.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
            other => Ok(other?),
        }
    }
}

/// # Errors
/// Reports the first invalid file, or all refusals of a start and all inconsistencies that keep the
/// brokers from forming a cluster.
fn check(files: &[PathBuf], reads_environment: bool, set: &[String]) -> Result<()> {
    let (mut brokers, mut problems) = (Vec::new(), Vec::new());
    let without_file = files.is_empty().then_some(None);
    for file in files
        .iter()
        .map(|file| Some(file.as_path()))
        .chain(without_file)
    {
        let environment = std::env::vars().filter(|_| reads_environment);
        let config = BrokerConfig::load(file, environment, set)?;
        let shown = file.map_or("environment".to_owned(), |file| file.display().to_string());
        let mut out = std::io::stdout().lock();
        writeln!(out, "{shown}: broker {}", config.broker_id())?;
        print_kafka_lines(config.kafka_lines.iter(), &mut out)?;
        for warning in warnings(&config) {
            eprintln!("tidelog: warning: {shown}: {warning}");
        }
        // The files that the settings name may be on another machine.
        let invalid = frontends::check(&config).err();
        let invalid = invalid.filter(|error| !error.chain().any(|it| it.is::<std::io::Error>()));
        let invalid = invalid.map(|error| format!("{error:#}"));
        let refused = invalid.into_iter().chain(refusals(&config));
        problems.extend(refused.map(|refusal| format!("{shown}: {refusal}")));
        brokers.push((shown, config));
    }
    problems.extend(cluster::conflicts(&brokers));
    if !problems.is_empty() {
        bail!(problems.join("\n"));
    }
    Ok(())
}

/// Describes valid settings that promise more in Kafka than they do here.
fn warnings(config: &BrokerConfig) -> Vec<String> {
    let pairs = config
        .all()
        .filter(|(name, value, _)| name.ends_with("replication.factor") && *value == "2");
    let describe = |name| {
        format!(
            "with {name}=2, a partition stops when either of its brokers fails, because a write \
             needs a majority of the replicas; use 3"
        )
    };
    pairs.map(|(name, ..)| describe(name)).collect()
}

/// Prints how the lines of a Kafka properties file were translated.
fn print_kafka_lines<'a>(
    lines: impl Iterator<Item = &'a Line>,
    out: &mut impl Write,
) -> std::io::Result<()> {
    let mut lines = lines.peekable();
    if lines.peek().is_none() {
        return Ok(());
    }
    let mut table = Table::new(["LINE", "APACHE KAFKA", "TIDELOG"]);
    for line in lines {
        let translation = color::plain(&line.translation.to_string());
        table.row([line.number.to_string(), line.name.clone(), translation]);
    }
    table.print(out)
}

fn print_text(config: &BrokerConfig, out: &mut impl Write) -> std::io::Result<()> {
    let width = config.all().map(|(name, ..)| name.len()).max().unwrap_or(0);
    for (name, value, source) in config.all() {
        let value = if value.is_empty() { "\"\"" } else { value };
        writeln!(out, "{name:width$} = {value}  ({source})")?;
    }
    let is_unseen = |line: &&Line| !matches!(line.translation, Translation::Settings(_));
    print_kafka_lines(config.kafka_lines.iter().filter(is_unseen), out)
}

fn print_json(config: &BrokerConfig, out: &mut impl Write) -> std::io::Result<()> {
    for (name, value, source) in config.all() {
        let line = serde_json::json!({
            "name": name, "value": value, "source": source.to_string(),
        });
        writeln!(out, "{line}")?;
    }
    Ok(())
}
