//! `tidelog cluster form`: creates a new cluster from seed brokers with empty data directories.

use crate::units;
use anyhow::Result;
use clap::Args;
use serde_json::json;
use std::io::Write as _;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct Form {
    /// Configuration file of any of the brokers
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Setting that overrides the file and the environment. Can be repeated
    #[arg(long = "set", value_name = "NAME=VALUE")]
    pub set: Vec<String>,
    /// Wait up to this many seconds for all seed brokers
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = units::seconds)]
    pub wait: u64,
}

pub struct Formed {
    pub cluster_id: String,
    /// False if the cluster existed before the command.
    pub is_new: bool,
}

/// Sends the request. Only the binary can do that, because it needs a broker's settings.
pub type RequestFormation = fn(&Form) -> Result<Formed>;

impl Form {
    pub(super) fn run(&self, request: RequestFormation, json: bool) -> Result<()> {
        let Formed { cluster_id, is_new } = request(self)?;
        let mut out = std::io::stdout().lock();
        match (json, is_new) {
            (true, _) => writeln!(
                out,
                "{}",
                json!({"cluster_id": cluster_id, "formed": is_new})
            )?,
            (false, true) => writeln!(out, "formed cluster {cluster_id}")?,
            (false, false) => writeln!(out, "cluster {cluster_id} exists already")?,
        }
        Ok(())
    }
}
