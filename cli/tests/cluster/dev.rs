//! Tests `tidelog dev` as a user runs it, and the configurations that `tidelog start` rejects.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tidelog_tests::cluster::binary;
use tidelog_tests::dev::{Dev, free_base_port, kafka, run};
use tidelog_tests::{load, read, topics, wait};

use super::RECOVERY_TIMEOUT;

/// The directory and base port of a dev cluster.
struct DevEnv {
    dir: TempDir,
    port: u16,
}

impl DevEnv {
    fn new() -> Result<Self> {
        Ok(Self {
            dir: TempDir::with_prefix("tidelog-dev-")?,
            port: free_base_port()?,
        })
    }

    fn data(&self) -> std::path::PathBuf {
        self.dir.path().join("data")
    }

    fn start(&self, more: &[&str]) -> Result<Dev> {
        self.start_at(self.port, more)
    }

    fn start_at(&self, port: u16, more: &[&str]) -> Result<Dev> {
        let (data, port) = (self.data(), port.to_string());
        let data = data.display().to_string();
        let mut args = vec!["--data", &data, "--base-port", &port];
        args.extend(more);
        let number = fs::read_dir(self.dir.path())?.count();
        Dev::start(&args, &self.dir.path().join(format!("out-{number}")))
    }

    fn ready_line(&self) -> String {
        let all: Vec<String> = (0..3).map(|n| kafka(self.port, n).to_string()).collect();
        format!("ready: bootstrap {}\n", all.join(","))
    }

    fn pid(&self, broker: u32) -> Result<Pid> {
        let path = self.data().join(format!("{broker}/broker.pid"));
        let pid = fs::read_to_string(path)?.trim().parse()?;
        Ok(Pid::from_raw(pid).expect("a PID is never 0"))
    }
}

