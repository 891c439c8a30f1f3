//! Several brokers that form one cluster.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;
use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

pub use tidelog_test_ports::free_port;

use crate::broker::{Broker, BrokerId};
use crate::dev;

/// The time allowed from start to ready, on a busy machine.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Tests that need both processors hold this exclusively.
static MACHINE: RwLock<()> = RwLock::const_new(());

/// A cluster's exclusive or shared use of the machine.
#[expect(dead_code, reason = "the guards are held but never read")]
enum MachineGuard {
    Shared(Arc<RwLockReadGuard<'static, ()>>),
    Exclusive(RwLockWriteGuard<'static, ()>),
}

impl MachineGuard {
    /// The clusters of one test, which runs on one thread, share a guard. A second guard would wait
    /// behind an exclusive test, which waits for the first.
    async fn shared() -> MachineGuard {
        thread_local! {
            static OF_TEST: RefCell<Weak<RwLockReadGuard<'static, ()>>> = RefCell::default();
        }
        let guard = match OF_TEST.with_borrow(Weak::upgrade) {
            Some(guard) => guard,
            None => Arc::new(MACHINE.read().await),
        };
        OF_TEST.set(Arc::downgrade(&guard));
        MachineGuard::Shared(guard)
    }
}

/// Returns the settings of one broker. All brokers but one write every batch only to its segment,
/// as production brokers do under load, and leadership returns to the preferred leader quickly.
fn settings_of(
    id: BrokerId,
    settings: &[(String, String)],
    previous: bool,
) -> Vec<(String, String)> {
    let mut all = settings.to_vec();
    let mut preset = |name: &str, value: &str| {
        if !previous && !settings.iter().any(|(set, _)| set == name) {
            all.push((name.to_owned(), value.to_owned()));
        }
    };
    preset("leader.imbalance.check.interval.seconds", "3");
    if id != 2 {
        preset("journal.reference.bytes", "1");
    }
    all
}

/// Options for starting a cluster.
pub struct ClusterOptions {
    pub brokers: BrokerId,
    /// Additional settings for every broker, as name and TOML value.
    pub settings: Vec<(String, String)>,
    /// Brokers whose data directory is elsewhere, for example on a small file system.
    pub data_dirs: Vec<(BrokerId, PathBuf)>,
    /// The peer ports of the first brokers, for data directories whose metadata has them.
    pub peer_ports: Vec<u16>,
    /// Whether no other cluster may run at the same time, for tests whose load needs the whole
    /// machine.
    pub exclusive: bool,
    /// Runs the older build whose highest supported `metadata.version` is this one
    /// ([`previous_binary`]).
    pub previous: Option<u32>,
    /// Settings such as `amqp.listeners`, for which each broker gets a free port.
    pub listeners: &'static [&'static str],
    /// Whether the brokers' files set `default.replication.factor`, to at most three.
    pub sets_replication_factor: bool,
    /// The limit of each broker's data segment.
    pub data_bytes_max: Option<u64>,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            brokers: 3,
            settings: Vec::new(),
            data_dirs: Vec::new(),
            peer_ports: Vec::new(),
            exclusive: false,
            previous: None,
            listeners: &[],
            sets_replication_factor: true,
            data_bytes_max: None,
        }
    }
}

/// Running brokers. Dropping the cluster kills them, and prints their logs if the test failed.
pub struct Cluster {
    pub brokers: Vec<Broker>,
    binary: PathBuf,
    dir: Option<TempDir>,
    seeds: String,
    settings: Vec<(String, String)>,
    previous: bool,
    _machine_guard: Option<MachineGuard>,
}

impl Cluster {
    /// Starts three brokers and waits until they are ready.
    ///
    /// # Errors
    /// Fails if a broker does not become ready. The error includes its log.
    pub async fn start() -> Result<Self> {
        Self::start_with(ClusterOptions::default()).await
    }

    /// Starts brokers with `options` and waits until they are ready.
    ///
    /// # Errors
    /// Fails if a broker does not become ready. The error includes its log.
    pub async fn start_with(options: ClusterOptions) -> Result<Self> {
        let mut cluster = Self::prepare(options).await?;
        cluster.start_all().await?;
        Ok(cluster)
    }

