//! `tidelog start`: runs one broker in this process.

mod log_fields;
mod panic_report;
pub mod refusals;
mod remedy;

use crate::dev::temporary::ParentPipe;
use crate::frontends;
use crate::platform;
use anyhow::{Context, Result, bail};
use clap::Args;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::time::Duration;
use tidelog_broker::RunningBroker;
use tidelog_broker::config::{BrokerConfig, kafka};
use tidelog_broker::data_dir::set_aside;
use tidelog_broker::log_levels::{self, LogLevels};
use tidelog_broker::recent_log;
use tidelog_commands::color;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::writer::MakeWriterExt as _;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// How long a broker that has stopped waits for its remaining threads.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The sources of broker settings.
#[derive(Debug, Args)]
pub struct Settings {
    /// Configuration file: TOML, or Apache Kafka's server.properties
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Setting that overrides the file and the environment. Can be repeated
    #[arg(long = "set", value_name = "NAME=VALUE")]
    set: Vec<String>,
}

impl Settings {
    pub fn load(&self) -> Result<BrokerConfig> {
        Ok(BrokerConfig::load(
            self.config.as_deref(),
            std::env::vars(),
            &self.set,
        )?)
    }
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tidelog start --config /etc/tidelog/broker.toml")]
pub struct Start {
    #[command(flatten)]
    settings: Settings,
    /// Stop when the parent process exits
    #[arg(long, hide = true)]
    stop_with_parent: bool,
    /// Stop when standard input closes, then remove this directory
    #[arg(long, hide = true, value_name = "DIR")]
    temporary: Option<PathBuf>,
}

impl Start {
    pub fn run(self) -> Result<()> {
        platform::adapt_to_data_limit();
        let config = self.settings.load()?;
        frontends::check(&config)?;
        let refusals = refusals::refusals(&config);
        if !refusals.is_empty() {
            bail!(refusals.join("\n"));
        }
        panic_report::install();
        let stop_logging = start_logging();
        log_ignored_kafka_settings(&config.kafka_lines);
        if self.stop_with_parent {
            platform::stop_with_parent()?;
        }
        raise_file_limit();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .build()
            .context("start the runtime")?;
        let served = runtime.block_on(serve(config, self.temporary));
        // The runtime now cancels the remaining work, which its tasks would report as errors.
        stop_logging();
        // A thread may be stuck in the file system of remote storage.
        runtime.shutdown_timeout(EXIT_TIMEOUT);
        match served? {
            Ending::Stopped => Ok(()),
            Ending::Restart => Err(restart()),
        }
    }
}

/// How a broker has ended without an error.
enum Ending {
    Stopped,
    /// The next start replaces an older copy with an empty data directory.
    Restart,
}

/// Replaces this process with a new one, which keeps its process id. Returns only if that fails.
fn restart() -> anyhow::Error {
    let error = match platform::executable() {
        Ok(binary) => {
            let arguments = std::env::args_os().skip(1);
            std::process::Command::new(binary).args(arguments).exec()
        }
        Err(error) => error,
    };
    anyhow::Error::new(error).context("cannot restart by itself, so start this broker again")
}

async fn serve(config: BrokerConfig, temporary: Option<PathBuf>) -> Result<Ending> {
    // Install the handlers first, so that a signal during startup stops the broker right after it.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut parent_pipe = temporary.map(ParentPipe::open).transpose()?;
    let mut is_orphaned = false;
    let orphaned = async {
        match &mut parent_pipe {
            Some(parent_pipe) => parent_pipe.closed().await,
            None => std::future::pending().await,
        }
    };
    let listener = config.fixed.listeners.clone();
    let console = frontends::console_address(&config);
    let registry = frontends::registry_address(&config);
    // The survivors of a forced recovery may wait for each other for ever, and can stop at any point.
    let may_wait = tidelog_broker::recovery::offline::is_ordered(&config);
    let started = tokio::select! {
        started = RunningBroker::start(config, Box::new(frontends::routes)) => started,
        _ = terminate.recv(), if may_wait => return Ok(Ending::Stopped),
        _ = interrupt.recv(), if may_wait => return Ok(Ending::Stopped),
    };
    let mut running = started.map_err(|error| remedy::explain(&error))?;
    platform::watch_freed_memory(&running);
    frontends::serve_adapters(&mut running);
    tracing::info!(
        "broker {} listens for clients on {listener}",
        running.broker.cluster.id
    );
    if let Some(console) = console {
        tracing::info!("the web console is at {console}");
    }
    if let Some(registry) = registry {
        tracing::info!("the schema registry is at {registry}");
    }
    platform::release_startup_memory();
    let failure = tokio::select! {
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
        () = orphaned => {
            is_orphaned = true;
            None
        }
        reason = running.failed() => Some(reason),
    };
    tracing::info!("stopping");
    let data_dir = running.broker.cluster.data_dir().to_owned();
    running.stop().await;
    tracing::info!("stopped");
    if let Some(parent_pipe) = parent_pipe.filter(|_| is_orphaned) {
        parent_pipe.remove_dir()?;
    }
    match failure {
        Some(reason) if set_aside::is_ordered(&data_dir) => {
            tracing::warn!("{reason}");
            Ok(tokio::select! {
                biased;
                _ = terminate.recv() => Ending::Stopped,
                _ = interrupt.recv() => Ending::Stopped,
                () = std::future::ready(()) => Ending::Restart,
            })
        }
        Some(reason) => bail!(reason),
        None => Ok(Ending::Stopped),
    }
}

/// Logs once which settings of a Kafka properties file are ignored.
fn log_ignored_kafka_settings(lines: &[kafka::Line]) {
    if let Some(names) = kafka::ignored_names(lines) {
        tracing::info!("ignoring Apache Kafka settings that have no equivalent: {names}");
    }
    if let Some(slips) = kafka::likely_mistakes(lines) {
        tracing::warn!("in the configuration file, {slips}");
    }
}

/// `TIDELOG_LOG` accepts `tracing` filters, such as `debug` or `tidelog_broker=debug`. Returns the
/// function that turns the log off.
fn start_logging() -> impl FnOnce() {
    let configured = std::env::var("TIDELOG_LOG").ok();
    let configured = configured.filter(|filter| EnvFilter::try_new(filter).is_ok());
    let filter = match configured.as_deref() {
        None => "info",
        Some("") => "error",
        Some(filter) => filter,
    };
    let filter = &without_openraft(filter);
    let log = tracing_subscriber::fmt()
        .fmt_fields(log_fields::EscapedFields)
        .with_env_filter(EnvFilter::new(filter))
        .with_ansi(color::on(&std::io::stderr()))
        .with_writer(std::io::stderr)
        .with_filter_reloading();
    let (handle, last_handle) = (log.reload_handle(), log.reload_handle());
    let recent = tracing_subscriber::fmt::layer()
        .fmt_fields(log_fields::EscapedFields)
        .with_ansi(false)
        .with_writer((|| recent_log::Writer).with_filter(recent_log::accepts));
    log.finish().with(recent).init();
    log_levels::install(LogLevels::new(filter, move |filter| {
        let filter = EnvFilter::try_new(filter).map_err(|e| e.to_string())?;
        handle.reload(filter).map_err(|e| e.to_string())
    }));
    move || drop(last_handle.reload(EnvFilter::new("off")))
}

/// openraft logs every election step and every retry, so it is off unless `filter` sets its level. A
/// directive for one of its modules still applies.
fn without_openraft(filter: &str) -> String {
    let mut targets = filter
        .split(',')
        .map(|directive| directive.split('=').next());
    match targets.any(|target| target.map(str::trim) == Some("openraft")) {
        true => filter.to_owned(),
        false => format!("{filter},openraft=off"),
    }
}

/// Every segment and connection uses a file descriptor, so the usual soft limit of 1,024, or 256 on
/// macOS, is soon reached.
fn raise_file_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = platform::open_files_max(&limit);
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!("cannot raise the open file limit: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_error_is_logged_after_the_log_is_turned_off() {
        start_logging()();
        assert!(!tracing::enabled!(tracing::Level::ERROR));
    }

    #[test]
    fn openraft_logs_only_what_a_filter_names() {
        assert_eq!(without_openraft("debug"), "debug,openraft=off");
        assert_eq!(without_openraft("warn,openraft=info"), "warn,openraft=info");
        let module = "warn,openraft::engine=error";
        assert_eq!(without_openraft(module), format!("{module},openraft=off"));
    }
}