fn files_in(dir: &Path) -> usize {
    fs::read_dir(dir).map_or(0, Iterator::count)
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_serves_stops_cleanly_and_starts_again_with_its_data() -> Result<()> {
    let env = DevEnv::new()?;
    let mut dev = env.start(&[])?;
    dev.wait_for_output(&env.ready_line(), RECOVERY_TIMEOUT)
        .await?;
    let printed = dev.printed();
    ensure!(
        printed.contains("kcat -P") && printed.contains("tidelog produce"),
        "{printed}"
    );
    for broker in 1..=3 {
        test_kill_process(env.pid(broker)?)?;
        let log = fs::read_to_string(env.data().join(format!("{broker}/broker.log")))?;
        ensure!(
            log.contains("listens for clients"),
            "log of broker {broker}: {log}"
        );
    }
    let topic = "kept";
    let client = load::connect(&kafka(env.port, 0).to_string()).await?;
    topics::create_without_waiting(&client, topic, 1, 3).await?;
    let producer = load::producer(&client).await?;
    for n in 0..100 {
        let record = krafka::Record::new(topic, n.to_string()).partition(0);
        let reported = producer.enqueue(record).await?.await?;
        ensure!(
            reported.offset == n,
            "offset {} for record {n}",
            reported.offset
        );
    }
    producer.close().await?;

    let pids = [env.pid(1)?, env.pid(2)?, env.pid(3)?];
    let status = dev.stop().await?;
    ensure!(status.success(), "stopped with {status}: {}", dev.printed());
    for pid in pids {
        ensure!(
            test_kill_process(pid).is_err(),
            "a broker outlives `tidelog dev`"
        );
    }
    let mut dev = env.start(&[])?;
    dev.wait_for_output(&env.ready_line(), RECOVERY_TIMEOUT)
        .await?;
    for n in 0..3 {
        let records = read::read_replica(kafka(env.port, n), topic, 0, 100).await?;
        let expected: Vec<(i64, u64)> = (0..100_i64).map(|n| (n, n.unsigned_abs())).collect();
        ensure!(
            records == expected,
            "broker {} has different records",
            n + 1
        );
    }
    dev.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_in_use_is_reported_and_nothing_is_created() -> Result<()> {
    let env = DevEnv::new()?;
    for offset in [0, 101, 202] {
        let taken = env.port + offset;
        let _listener = TcpListener::bind(("127.0.0.1", taken))?;
        let mut dev = env.start(&[])?;
        let status = dev.wait_for_exit(RECOVERY_TIMEOUT).await?;
        let printed = dev.printed();
        ensure!(
            !status.success() && printed.contains(&format!("port {taken} ")),
            "{printed}"
        );
        ensure!(
            !env.data().exists(),
            "the data directory was created anyway"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_cannot_start_is_reported_although_another_waits_for_it() -> Result<()> {
    let env = DevEnv::new()?;
    for broker in ["1", "2"] {
        fs::create_dir_all(env.data().join(broker))?;
    }
    fs::write(env.data().join("2/broker.json"), "corrupt")?;
    let mut dev = env.start(&["--brokers", "2"])?;
    let status = dev.wait_for_exit(RECOVERY_TIMEOUT).await?;
    let printed = dev.printed();
    let log = printed.split_once("broker 2 did not start");
    ensure!(
        !status.success() && log.is_some_and(|(_, log)| log.contains("broker.json")),
        "{printed}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_dev_or_another_broker_count_does_not_affect_the_first() -> Result<()> {
    let env = DevEnv::new()?;
    let mut first = env.start(&[])?;
    first
        .wait_for_output(&env.ready_line(), RECOVERY_TIMEOUT)
        .await?;
    let before = files_in(&env.data());
    let mut second = env.start_at(free_base_port()?, &[])?;
    let status = second.wait_for_exit(RECOVERY_TIMEOUT).await?;
    let printed = second.printed();
    ensure!(
        !status.success() && printed.contains("in use by another"),
        "{printed}"
    );
    ensure!(
        files_in(&env.data()) == before,
        "the second process created files"
    );

    // A broker's exit is reported, and the other brokers keep running.
    kill_process(env.pid(2)?, Signal::KILL)?;
    first
        .wait_for_output("broker 2 exited", RECOVERY_TIMEOUT)
        .await?;
    ensure!(
        first.printed().contains("tidelog start --config"),
        "{}",
        first.printed()
    );
    for broker in [1, 3] {
        test_kill_process(env.pid(broker)?)?;
    }
    first.stop().await?;

    let mut fewer = env.start(&["--brokers", "2"])?;
    let status = fewer.wait_for_exit(RECOVERY_TIMEOUT).await?;
    let printed = fewer.printed();
    ensure!(
        !status.success() && printed.contains("--brokers 3"),
        "{printed}"
    );

    // With another base port, the brokers would look for each other at their old addresses.
    let mut moved = env.start_at(free_base_port()?, &[])?;
    let status = moved.wait_for_exit(RECOVERY_TIMEOUT).await?;
    let printed = moved.printed();
    ensure!(
        !status.success() && printed.contains(&format!("--base-port {}", env.port)),
        "{printed}"
    );
    Ok(())
}

/// A temporary broker, started by a shell that stands in for a test process.
struct Temporary {
    shell: Child,
    /// The JSON line that the command prints.
    info: Value,
}

impl Temporary {
    /// Starts the broker with its temporary directory inside `env`.
    fn start(env: &Path) -> Result<Self> {
        Self::start_through("", env)
    }

    /// `wrapper` is a shell command that runs its arguments.
    fn start_through(wrapper: &str, env: &Path) -> Result<Self> {
        let script = format!("{wrapper} \"$0\" dev --brokers 1 --temporary & wait");
        let shell = Command::new("sh")
            .args(["-c", &script])
            .arg(binary()?)
            .env("TMPDIR", env)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut started = Self {
            shell,
            info: Value::Null,
        };
        let out = started
            .shell
            .stdout
            .take()
            .context("the shell's standard output")?;
        let mut line = String::new();
        BufReader::new(out).read_line(&mut line)?;
        started.info = serde_json::from_str(&line).with_context(|| format!("{line:?}"))?;
        Ok(started)
    }

    fn pid(&self) -> Result<Pid> {
        let pid = self.info["pid"].as_i64().context("pid")?;
        Pid::from_raw(i32::try_from(pid)?).context("a process")
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        let _ = self.shell.kill();
        let _ = self.shell.wait();
    }
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_temporary_broker_leaves_nothing_however_it_ends() -> Result<()> {
    let env = TempDir::with_prefix("tidelog-temporary-")?;
    for end in ["stopped", "killed", "its parent killed"] {
        let started = Temporary::start(env.path())?;
        let bootstrap = started.info["bootstrap"].as_str().context("bootstrap")?;
        let client = load::connect(bootstrap).await?;
        topics::create_without_waiting(&client, "tried", 1, 1).await?;
        let broker = &started.info["brokers"][0];
        ensure!(broker["address"] == bootstrap, "{}", started.info);
        let http = broker["http"].as_str().context("http")?;
        let http = http.strip_prefix("http://").context("a URL")?.to_owned();
        let console = format!("http://{http}/ui/");
        ensure!(started.info["console"] == console, "{}", started.info);
        TcpStream::connect(&http)?;
        ensure!(files_in(env.path()) == 1);
        match end {
            "stopped" => kill_process(started.pid()?, Signal::TERM)?,
            "killed" => kill_process(started.pid()?, Signal::KILL)?,
            _ => kill_process(Pid::from_child(&started.shell), Signal::KILL)?,
        }
        wait::until(end, RECOVERY_TIMEOUT, async || {
            let is_gone = files_in(env.path()) == 0 && TcpStream::connect(&http).is_err();
            Ok(is_gone.then_some(()))
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(target_os = "linux")]
async fn a_broker_without_proc_learns_its_memory_and_raises_its_file_limit() -> Result<()> {
    use std::io::Write as _;
    const WRAPPER: &str = r#"unshare --map-root-user --mount sh -c '
        mount -t tmpfs none /proc && ulimit -Sn 256 && exec "$@"' sh"#;
    let probe = Command::new("sh")
        .args(["-c", &format!("{WRAPPER} true")])
        .status()?;
    if !probe.success() {
        eprintln!("SKIPPED: cannot create a mount namespace");
        return Ok(());
    }
    let number_after = |text: &str, name: &str| -> Result<f64> {
        let rest = text.lines().find_map(|line| line.strip_prefix(name));
        let number = rest.and_then(|rest| rest.split_whitespace().next());
        Ok(number
            .with_context(|| format!("{name} in {text}"))?
            .parse()?)
    };
    let env = TempDir::with_prefix("tidelog-without-proc-")?;
    let started = Temporary::start_through(WRAPPER, env.path())?;
    let broker = &started.info["brokers"][0];
    let limits = fs::read_to_string(format!("/proc/{}/limits", broker["pid"]))?;
    ensure!(number_after(&limits, "Max open files")? > 256.0, "{limits}");

    let url = broker["http"].as_str().context("http")?;
    let mut http = TcpStream::connect(url.trim_start_matches("http://"))?;
    http.write_all(b"GET /metrics HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n")?;
    let metrics = std::io::read_to_string(http)?;
    let budget = number_after(&metrics, "tidelog_client_memory_limit_bytes ")?;
    let machine_kib = number_after(&fs::read_to_string("/proc/meminfo")?, "MemTotal:")?;
    ensure!(budget >= machine_kib * 1024.0 / 4.0, "{budget}");

    drop(started);
    wait::until("the broker's end", RECOVERY_TIMEOUT, async || {
        Ok((files_in(env.path()) == 0).then_some(()))
    })
    .await
}

/// Returns the error output of a command that must fail.
fn error_output(output: &Output) -> Result<String> {
    let reported = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(!output.status.success(), "the command succeeded");
    Ok(reported)
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_settings_prevent_startup_and_suggest_the_correct_names() -> Result<()> {
    let dir = TempDir::with_prefix("tidelog-settings-")?;
    let data = format!("data.dir={}", dir.path().join("data").display());
    for (setting, expected) in [
        ("log.segment.byte=1048576", "log.segment.bytes"),
        ("borker.id=1", "broker.id"),
        ("journal.direct.io=perhaps", "journal.direct.io"),
        ("journal.file.bytes=12", "journal.file.bytes"),
        ("broker.id=-5", "broker.id"),
    ] {
        let reported = error_output(&run(&["start", "--set", &data, "--set", setting])?)?;
        ensure!(reported.contains(expected), "{setting}: {reported}");
        ensure!(
            !dir.path().join("data").exists(),
            "{setting}: the data directory was created"
        );
    }
    let config = dir.path().join("broker.toml");
    fs::write(&config, "retention.msec = 5\n")?;
    let config = config.display().to_string();
    let reported = error_output(&run(&["start", "--config", &config, "--set", &data])?)?;
    ensure!(
        reported.contains("retention") && reported.contains("line 1"),
        "{reported}"
    );
    let kafka_config = dir.path().join("controller.properties");
    fs::write(&kafka_config, "process.roles=controller\nnode.id=1\n")?;
    let reported = error_output(&run(&[
        "start",
        "--config",
        &kafka_config.display().to_string(),
    ])?)?;
    ensure!(reported.contains("start only the brokers"), "{reported}");
    Ok(())
}

#[test]
fn files_of_one_cluster_are_compared() -> Result<()> {
    let dir = TempDir::with_prefix("tidelog-compared-")?;
    let file = |name: &str, text: &str| -> Result<String> {
        let path = dir.path().join(name);
        fs::write(&path, text)?;
        Ok(path.display().to_string())
    };
    let one = file("one.toml", "broker.id = 1\n")?;
    let two = file("two.toml", "broker.id = 2\n")?;
    let same = file("same.toml", "broker.id = 2\n")?;
    ensure!(run(&["config", "check", &one, &two])?.status.success());
    let reported = error_output(&run(&["config", "check", &one, &two, &same])?)?;
    ensure!(
        reported.contains("same.toml both have broker.id = 2"),
        "{reported}"
    );
    Ok(())
}