    /// Configures brokers with `options`, and starts none of them.
    ///
    /// # Errors
    /// Fails if their files cannot be written.
    pub async fn prepare(options: ClusterOptions) -> Result<Self> {
        let machine_guard = if options.exclusive {
            MachineGuard::Exclusive(MACHINE.write().await)
        } else {
            MachineGuard::shared().await
        };
        Self::configure(options, Some(machine_guard))
    }

    /// Starts clusters that know each other as the link sources `c0`, `c1` and so on.
    ///
    /// # Errors
    /// As for [`Cluster::start_with`].
    pub async fn start_linked<const N: usize>(options: [ClusterOptions; N]) -> Result<[Self; N]> {
        let mut guard = Some(MachineGuard::shared().await);
        let clusters = options
            .into_iter()
            .map(|options| Self::configure(options, guard.take()));
        let mut clusters = clusters.collect::<Result<Vec<_>>>()?;
        let source = |(index, cluster): (usize, &Self)| {
            (
                format!("link.source.c{index}.bootstrap.servers"),
                format!("{:?}", cluster.bootstrap()),
            )
        };
        let sources: Vec<_> = clusters.iter().enumerate().map(source).collect();
        for cluster in &mut clusters {
            cluster.settings.extend(sources.clone());
            for broker in &cluster.brokers {
                let settings = settings_of(broker.id, &cluster.settings, false);
                broker.write_config(&cluster.seeds, &settings)?;
            }
            cluster.start_all().await?;
        }
        Ok(std::array::from_fn(|_| clusters.remove(0)))
    }

    fn configure(options: ClusterOptions, machine_guard: Option<MachineGuard>) -> Result<Self> {
        let dir = TempDir::with_prefix("tidelog-")?;
        let mut brokers = Vec::new();
        for id in 1..=options.brokers {
            let ports = [free_port()?, free_port()?, free_port()?];
            let mut broker = Broker::new(id, dir.path(), ports);
            broker.data_bytes_max = options.data_bytes_max;
            if let Some(port) = options.peer_ports.get(brokers.len()) {
                broker.peer.set_port(*port);
            }
            for setting in options.listeners {
                broker
                    .listeners
                    .push((setting, ([127, 0, 0, 1], free_port()?).into()));
            }
            if let Some((_, data_dir)) = options.data_dirs.iter().find(|(other, _)| *other == id) {
                broker.data_dir.clone_from(data_dir);
            }
            brokers.push(broker);
        }
        let seeds: Vec<String> = brokers
            .iter()
            .map(|b| format!("{}@{}", b.id, b.peer))
            .collect();
        // Released builds have a default of one replica.
        let replication = (
            "default.replication.factor".to_owned(),
            options.brokers.min(3).to_string(),
        );
        let replication = options.sets_replication_factor.then_some(replication);
        let settings: Vec<_> = replication.into_iter().chain(options.settings).collect();
        for broker in &brokers {
            let settings = settings_of(broker.id, &settings, options.previous.is_some());
            broker.write_config(&seeds.join(","), &settings)?;
        }
        Ok(Self {
            brokers,
            binary: match options.previous {
                Some(version) => previous_binary(version)?,
                None => binary()?.to_owned(),
            },
            dir: Some(dir),
            seeds: seeds.join(","),
            settings,
            previous: options.previous.is_some(),
            _machine_guard: machine_guard,
        })
    }

    /// Configures brokers with the same ids and settings, but with other ports and directories. None
    /// of them is started, so that the caller can give them copies of this cluster's data.
    ///
    /// # Errors
    /// Fails if the configuration files cannot be written.
    pub fn configure_twin(&self) -> Result<Self> {
        let seed_count = self.seeds.split(',').count();
        let options = ClusterOptions {
            brokers: seed_count.try_into()?,
            settings: self.settings.clone(),
            sets_replication_factor: false,
            ..ClusterOptions::default()
        };
        let mut twin = Self::configure(options, None)?;
        let dir = twin.dir.as_ref().context("the cluster directory")?;
        for id in self.brokers[seed_count..].iter().map(|broker| broker.id) {
            let broker = Broker::new(id, dir.path(), [free_port()?, free_port()?, free_port()?]);
            broker.write_config(&twin.seeds, &settings_of(id, &twin.settings, false))?;
            twin.brokers.push(broker);
        }
        Ok(twin)
    }

