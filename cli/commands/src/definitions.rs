//! `tidelog definitions`: exports and imports RabbitMQ's definitions file through a broker's
//! management API.

use crate::color::plain;
use crate::lost_majority;
use crate::output::{self, Table, Target};
use crate::partial::Partial;
use crate::policy_loss;
use crate::profile::registry::Urls;
use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use serde_json::Value;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;
use tidelog_client::schemas::{Credentials, Method};

/// Each of thousands of entries waits for all brokers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3600);
/// The management listener of `tidelog dev`.
const LOCAL_URL: &str = "http://127.0.0.1:15672";
const FILE_BYTES_MAX: u64 = 32 << 20;

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tidelog definitions import rabbitmq.json\n  \
                  tidelog definitions export > definitions.json"
)]
pub struct Definitions {
    #[command(flatten)]
    target: Target,
    /// Management listener as http[s]://[USER:PASSWORD@]HOST:PORT. By default the SASL credentials
    /// are used. Defaults to the profile's, and for the local cluster to http://127.0.0.1:15672
    #[arg(long, global = true, value_name = "URL")]
    url: Option<Urls>,
    /// Export only this virtual host, or import everything into it
    #[arg(long, global = true, value_name = "NAME")]
    vhost: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print the virtual hosts, exchanges, queues, bindings and policies as a definitions file
    #[command(after_help = "Example:\n  tidelog definitions export --vhost shop > shop.json")]
    Export(Partial),
    /// Import a definitions file; a dry run unless --execute is given
    ///
    /// Nothing is deleted. Without --with-access, no user is created, and permissions become ordinary
    /// ACLs as far as those can express them. If the import would skip anything, it changes nothing.
    #[command(
        after_help = "Examples:\n  tidelog definitions import rabbitmq.json\n  \
                            tidelog definitions import rabbitmq.json --url http://kafka-1:15672 --with-access --execute"
    )]
    Import(Import),
}

#[derive(Debug, Args)]
struct Import {
    /// File from `rabbitmqctl export_definitions`, or from `tidelog definitions export`
    file: PathBuf,
    /// Give users the access that they had: import their password hashes and tags, and grant
    /// their permissions in full
    #[arg(long)]
    with_access: bool,
    /// Leave the permissions out. In a cluster without an authorizer, every user can then use every
    /// queue
    #[arg(long)]
    skip_acls: bool,
    /// Apply the changes
    #[arg(long)]
    execute: bool,
    /// Allow the policies that can discard messages of existing queues
    #[arg(long)]
    allow_data_loss: bool,
    #[command(flatten)]
    partial: Partial,
}

impl Import {
    fn read(&self) -> Result<String> {
        let context = || format!("read {}", self.file.display());
        if std::fs::metadata(&self.file).with_context(context)?.len() > FILE_BYTES_MAX {
            bail!("{}: the limit is {FILE_BYTES_MAX} bytes", context());
        }
        tidelog_values::text::read(&self.file).with_context(context)
    }

    fn query(&self, is_dry_run: bool) -> String {
        format!(
            "?dry_run={is_dry_run}&with_access={}&skip_acls={}",
            self.with_access, self.skip_acls
        )
    }

    /// Fails unless the options allow what the report of a dry run predicts.
    fn check_plan(&self, report: &Value) -> Result<()> {
        let losses = policy_loss::in_report(report);
        ensure!(
            self.allow_data_loss || losses.is_empty(),
            "nothing was imported, because the policies can discard messages; --allow-data-loss \
             accepts that:\n  {}",
            losses.join("\n  ")
        );
        let outcome = "nothing was imported, because the result would be incomplete";
        check_skipped(report, self.partial, outcome)
    }
}

impl Definitions {
    /// # Errors
    /// Fails if the file cannot be read, or the broker is unreachable or rejects the request.
    pub fn run(self) -> Result<()> {
        output::run(async {
            match &self.command {
                Command::Export(partial) => self.export(*partial).await,
                Command::Import(import) => self.import(import).await,
            }
        })
    }

    async fn export(&self, partial: Partial) -> Result<()> {
        let query = "?with_warnings=true";
        let mut file = self.call(Method::Get, query, String::new()).await?;
        let warnings = file.as_object_mut().and_then(|it| it.remove("warnings"));
        let gaps: Vec<String> =
            serde_json::from_value(warnings.unwrap_or_default()).unwrap_or_default();
        partial.check("the export would be incomplete, unlike a backup", &gaps)?;
        Ok(writeln!(std::io::stdout().lock(), "{file:#}")?)
    }

    async fn import(&self, import: &Import) -> Result<()> {
        let text = import.read()?;
        let mut report = self
            .call(Method::Post, &import.query(true), text.clone())
            .await?;
        let mut verdict = import.check_plan(&report);
        if import.execute && verdict.is_ok() {
            report = self.call(Method::Post, &import.query(false), text).await?;
            verdict = check_skipped(
                &report,
                import.partial,
                "the import has ended, but is incomplete",
            );
        }
        let mut out = std::io::stdout().lock();
        let printed = match self.target.json() {
            true => writeln!(out, "{report}").map_err(Into::into),
            false => print_report(&report, !import.execute, &mut out),
        };
        // A closed pipe must not hide the verdict.
        verdict.and(printed)
    }

    fn url(&self) -> Result<Urls> {
        if let Some(url) = self.url.clone().or(self.target.management_url()?) {
            return Ok(url);
        }
        ensure!(
            self.target.is_local()?,
            "the management listener of the selected cluster is not known; --url names it, and so does \
             management_url in a profile"
        );
        Ok(LOCAL_URL.to_owned().into())
    }

