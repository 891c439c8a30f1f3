//! `tidelog mqtt`: manages the sessions of MQTT clients.

use crate::color::{cell, plain, plain_json};
use crate::date_time::rfc3339;
use crate::dry_run::{DryRun, would};
use crate::lost_majority::Symptom;
use crate::output::{Table, Target};
use crate::partitions::pattern::matches;
use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use serde_json::json;
use std::io::Write as _;
use tidelog_client::Admin;
use tidelog_ops::inspection::{self, MqttSession};

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tidelog mqtt list-sessions\n  tidelog mqtt delete-session sensor-17"
)]
pub struct Mqtt {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the sessions, including those whose clients are not connected
    ///
    /// Without Describe on the cluster, a user sees only its own sessions.
    #[command(after_help = "Example:\n  tidelog mqtt list-sessions 'sensor-*'")]
    ListSessions {
        /// Only sessions whose client ID matches; * matches any characters and ? matches one
        #[arg(value_name = "CLIENT_ID", default_value = "*")]
        pattern: String,
    },
    /// Delete sessions, so that any user can connect with their client IDs
    ///
    /// A session's subscriptions and undelivered messages are discarded, its will is not published, and
    /// its connection is closed. The command needs Alter on the cluster.
    #[command(after_help = "Example:\n  tidelog mqtt delete-session sensor-17")]
    DeleteSession {
        /// Client IDs of the sessions
        #[arg(required = true, value_name = "CLIENT_ID")]
        client_ids: Vec<String>,
        #[command(flatten)]
        dry_run: DryRun,
    },
}

impl Mqtt {
    /// # Errors
    /// Fails if the cluster rejects the request or has no such session.
    pub fn run(self) -> Result<()> {
        self.target
            .administer(async |admin, json| match self.command {
                Command::ListSessions { pattern } => list(admin, &pattern, json).await,
                Command::DeleteSession {
                    client_ids,
                    dry_run,
                } if dry_run.is_on() => preview_deletion(admin, &client_ids, json).await,
                Command::DeleteSession { client_ids, .. } => delete(admin, &client_ids, json).await,
            })
    }
}

async fn list(admin: &Admin, pattern: &str, json: bool) -> Result<()> {
    let mut sessions = inspection::mqtt_sessions(admin).await?;
    sessions
        .found
        .retain(|one| matches(pattern, &one.client_id));
    let mut out = std::io::stdout().lock();
    if json {
        for one in &sessions.found {
            let line = json!({
                "client_id": one.client_id, "user": one.user, "connected": one.broker.is_some(),
                "broker": one.broker, "subscriptions": one.subscriptions, "bytes": one.bytes,
                "expiry_seconds": one.expiry_seconds, "expires_ms": one.expires_ms,
            });
            writeln!(out, "{}", plain_json(line.to_string()))?;
        }
    } else {
        let mut table = Table::new([
            "CLIENT ID",
            "USER",
            "STATE",
            "BROKER",
            "SUBSCRIPTIONS",
            "EXPIRES",
        ]);
        sessions.found.iter().for_each(|one| table.row(row(one)));
        table.print(&mut out)?;
    }
    match sessions.gap {
        Some(gap) => bail!(Symptom(format!("the output is incomplete: {gap}"))),
        None => Ok(()),
    }
}

fn row(session: &MqttSession) -> [String; 6] {
    /// A client id can have 65,535 bytes, and the longest one sets the width of every row.
    const ID_BYTES_MAX: usize = 200;
    let id = &session.client_id;
    let (shown, rest) = id.split_at(id.floor_char_boundary(ID_BYTES_MAX));
    let expires = match (session.expires_ms.and_then(rfc3339), session.expiry_seconds) {
        (Some(time), _) => time,
        (None, 0) => "with the connection".to_owned(),
        (None, seconds) => format!("{seconds} s after the connection"),
    };
    [
        cell(shown) + if rest.is_empty() { "" } else { "..." },
        cell(&session.user),
        session.broker.map_or("offline", |_| "connected").to_owned(),
        session.broker.map_or("-".to_owned(), |id| id.to_string()),
        session
            .subscriptions
            .map_or("-".to_owned(), |count| count.to_string()),
        expires,
    ]
}

async fn preview_deletion(admin: &Admin, client_ids: &[String], json: bool) -> Result<()> {
    let sessions = inspection::mqtt_sessions(admin).await?;
    for id in client_ids {
        match (
            sessions.found.iter().find(|one| one.client_id == *id),
            &sessions.gap,
        ) {
            (Some(_), _) => would(json, &format!("delete the session of MQTT client {id}"))?,
            (None, Some(gap)) => bail!("not all sessions can be listed: {gap}"),
            (None, None) => bail!("MQTT client {id:?} has no session"),
        }
    }
    Ok(())
}

async fn delete(admin: &Admin, client_ids: &[String], json: bool) -> Result<()> {
    for id in client_ids {
        if !admin.delete_mqtt_session(id).await? {
            bail!("MQTT client {id:?} has no session");
        }
        let mut out = std::io::stdout().lock();
        match json {
            true => writeln!(out, "{}", json!({"client_id": id, "done": "deleted"}))?,
            false => writeln!(out, "deleted the session of MQTT client {}", plain(id))?,
        }
    }
    Ok(())
}
