//! `tidelog debug bundle`: one archive with the diagnostics of every reachable broker.
//!
//! [`collect`] asks the brokers, [`redact`] removes the credentials from URLs, and this module writes
//! the archive.

mod collect;
mod http;
mod redact;

use crate::color::plain_json;
use crate::date_time::rfc3339;
use crate::output::{self, Target, ids};
use crate::partial::Partial;
use crate::profile::registry::Urls;
use crate::{lost_majority, units};
use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use collect::Contents;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::json;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidelog_values::clock::now_ms;

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tidelog debug bundle")]
pub struct Diagnostics {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Write the settings, status, metrics and recent log lines of every reachable broker to an archive
    ///
    /// The archive has no secrets and no records, but it names topics, groups, users and addresses. The
    /// command needs Alter and DescribeConfigs on the cluster, and works without a quorum. If a part is
    /// missing, it writes the others and fails.
    #[command(
        after_help = "Examples:\n  tidelog debug bundle\n  tidelog debug bundle outage.tar.gz --profile prod"
    )]
    Bundle(Bundle),
}

#[derive(Debug, Args)]
struct Bundle {
    /// The archive, which must not exist; defaults to tidelog-debug-TIME.tar.gz
    file: Option<PathBuf>,
    /// Seconds to wait for each response
    #[arg(long, default_value_t = 15, value_name = "SECONDS", value_parser = units::positive_seconds)]
    timeout: u64,
    /// A broker's HTTP port, for a cluster that cannot authenticate users; repeatable. Defaults to port
    /// 9292 of the bootstrap brokers
    #[arg(long, value_name = "URL")]
    http_url: Vec<Urls>,
    #[command(flatten)]
    partial: Partial,
}

impl Diagnostics {
    /// # Errors
    /// Fails if no broker supplies its diagnostics, or the archive cannot be written.
    pub fn run(self) -> Result<()> {
        let Command::Bundle(bundle) = self.command;
        output::run(bundle.run(&self.target))
    }
}

impl Bundle {
    async fn run(self, target: &Target) -> Result<()> {
        let time = rfc3339(now_ms()).unwrap_or_default();
        let digits: String = time.chars().filter(char::is_ascii_digit).take(14).collect();
        let path = self
            .file
            .unwrap_or_else(|| format!("tidelog-debug-{digits}.tar.gz").into());
        let shown = path.display().to_string();
        if path.exists() {
            bail!("{shown} exists already; name another file");
        }
        let limit = Duration::from_secs(self.timeout);
        let (contents, failure) = match collect::all(target.client()?, limit).await {
            Err(error) if lost_majority::remedy(&error).is_some() => {
                let mut contents = http::pages(target, &self.http_url, limit).await?;
                contents.missing.push(format!(
                    "the settings, topics and logs, which need an authorized user: {error:#}"
                ));
                (contents, Some(error))
            }
            collected => (collected?, None),
        };
        let Contents {
            mut files,
            brokers,
            missing,
        } = contents;
        let manifest = json!({
            "created": time, "command_version": env!("CARGO_PKG_VERSION"),
            "brokers": brokers, "missing": missing,
        });
        files.push(("manifest.json".to_owned(), format!("{manifest:#}\n")));
        create(&path, &files).with_context(|| format!("cannot write {shown}"))?;
        let outcome = format!("wrote only a partial bundle to {shown}");
        let gaps = Vec::from_iter(
            missing
                .iter()
                .map(|part| format!("the bundle lacks {part}")),
        );
        if let Some(error) = failure {
            Partial::ALLOWED.check(&outcome, &gaps)?;
            return Err(error.context(outcome));
        }
        self.partial.check(&outcome, &gaps)?;
        let noun = if brokers.len() == 1 {
            "broker"
        } else {
            "brokers"
        };
        let line = match target.json() {
            true => plain_json(
                json!({"file": shown, "brokers": brokers, "missing": missing}).to_string(),
            ),
            false => format!("wrote {shown} with {noun} {}", ids(&brokers)),
        };
        Ok(writeln!(io::stdout(), "{line}")?)
    }
}

/// Creates an archive that only its owner can read, or leaves no file.
fn create(path: &Path, files: &[(String, String)]) -> io::Result<()> {
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    write_archive(file, files).inspect_err(|_| drop(std::fs::remove_file(path)))
}

fn write_archive(file: File, files: &[(String, String)]) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for (name, text) in files {
        let text = redact::urls(text);
        let mut header = tar::Header::new_ustar();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(now_ms().max(0) as u64 / 1000);
        archive.append_data(
            &mut header,
            format!("tidelog-debug/{name}"),
            text.as_bytes(),
        )?;
    }
    archive.into_inner()?.finish()?.sync_all()
}
