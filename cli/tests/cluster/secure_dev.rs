//! `tidelog dev --secure`: the generated client files authenticate both users, ACLs restrict them,
//! and the audit log records it.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use tidelog_client::{Admin, ClientConfig};
use tidelog_tests::cluster::binary;
use tidelog_tests::dev::{Dev, free_base_port, kafka};
use tidelog_tests::wait;

use super::RECOVERY_TIMEOUT;

struct Fixture {
    dir: TempDir,
    port: u16,
}

impl Fixture {
    fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    fn clients(&self) -> PathBuf {
        self.data().join("clients")
    }

    fn audit_log(&self) -> PathBuf {
        self.dir.path().join("audit.log")
    }

    fn start(&self, more: &[&str]) -> Result<Dev> {
        let (data, port) = (self.data().display().to_string(), self.port.to_string());
        let audit = format!("audit.log.file={}", self.audit_log().display());
        let args = ["--data", &data, "--base-port", &port, "--set", &audit];
        let out = self.dir.path().join("out");
        Dev::start(&[&args, more].concat(), &out)
    }

    /// Runs a program with `input` on stdin, and returns its output.
    fn run(&self, program: &Path, args: &[&str], input: &str) -> Result<Output> {
        let mut process = Command::new(program)
            .args(args)
            .env("TIDELOG_PROFILES", self.clients().join("profiles.toml"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let mut stdin = process.stdin.take().context("stdin is not piped")?;
        // A program whose request is denied may exit without reading its input.
        let _ = stdin.write_all(input.as_bytes());
        drop(stdin);
        Ok(process.wait_with_output()?)
    }

    fn tidelog(&self, user: &str, args: &[&str], input: &str) -> Result<Output> {
        let args = [args, &["--profile", user]].concat();
        self.run(binary()?, &args, input)
    }
}

fn printed(output: &Output) -> Result<String> {
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{stderr}");
    Ok(String::from_utf8(output.stdout.clone())?)
}

fn read_files(dir: &Path) -> Result<BTreeMap<PathBuf, String>> {
    let files = fs::read_dir(dir)?;
    files
        .map(|file| {
            let path = file?.path();
            let text = fs::read_to_string(&path)?;
            Ok((path, text))
        })
        .collect()
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_secure_cluster_admits_clients_with_its_generated_files() -> Result<()> {
    let fixture = Fixture {
        dir: TempDir::with_prefix("tidelog-secure-")?,
        port: free_base_port()?,
    };
    let mut dev = fixture.start(&["--secure"])?;
    dev.wait_for_output("Ctrl-C stops all", RECOVERY_TIMEOUT)
        .await?;

    let read = ["consume", "user-numbers", "--from-beginning"];
    let written = fixture.tidelog("user", &["produce", "user-numbers"], "1\n2\n")?;
    printed(&written)?;
    ensure!(printed(&fixture.tidelog("user", &read, "")?)?.contains("1\n2\n"));
    printed(&fixture.tidelog("admin", &["topic", "create", "others"], "")?)?;
    let denied = fixture.tidelog("user", &["produce", "others"], "1\n")?;
    ensure!(
        !denied.status.success(),
        "the user could write to an unauthorized topic"
    );

    // A third-party client, if it is installed.
    let kcat = Path::new("/usr/bin/kcat");
    if kcat.exists() {
        let settings = fixture.clients().join("user.librdkafka.conf");
        let settings = settings.display().to_string();
        let kcat = |args: &[&str]| {
            let args = [&["-F", &settings, "-t", "user-numbers"], args].concat();
            printed(&fixture.run(kcat, &args, "3\n")?)
        };
        kcat(&["-P"])?;
        let all = kcat(&["-C", "-e", "-q", "-o", "beginning"])?;
        let mut all: Vec<&str> = all.lines().collect();
        all.sort_unstable();
        ensure!(all == ["1", "2", "3"], "{all:?}");
    }
    let plaintext = ClientConfig::new(&kafka(fixture.port, 0).to_string());
    let plaintext = plaintext.with_call_timeout(std::time::Duration::from_secs(2));
    let result = match Admin::new(plaintext).await {
        Ok(admin) => admin.describe_cluster().await.map(drop),
        Err(error) => Err(error),
    };
    ensure!(result.is_err(), "a client connected without TLS");

    wait::until(
        "the denial in the audit log",
        RECOVERY_TIMEOUT,
        async || {
            let log = fs::read_to_string(fixture.audit_log())?;
            let lines = log.lines().map(serde_json::from_str);
            let lines: Vec<Value> = lines.collect::<Result<_, _>>()?;
            let has = |expected: &[(&str, &str)]| {
                let is_match =
                    |line: &&Value| expected.iter().all(|(field, text)| line[*field] == *text);
                lines.iter().any(|line| is_match(&line))
            };
            let principal = ("principal", "User:user");
            let denial = [
                principal,
                ("result", "denied"),
                ("resource", "Topic"),
                ("name", "others"),
            ];
            let authentication = [
                principal,
                ("event", "login"),
                ("mechanism", "SCRAM-SHA-512"),
            ];
            let change = [("event", "change"), ("resource", "User"), ("name", "user")];
            let is_logged = has(&denial) && has(&authentication) && has(&change);
            Ok(is_logged.then_some(()))
        },
    )
    .await?;

    // The broker's data directory contains SCRAM credentials.
    let dir = fixture.clients().with_file_name("1");
    let mode = fs::metadata(dir)?.permissions().mode();
    ensure!(mode & 0o077 == 0, "mode {mode:o}");

    let before = read_files(&fixture.clients())?;
    ensure!(before.len() == 7, "{:?}", before.keys());
    dev.stop().await?;
    let mut unsecured = fixture.start(&[])?;
    unsecured
        .wait_for_output("add --secure", RECOVERY_TIMEOUT)
        .await?;
    let mut dev = fixture.start(&["--secure"])?;
    dev.wait_for_output("Ctrl-C stops all", RECOVERY_TIMEOUT)
        .await?;
    ensure!(
        read_files(&fixture.clients())? == before,
        "the client files changed"
    );
    ensure!(printed(&fixture.tidelog("user", &read, "")?)?.contains("1\n2\n"));
    dev.stop().await?;

    // A regenerated password would exist only in the client files, not in the cluster.
    fs::remove_file(fixture.clients().join("admin.password"))?;
    let mut dev = fixture.start(&["--secure"])?;
    dev.wait_for_output(
        "admin.password, the administrator's password file, is missing",
        RECOVERY_TIMEOUT,
    )
    .await?;
    Ok(())
}
