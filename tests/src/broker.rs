//! One broker process.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::wait;

/// A broker ID, starting at 1.
pub type BrokerId = i32;

/// How long a graceful shutdown, or an exit after a fatal error, may take before the test considers
/// it hung.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The time allowed for an expected log line, on a busy machine.
const LOG_TIMEOUT: Duration = Duration::from_secs(60);

/// A broker's paths and addresses, and its process while it runs.
pub struct Broker {
    pub id: BrokerId,
    pub kafka: SocketAddr,
    pub peer: SocketAddr,
    pub http: SocketAddr,
    /// The addresses of adapters, by the names of their settings.
    pub listeners: Vec<(&'static str, SocketAddr)>,
    pub data_dir: PathBuf,
    pub config_path: PathBuf,
    /// The output of all runs. Use [`Broker::wait_for_log`] to wait for a line.
    pub log_path: PathBuf,
    /// The limit of the data segment, from the next start on.
    pub data_bytes_max: Option<u64>,
    /// The length of the log file at the latest start.
    earlier_log_bytes: usize,
    process: Option<Child>,
    paused: AtomicBool,
}

impl Broker {
    /// Creates a broker with its files under `dir`, without starting it.
    #[must_use]
    pub fn new(id: BrokerId, dir: &Path, ports: [u16; 3]) -> Self {
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        Self {
            id,
            kafka: at(ports[0]),
            peer: at(ports[1]),
            http: at(ports[2]),
            listeners: Vec::new(),
            data_dir: dir.join(format!("data-{id}")),
            config_path: dir.join(format!("broker-{id}.toml")),
            log_path: dir.join(format!("broker-{id}.log")),
            data_bytes_max: None,
            earlier_log_bytes: 0,
            process: None,
            paused: AtomicBool::new(false),
        }
    }

    /// The address in a setting such as `amqp.listeners`.
    ///
    /// # Errors
    /// Fails if the broker was started without it.
    pub fn listener(&self, setting: &str) -> Result<SocketAddr> {
        let found = self.listeners.iter().find(|(name, _)| *name == setting);
        Ok(found.with_context(|| format!("{setting} is not set"))?.1)
    }

    /// Writes the broker's configuration file.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write_config(&self, seeds: &str, extra: &[(String, String)]) -> Result<()> {
        let mut text = format!(
            "broker.id = {}\nlisteners = \"{}\"\npeer.listener = \"{}\"\nhttp.listener = \"{}\"\n\
             data.dir = \"{}\"\nseed.brokers = \"{seeds}\"\n",
            self.id,
            self.kafka,
            self.peer,
            self.http,
            self.data_dir.display(),
        );
        for (setting, address) in &self.listeners {
            text += &format!("{setting} = \"{address}\"\n");
        }
        for (name, value) in extra {
            text += &format!("{name} = {value}\n");
        }
        fs::write(&self.config_path, text).context("write a broker's configuration")
    }

