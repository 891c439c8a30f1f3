//! `tidelog webhook`: manages webhooks through a broker's REST API.

mod options;
pub(crate) mod report;

use crate::dry_run::{DryRun, effects, would};
use crate::output::{self, Target};
use crate::profile::registry::Urls;
use crate::schema::print_result;
use crate::units;
use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Subcommand};
use options::{SecretOption, Settings};
use serde_json::{Value, json};
use std::time::Duration;
use tidelog_client::schemas::{Error, Method};
use tidelog_ops::plan::webhook as plan;

/// A receiver has 30 seconds for its handshake.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tidelog webhook create billing --topic orders --to https://billing.example.com/hook\n  \
                        tidelog webhook test billing\n  tidelog webhook describe billing"
)]
pub struct Webhook {
    #[command(flatten)]
    target: Target,
    /// A broker's HTTP port as http[s]://HOST:PORT. Defaults to TIDELOG_REST, then port 9292 of the
    /// bootstrap broker
    #[arg(long, global = true, value_name = "URL")]
    url: Option<Urls>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Args)]
struct Name {
    /// The webhook's name
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    webhook: String,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List webhooks with their state and backlog
    #[command(after_help = "Example:\n  tidelog webhook list")]
    List,
    /// Create a webhook, and print its signing secret
    ///
    /// The receiver must be in the broker setting webhook.targets. The secret cannot be shown again.
    #[command(
        after_help = "Example:\n  tidelog webhook create billing --topic orders --to https://billing.example.com/hook"
    )]
    Create {
        #[command(flatten)]
        name: Name,
        /// Topic whose records are delivered
        #[arg(long)]
        topic: String,
        /// The receiver's URL
        #[arg(long, value_name = "URL")]
        to: String,
        /// Where the deliveries start
        #[arg(long, value_parser = ["latest", "earliest"], default_value = "latest")]
        from: String,
        #[command(flatten)]
        secret: SecretOption,
        #[command(flatten)]
        settings: Box<Settings>,
    },
    /// Show a webhook's settings, backlog and last failure
    #[command(after_help = "Example:\n  tidelog webhook describe billing")]
    Describe(Name),
    /// Change a webhook's receiver or settings, and keep its backlog
    #[command(after_help = "Example:\n  tidelog webhook alter billing --on-failure wait")]
    Alter {
        #[command(flatten)]
        name: Name,
        /// The receiver's URL
        #[arg(long, value_name = "URL")]
        to: Option<String>,
        #[command(flatten)]
        settings: Box<Settings>,
    },
    /// Send a signed test event; exits with 1 unless the receiver accepts it
    #[command(after_help = "Example:\n  tidelog webhook test billing")]
    Test(Name),
    /// Stop the deliveries; records wait in the topic
    #[command(after_help = "Example:\n  tidelog webhook pause billing")]
    Pause(Name),
    /// Continue the deliveries, or repeat a handshake that has not succeeded
    #[command(after_help = "Example:\n  tidelog webhook resume billing")]
    Resume(Name),
    /// Replace the signing secret, and print the new one
    #[command(after_help = "Example:\n  tidelog webhook rotate billing --overlap 1h")]
    Rotate {
        #[command(flatten)]
        name: Name,
        /// How long requests are signed with the old secret too
        #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = units::seconds)]
        overlap: u64,
        #[command(flatten)]
        secret: SecretOption,
        #[command(flatten)]
        dry_run: DryRun,
    },
    /// Delete a webhook; its topic and its dead letters remain
    #[command(after_help = "Example:\n  tidelog webhook delete billing")]
    Delete {
        #[command(flatten)]
        name: Name,
        #[command(flatten)]
        dry_run: DryRun,
    },
}

impl Name {
    fn path(&self, action: &str) -> String {
        let name: String = self
            .webhook
            .bytes()
            .map(|byte| format!("%{byte:02X}"))
            .collect();
        format!("{name}/{action}")
    }
}