    async fn call(&self, method: Method, query: &str, body: String) -> Result<Value> {
        let access = self.target.http_access(&self.url()?)?;
        let mut config = access.config.with_request_timeout(REQUEST_TIMEOUT);
        if !config.has_credentials() {
            // A listener without authentication accepts any.
            config = config.with_credentials(Credentials::basic("ANONYMOUS", ""));
        }
        let vhost = self.vhost.iter().flat_map(|name| name.bytes());
        let vhost: String = vhost.map(|byte| format!("%{byte:02X}")).collect();
        let path = format!("/api/definitions/{vhost}{query}");
        let response = match config.send(method, path, body.into()).await {
            Ok(response) => response,
            // A secured listener closes its connections while the broker waits for a majority.
            Err(tidelog_client::schemas::Error::Unreachable { reason, .. })
                if self.target.is_named_by_flag() =>
            {
                let error = anyhow!("{reason}; --url names the management listener");
                return Err(lost_majority::explain(error, self.target.client()?).await);
            }
            Err(tidelog_client::schemas::Error::Unreachable { reason, .. }) => bail!(
                "{reason}; --url names the management listener, and `tidelog dev --enable amqp` \
                 starts one"
            ),
            Err(error) => bail!("{error}"),
        };
        let status = response.status;
        let parsed = serde_json::from_slice::<Value>(&response.body).ok();
        let parsed = parsed.with_context(|| format!("HTTP status {status} without JSON"))?;
        let reason = parsed["reason"].as_str().unwrap_or("no reason");
        match (status, access.withheld) {
            (200, _) => Ok(parsed),
            (401, Some(withheld)) => bail!("{reason}; {withheld}"),
            _ => bail!("{reason} (HTTP status {status})"),
        }
    }
}

/// The report itself lists the skipped entries.
fn check_skipped(report: &Value, partial: Partial, outcome: &str) -> Result<()> {
    let length = |name: &str| report[name].as_array().map_or(0, Vec::len);
    let has_entries = |name: &str| {
        let mut sections = report[name].as_object().into_iter().flatten();
        sections.any(|(_, count)| count.as_u64() > Some(0))
    };
    let has_accepted = has_entries("changed")
        || has_entries("unchanged")
        || length("grants") + length("permissions") > 0;
    match length("skipped") {
        0 => Ok(()),
        _ if !has_accepted => bail!("every entry of the file was skipped"),
        _ if partial.is_allowed() => Ok(()),
        skipped => partial.check(
            outcome,
            &[format!("skipped entries or parts of them: {skipped}")],
        ),
    }
}

fn print_report(report: &Value, is_dry_run: bool, out: &mut impl Write) -> Result<()> {
    let text = |value: &Value| plain(value.as_str().unwrap_or("-"));
    let list = |name: &str| report[name].as_array().cloned().unwrap_or_default();
    let mut table = Table::new(["SECTION", "CHANGED", "UNCHANGED"]);
    for (section, changed) in report["changed"].as_object().into_iter().flatten() {
        let unchanged = &report["unchanged"][section];
        table.row([plain(section), changed.to_string(), unchanged.to_string()]);
    }
    table.print(out)?;
    for grant in list("grants") {
        let [user, right, name] = ["user", "right", "name"].map(|field| text(&grant[field]));
        let rest = if grant["prefix"] == true { "*" } else { "" };
        writeln!(out, "grant: {user} may {right} {name}{rest}")?;
    }
    for permission in list("permissions") {
        let fields = ["user", "vhost", "configure", "write", "read"];
        let [user, vhost, configure, write, read] = fields.map(|field| text(&permission[field]));
        writeln!(
            out,
            "permission: {user} in {vhost} may configure '{configure}', write '{write}', read '{read}'"
        )?;
    }
    for skipped in list("skipped") {
        let fields = ["section", "name", "vhost", "reason"];
        let [section, name, vhost, reason] = fields.map(|field| text(&skipped[field]));
        writeln!(out, "skipped: {section} {name} in {vhost}: {reason}")?;
    }
    for loss in policy_loss::in_report(report) {
        writeln!(out, "can lose messages: {loss}")?;
    }
    for user in list("users_needing_password") {
        let user = text(&user);
        writeln!(out, "needs a password from `tidelog user add`: {user}")?;
    }
    for user in list("users_keeping_password") {
        writeln!(out, "exists and keeps its password: {}", text(&user))?;
    }
    for note in list("notes") {
        writeln!(out, "{}", text(&note))?;
    }
    if is_dry_run {
        writeln!(out, "This was a dry run; --execute applies the changes.")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_import_fails_if_it_skips_everything_or_more_than_is_allowed() {
        for (unchanged, skipped, expected) in [
            (0, 0, [true, true]),
            (1, 1, [true, false]),
            (0, 1, [false, false]),
        ] {
            let skipped = vec![Value::Null; skipped];
            let report = json!({
                "changed": {"queues": 0}, "unchanged": {"queues": unchanged}, "skipped": skipped,
            });
            assert_eq!(
                [Partial::ALLOWED, Partial::default()]
                    .map(|it| check_skipped(&report, it, "").is_ok()),
                expected
            );
        }
    }

    #[test]
    fn only_the_local_cluster_has_a_default_url() {
        for (bootstrap, url, is_known) in [
            ("localhost:9092", None, true),
            ("localhost:19092", None, false),
            ("staging:9092", None, false),
            ("staging:9092", Some("http://staging:15672"), true),
        ] {
            let mut target = Target::default();
            target.set("bootstrap", bootstrap);
            let url = url.map(|url| Urls::from(url.to_owned()));
            let definitions = Definitions {
                target,
                url,
                vhost: None,
                command: Command::Export(Partial::default()),
            };
            assert_eq!(definitions.url().is_ok(), is_known, "{bootstrap}");
        }
    }
}