    /// Starts the process and appends its output to the log file.
    ///
    /// # Errors
    /// Fails if the broker is already running or the binary cannot be started.
    pub fn start(&mut self, binary: &Path) -> Result<()> {
        if self.process.is_some() {
            bail!("broker {} is already running", self.id);
        }
        let log = File::options()
            .create(true)
            .append(true)
            .open(&self.log_path)?;
        self.earlier_log_bytes = log.metadata()?.len().try_into()?;
        let mut command = Command::new(binary);
        if let Some(bytes) = self.data_bytes_max {
            let script = format!("ulimit -d {} && exec \"$0\" \"$@\"", bytes >> 10);
            command = Command::new("sh");
            command.args(["-c", &script]).arg(binary);
        }
        // The delay would add a second to every test. Released builds do not know the setting.
        let config = fs::read(&self.config_path)?;
        let sets_delay = String::from_utf8_lossy(&config).contains("cluster.formation.delay.ms");
        if binary == crate::cluster::binary()? && !sets_delay {
            command.env("TIDELOG_CLUSTER_FORMATION_DELAY_MS", "0");
        }
        let child = command
            .arg("start")
            .arg("--config")
            .arg(&self.config_path)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("start {}", binary.display()))?;
        self.process = Some(child);
        self.paused = AtomicBool::new(false);
        Ok(())
    }

    /// Whether a process was started and neither killed nor stopped since.
    #[must_use]
    pub fn is_started(&self) -> bool {
        self.process.is_some()
    }

    /// Whether the process was paused and not resumed since.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.paused.load(Ordering::Relaxed)
    }

    /// The process ID, while the broker runs.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// Returns the exit status if the process has exited. The broker can then be started again.
    ///
    /// # Errors
    /// Fails if the broker was not started.
    pub fn take_exit_status(&mut self) -> Result<Option<ExitStatus>> {
        let ended = self.exited()?;
        if ended.is_some() {
            self.process = None;
        }
        Ok(ended)
    }

    /// Whether `/readyz` returns 200.
    pub async fn is_ready(&self) -> bool {
        http_status(self.http, "/readyz")
            .await
            .is_ok_and(|status| status == 200)
    }

    /// The number of completed requests of a Kafka API, such as `Fetch`.
    ///
    /// # Errors
    /// Fails if the broker does not serve its metrics.
    pub async fn requests(&self, api: &str) -> Result<u64> {
        let (_, page) = http_get(self.http, "/metrics").await?;
        let prefix = format!("tidelog_requests_total{{api=\"{api}\"}} ");
        let count = page.lines().find_map(|line| line.strip_prefix(&prefix));
        Ok(count.unwrap_or("0").parse()?)
    }

    /// Waits until `/readyz` returns 200. Fails immediately if the process has exited.
    ///
    /// # Errors
    /// Fails if the broker is not ready in time. The error includes the tail of its log.
    pub async fn wait_ready(&mut self, limit: Duration) -> Result<()> {
        let what = format!("broker {} ready", self.id);
        let ready = wait::until(&what, limit, async || {
            if let Some(status) = self.exited()? {
                return Ok(Some(Err(status)));
            }
            match http_get(self.http, "/readyz").await? {
                (200, _) => Ok(Some(Ok(()))),
                (status, reasons) => bail!("HTTP {status}: {reasons}"),
            }
        })
        .await;
        match ready {
            Ok(Ok(())) => Ok(()),
            Ok(Err(status)) => {
                bail!(
                    "broker {} exited with {status} before it was ready:\n{}",
                    self.id,
                    self.log_tail()
                )
            }
            Err(error) => {
                Err(error.context(format!("log of broker {}:\n{}", self.id, self.log_tail())))
            }
        }
    }

    fn exited(&mut self) -> Result<Option<ExitStatus>> {
        match &mut self.process {
            Some(child) => Ok(child.try_wait()?),
            None => bail!("broker {} was not started", self.id),
        }
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let child = self
            .process
            .as_ref()
            .with_context(|| format!("broker {} is not running", self.id))?;
        kill_process(Pid::from_child(child), signal).context("signal a broker")
    }

    /// Sends SIGKILL and waits for the process to exit.
    ///
    /// # Errors
    /// Fails if the broker is not running.
    pub fn kill(&mut self) -> Result<()> {
        self.signal(Signal::KILL)?;
        self.process
            .take()
            .map(|mut child| child.wait())
            .transpose()?;
        Ok(())
    }

    /// Sends SIGKILL through a shared reference, without waiting. [`Broker::take_exit_status`]
    /// reports the exit.
    ///
    /// # Errors
    /// Fails if the broker is not running.
    pub fn send_sigkill(&self) -> Result<()> {
        self.signal(Signal::KILL)
    }

    /// Sends SIGSTOP: the process keeps its connections open but does not respond.
    ///
    /// # Errors
    /// Fails if the broker is not running.
    pub fn pause(&self) -> Result<()> {
        self.paused.store(true, Ordering::Relaxed);
        self.signal(Signal::STOP)
    }

    /// Sends SIGCONT.
    ///
    /// # Errors
    /// Fails if the broker is not running.
    pub fn resume(&self) -> Result<()> {
        self.paused.store(false, Ordering::Relaxed);
        self.signal(Signal::CONT)
    }

    /// Sends SIGTERM and waits for a graceful shutdown.
    ///
    /// # Errors
    /// Fails if the process does not exit in time or exits unsuccessfully.
    pub async fn stop(&mut self) -> Result<()> {
        self.signal(Signal::TERM)?;
        let what = format!("broker {} stopped", self.id);
        let status = wait::until(&what, STOP_TIMEOUT, async || self.exited()).await?;
        self.process = None;
        if !status.success() {
            bail!(
                "broker {} stopped with {status}:\n{}",
                self.id,
                self.log_tail()
            );
        }
        Ok(())
    }

    /// Waits until the process exits with a failure, and returns the log of that run.
    ///
    /// # Errors
    /// Fails if the process does not exit in time or exits successfully.
    pub async fn wait_for_failed_exit(&mut self) -> Result<String> {
        let what = format!("broker {} exits", self.id);
        let status = wait::until(&what, STOP_TIMEOUT, async || self.take_exit_status()).await;
        let log = self.log()?;
        let status = status.with_context(|| log.clone())?;
        ensure!(!status.success(), "the broker exited successfully: {log}");
        Ok(log)
    }

    /// Waits until the current run has logged `text`.
    ///
    /// # Errors
    /// As for [`Broker::wait_until_log`].
    pub async fn wait_for_log(&self, text: &str) -> Result<()> {
        self.wait_until_log(text, LOG_TIMEOUT, |log| log.contains(text))
            .await?;
        Ok(())
    }

    /// Waits until the log of the current run meets `condition`, and returns that log.
    ///
    /// # Errors
    /// Fails after `limit`. The error includes the tail of the log.
    pub async fn wait_until_log(
        &self,
        what: &str,
        limit: Duration,
        condition: impl Fn(&str) -> bool,
    ) -> Result<String> {
        let what = format!("broker {} logs in its current run: {what}", self.id);
        wait::until(&what, limit, async || {
            let log = self.log()?;
            Ok(condition(&log).then_some(log))
        })
        .await
        .map_err(|error| anyhow!("{error}\n{}", self.log_tail()))
    }

    /// The log of the current run: the output since the latest start, also if the process has exited.
    ///
    /// # Errors
    /// Fails if the broker was never started.
    pub fn log(&self) -> Result<String> {
        self.log_after(self.earlier_log_bytes)
    }

    /// The log of all runs, for checking that a line has never appeared.
    ///
    /// # Errors
    /// Fails if the broker was never started.
    pub fn log_of_all_runs(&self) -> Result<String> {
        self.log_after(0)
    }

    fn log_after(&self, skipped_bytes: usize) -> Result<String> {
        let bytes = fs::read(&self.log_path).context("read a broker's log")?;
        let rest = bytes
            .get(skipped_bytes..)
            .context("the log was truncated")?;
        Ok(String::from_utf8_lossy(rest).into_owned())
    }

    /// The last lines of the log of all runs, for failure messages only.
    #[must_use]
    pub fn log_tail(&self) -> String {
        let text = self.log_of_all_runs().unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(40)..].join("\n")
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if let Some(child) = &mut self.process {
            // The process may have exited already, and `drop` cannot report any other error.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Returns the status code of one HTTP GET.
///
/// # Errors
/// Fails if the server is unreachable or the response is not HTTP.
pub async fn http_status(server: SocketAddr, path: &str) -> Result<u16> {
    let (status, _) = http_get(server, path).await?;
    Ok(status)
}

/// Returns the status code and body of one HTTP GET on a new connection.
///
/// # Errors
/// Fails if the server is unreachable or the response is not HTTP.
pub async fn http_get(server: SocketAddr, path: &str) -> Result<(u16, String)> {
    let mut stream = TcpStream::connect(server).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {server}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await?;
    let response = String::from_utf8_lossy(&response);
    let (head, body) = response.split_once("\r\n\r\n").context("an HTTP head")?;
    let status = head.split(' ').nth(1).context("an HTTP status")?.parse()?;
    Ok((status, body.to_owned()))
}