impl Command {
    /// The method, the path under `/webhooks/`, and the body.
    fn request(&self) -> Result<(Method, String, Option<Value>)> {
        Ok(match self {
            Command::List => (Method::Get, String::new(), None),
            Command::Describe(name) => (Method::Get, name.path(""), None),
            Command::Delete { name, dry_run } | Command::Rotate { name, dry_run, .. }
                if dry_run.is_on() =>
            {
                (Method::Get, name.path(""), None)
            }
            Command::Delete { name, .. } => (Method::Delete, name.path(""), None),
            Command::Test(name) => (Method::Post, name.path("test"), None),
            Command::Pause(name) => (Method::Post, name.path("pause"), None),
            Command::Resume(name) => (Method::Post, name.path("resume"), None),
            Command::Create {
                name,
                topic,
                to,
                from,
                secret,
                settings,
            } => {
                let mut fields = settings.fields(Some(to));
                fields["name"] = json!(name.webhook);
                fields["topic"] = json!(topic);
                fields["from"] = json!(from);
                fields["secret"] = json!(secret.read()?);
                (Method::Post, String::new(), Some(fields))
            }
            Command::Alter { name, to, settings } => {
                let fields = settings.fields(to.as_deref());
                ensure!(
                    fields != json!({}),
                    "nothing to change; --help lists the settings"
                );
                (Method::Post, name.path(""), Some(fields))
            }
            Command::Rotate {
                name,
                overlap,
                secret,
                ..
            } => {
                let fields =
                    json!({"secret": secret.read()?, "overlap_ms": overlap.saturating_mul(1000)});
                (Method::Post, name.path("secret"), Some(fields))
            }
        })
    }
}

impl Webhook {
    /// # Errors
    /// Fails if the broker is unreachable or rejects the request, or a test event is not accepted.
    pub fn run(self) -> Result<()> {
        if let Command::Delete { name, dry_run } = &self.command
            && dry_run.is_on()
        {
            return self.target.administer(async |admin, json| {
                let webhook = self.call().await?;
                let plan =
                    plan::deletion(admin, webhook["queue"].as_str().unwrap_or_default()).await?;
                would(
                    json,
                    &format!("delete webhook {} with its progress", name.webhook),
                )?;
                effects(json, &plan)
            });
        }
        output::run(async {
            let (response, json) = (self.call().await?, self.target.json());
            match &self.command {
                Command::List => report::list(&response, json),
                Command::Rotate {
                    name,
                    overlap,
                    dry_run,
                    ..
                } if dry_run.is_on() => {
                    would(
                        json,
                        &format!("replace the secret of webhook {}", name.webhook),
                    )?;
                    effects(
                        json,
                        &plan::rotation(&name.webhook, overlap.saturating_mul(1000)),
                    )
                }
                Command::Delete { name, .. } => {
                    let webhook = &name.webhook;
                    let done = json!({"name": webhook, "done": "deleted"});
                    print_result(json, &done, &format!("deleted webhook {webhook}"))
                }
                Command::Test(_) => {
                    print_result(json, &response, &report::text(&response["result"]))?;
                    ensure!(
                        response["delivered"] == true,
                        "the receiver did not accept the test event"
                    );
                    Ok(())
                }
                _ if json => print_result(json, &response, ""),
                Command::Describe(_) => report::describe(&response),
                _ => report::change(&response),
            }
        })
    }

    async fn call(&self) -> Result<Value> {
        const REMEDY: &str = "--url or TIDELOG_REST names a broker's http.listener";
        let (method, path, body) = self.command.request()?;
        let url = match &self.url {
            Some(url) => Some(url.clone()),
            None => self.target.url_from_environment("TIDELOG_REST")?,
        };
        let url = url.or(self.target.default_http_url()?);
        let url = url.with_context(|| format!("the HTTP port is not known; {REMEDY}"))?;
        let access = self.target.http_access(&url)?;
        let config = access.config.with_request_timeout(REQUEST_TIMEOUT);
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let response = match config
            .send(method, format!("/webhooks/{path}"), body.into())
            .await
        {
            Ok(response) => response,
            Err(Error::Unreachable { reason, .. }) => bail!("{reason}; {REMEDY}"),
            Err(error) => bail!("{error}"),
        };
        let parsed = serde_json::from_slice::<Value>(&response.body);
        match (response.status, parsed) {
            (204, _) => Ok(Value::Null),
            (200 | 201, Ok(value)) => Ok(value),
            (401, Ok(error)) => {
                let remedy = "authenticate with --sasl-user and --sasl-password-file, or a profile";
                bail!(
                    "{}; {}",
                    report::text(&error["message"]),
                    access.withheld.unwrap_or(remedy)
                )
            }
            (_, Ok(error)) => bail!("{}", report::text(&error["message"])),
            (status, Err(_)) => bail!(
                "HTTP status {status} without JSON; webhooks need rest.enable=true, which \
                 `tidelog dev --enable rest` sets"
            ),
        }
    }
}