    /// Sets the binary that brokers are started with from now on.
    pub fn use_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
    }

    /// Adds a broker to the cluster and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the broker does not become ready.
    pub async fn join(&mut self, id: BrokerId) -> Result<()> {
        self.start_joining(id)?;
        self.broker_mut(id).wait_ready(READY_TIMEOUT).await
    }

    /// Like [`Cluster::join`], without waiting for readiness.
    ///
    /// # Errors
    /// Fails if the binary cannot be started.
    pub fn start_joining(&mut self, id: BrokerId) -> Result<()> {
        self.start_with_seeds(id, &self.seeds.clone())
    }

    /// Like [`Cluster::join`], for a broker whose only seed is `seed`.
    ///
    /// # Errors
    /// Fails if the broker does not become ready.
    pub async fn join_through(&mut self, id: BrokerId, seed: BrokerId) -> Result<()> {
        self.start_joining_through(id, seed)?;
        self.broker_mut(id).wait_ready(READY_TIMEOUT).await
    }

    /// Like [`Cluster::join_through`], without waiting for readiness.
    ///
    /// # Errors
    /// Fails if the broker cannot be started.
    pub fn start_joining_through(&mut self, id: BrokerId, seed: BrokerId) -> Result<()> {
        self.start_with_seeds(id, &format!("{seed}@{}", self.broker(seed).peer))
    }

    /// Like [`Cluster::join`], with other ports and files than an earlier broker with this ID, which
    /// the caller has taken out of `brokers`.
    ///
    /// # Errors
    /// Fails if the broker does not become ready.
    pub async fn join_from_new_host(&mut self, id: BrokerId) -> Result<()> {
        self.start_joining_from_new_host(id)?;
        self.broker_mut(id).wait_ready(READY_TIMEOUT).await
    }

    /// Like [`Cluster::join_from_new_host`], without waiting for readiness.
    ///
    /// # Errors
    /// Fails if the broker cannot be started.
    pub fn start_joining_from_new_host(&mut self, id: BrokerId) -> Result<()> {
        let dir = self.dir.as_ref().context("the cluster directory")?;
        let dir = TempDir::with_prefix_in("host-", dir.path())?.keep();
        self.start_in(&dir, id, &self.seeds.clone())
    }

    fn start_with_seeds(&mut self, id: BrokerId, seeds: &str) -> Result<()> {
        let dir = self.dir.as_ref().context("the cluster directory")?;
        let dir = dir.path().to_owned();
        self.start_in(&dir, id, seeds)
    }

    fn start_in(&mut self, dir: &Path, id: BrokerId, seeds: &str) -> Result<()> {
        let ports = [free_port()?, free_port()?, free_port()?];
        let broker = Broker::new(id, dir, ports);
        let settings = settings_of(id, &self.settings, self.previous);
        broker.write_config(seeds, &settings)?;
        self.brokers.push(broker);
        self.start_one(id)
    }

    /// Starts every broker that is not running and waits until all are ready.
    ///
    /// # Errors
    /// Fails if a broker does not become ready.
    pub async fn start_all(&mut self) -> Result<()> {
        for broker in self
            .brokers
            .iter_mut()
            .filter(|broker| !broker.is_started())
        {
            broker.start(&self.binary)?;
        }
        for broker in &mut self.brokers {
            broker.wait_ready(READY_TIMEOUT).await?;
        }
        Ok(())
    }

    /// Starts one broker without waiting for readiness.
    ///
    /// # Errors
    /// Fails if the broker is already running or the binary cannot be started.
    pub fn start_one(&mut self, id: BrokerId) -> Result<()> {
        let binary = self.binary.clone();
        self.broker_mut(id).start(&binary)
    }

    /// Starts one broker again and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the broker does not become ready.
    pub async fn restart(&mut self, id: BrokerId) -> Result<()> {
        self.start_one(id)?;
        self.broker_mut(id).wait_ready(READY_TIMEOUT).await
    }

    /// The brokers' Kafka addresses as a bootstrap list.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        let all: Vec<String> = self.brokers.iter().map(|b| b.kafka.to_string()).collect();
        all.join(",")
    }

    /// Runs a `tidelog` command against this cluster and returns its standard output.
    ///
    /// # Errors
    /// Fails with the command's standard error if the command fails.
    pub fn command(&self, args: &[&str]) -> Result<String> {
        let output = dev::run(&[args, &["--bootstrap", &self.bootstrap()]].concat())?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{args:?}: {errors}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Runs a `tidelog` command that is expected to fail, and returns its standard error.
    ///
    /// # Errors
    /// Fails if the command succeeds.
    pub fn failing_command(&self, args: &[&str]) -> Result<String> {
        let output = dev::run(&[args, &["--bootstrap", &self.bootstrap()]].concat())?;
        ensure!(!output.status.success(), "{args:?} succeeded");
        Ok(String::from_utf8(output.stderr)?)
    }

    /// The broker with this ID.
    ///
    /// # Panics
    /// Panics if the cluster has no such broker.
    #[must_use]
    pub fn broker(&self, id: BrokerId) -> &Broker {
        self.brokers
            .iter()
            .find(|b| b.id == id)
            .expect("a broker of this cluster")
    }

    /// The broker with this ID.
    ///
    /// # Panics
    /// Panics if the cluster has no such broker.
    pub fn broker_mut(&mut self, id: BrokerId) -> &mut Broker {
        self.brokers
            .iter_mut()
            .find(|b| b.id == id)
            .expect("a broker of this cluster")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // A test that returns an error does not panic. Set `TIDELOG_TEST_KEEP=1` to keep its files
        // too.
        if !std::thread::panicking() && std::env::var_os("TIDELOG_TEST_KEEP").is_none() {
            return;
        }
        for broker in &self.brokers {
            eprintln!("--- log of broker {}:\n{}", broker.id, broker.log_tail());
        }
        if let Some(dir) = self.dir.take() {
            eprintln!(
                "--- the files of this cluster are kept in {}",
                dir.keep().display()
            );
        }
    }
}

