//! `tidelog connection`: the connected clients of all protocols.

use crate::color::{cell, plain_json};
use crate::date_time::rfc3339;
use crate::lost_majority::Symptom;
use crate::output::{Table, Target};
use crate::units::size;
use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use serde_json::json;
use std::io::{self, Write};
use tidelog_client::Admin;
use tidelog_ops::inspection::{self, ClientConnection};

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tidelog connection list")]
pub struct Connection {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the connections of Kafka clients and of all messaging protocols
    ///
    /// Without Describe on the cluster, a user sees only its own connections.
    #[command(
        after_help = "Examples:\n  tidelog connection list\n  tidelog connection list mqtt --json"
    )]
    List {
        /// Only connections with this text in their protocol, address, user, client, software or queues
        text: Option<String>,
    },
}

impl Connection {
    /// # Errors
    /// Fails if a live broker does not list its connections.
    pub fn run(self) -> Result<()> {
        let Command::List { text } = self.command;
        let text = text.unwrap_or_default();
        self.target
            .administer(async |admin, json| list(admin, &text, json).await)
    }
}

async fn list(admin: &Admin, text: &str, json: bool) -> Result<()> {
    let connections = inspection::connections(admin, text).await?;
    let mut out = io::stdout().lock();
    match json {
        true => print_json(&connections.found, &mut out)?,
        false => print_text(&connections.found, &mut out)?,
    }
    for id in connections.down {
        eprintln!("tidelog: broker {id} is down, so it was not asked");
    }
    if !connections.gaps.is_empty() {
        let gaps = connections.gaps.join("; ");
        bail!(Symptom(format!("the output is incomplete: {gaps}")));
    }
    Ok(())
}

fn print_json(connections: &[ClientConnection], out: &mut impl Write) -> io::Result<()> {
    for one in connections {
        let line = json!({
            "broker": one.broker, "protocol": one.protocol, "address": one.address,
            "user": one.user, "client": one.client, "software": one.software,
            "listener": one.listener, "tls": one.is_encrypted, "connected_ms": one.connected_ms,
            "received_bytes": one.received_bytes, "sent_bytes": one.sent_bytes,
            "namespace": one.namespace, "channels": one.channels, "queues": one.queues,
            "queue_count": one.queue_count, "in_flight": one.unacknowledged,
            "blocked": one.is_blocked,
        });
        writeln!(out, "{}", plain_json(line.to_string()))?;
    }
    Ok(())
}

fn print_text(connections: &[ClientConnection], out: &mut impl Write) -> io::Result<()> {
    let mut table = Table::new([
        "BROKER", "PROTOCOL", "ADDRESS", "USER", "SINCE", "RECEIVED", "SENT", "CLIENT", "SOFTWARE",
    ]);
    for one in connections {
        let tls = if one.is_encrypted { ", TLS" } else { "" };
        table.row([
            one.broker.to_string(),
            cell(&one.protocol) + tls,
            cell(&one.address),
            cell(&one.user),
            rfc3339(one.connected_ms).unwrap_or_default(),
            size(one.received_bytes as i64),
            size(one.sent_bytes as i64),
            cell(&one.client),
            cell(&one.software),
        ]);
    }
    table.print(out)
}