/// The broker binary of the same profile as this test. Cargo builds it before the tests of its
/// package. `TIDELOG_BIN` overrides the path.
///
/// # Errors
/// Fails if the binary does not exist.
pub fn binary() -> Result<&'static Path> {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    if let Some(path) = BINARY.get() {
        return Ok(path);
    }
    let path = match std::env::var_os("TIDELOG_BIN") {
        Some(path) => PathBuf::from(path),
        None => {
            let exe = std::env::current_exe()?;
            // Cargo puts a test into `PROFILE/build/PACKAGE/HASH/out`, and a program into `PROFILE`.
            let build = exe.ancestors().nth(4).filter(|dir| dir.ends_with("build"));
            let profile = build.unwrap_or(&exe).parent();
            profile.context("the profile directory")?.join("tidelog")
        }
    };
    let shown = path.display();
    ensure!(path.exists(), "{shown} does not exist: run `cargo build`");
    Ok(BINARY.get_or_init(|| path))
}

/// The binary of the older build whose highest supported `metadata.version` is `version`, for
/// upgrade tests. `tests/previous` builds it on first use, so tests that call this are `#[slow]`
/// and run by `.ci/run` or `.ci/full`.
///
/// # Errors
/// Fails if the binary cannot be built.
pub fn previous_binary(version: u32) -> Result<PathBuf> {
    type BuildResult = Result<PathBuf, String>;
    /// Keyed by version, so that a caller waits only for the build that it needs: its test may have
    /// load running.
    static BINARIES: Mutex<BTreeMap<u32, Arc<OnceLock<BuildResult>>>> = Mutex::new(BTreeMap::new());
    static BUILDING: Mutex<()> = Mutex::new(());
    let binary = {
        let mut binaries = BINARIES.lock().unwrap_or_else(PoisonError::into_inner);
        binaries.entry(version).or_default().clone()
    };
    let found = binary.get_or_init(|| {
        let _guard = BUILDING.lock().unwrap_or_else(PoisonError::into_inner);
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("previous");
        let mut build = Command::new(&script);
        build.arg(version.to_string());
        remove_cargo_package_env(&mut build);
        let output = build.stderr(Stdio::inherit()).output();
        let output = output.map_err(|error| format!("{}: {error}", script.display()))?;
        if !output.status.success() {
            return Err(format!(
                "{} exited with {}",
                script.display(),
                output.status
            ));
        }
        let path = String::from_utf8(output.stdout).map_err(|error| error.to_string())?;
        Ok(PathBuf::from(path.trim()))
    });
    match found {
        Ok(path) => Ok(path.clone()),
        Err(error) => bail!("cannot build the previous binary: {error}"),
    }
}

/// Removes the variables that cargo set for the test package. Build scripts such as ring's depend
/// on the same variables, so different values would make cargo rebuild ring and its dependents,
/// both now and in the next build without them.
fn remove_cargo_package_env(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        let variable = name.to_string_lossy();
        if variable.starts_with("CARGO_PKG_") || variable.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
}
