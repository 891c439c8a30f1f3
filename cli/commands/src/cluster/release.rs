//! `tidelog cluster release`: ends the hold of a cluster that was restored from copies, or has moved.

use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::Args;
use prost::Message as _;
use serde_json::json;
use std::io::Write;
use tidelog_client::Admin;
use tidelog_proto_recovery::release::{ReleaseRequest, ReleaseResponse, TAG};

const OPERATION: &str = "release the cluster";
/// The text output has at most this many entries of each list.
const ENTRIES_SHOWN: usize = 20;

#[derive(Debug, Args)]
pub struct Release {
    /// Only print what would start
    #[arg(long)]
    dry_run: bool,
    /// On an original cluster: take the object store back from a stopped copy that a forced recovery
    /// has made its owner. The copy can then no longer read what it has uploaded
    #[arg(long, conflicts_with = "dry_run")]
    reclaim_store: bool,
    /// Release the cluster even if its original is running, which then loses the object store
    #[arg(long, conflicts_with = "reclaim_store")]
    force: bool,
}

impl Release {
    pub async fn run(&self, admin: &Admin, json: bool) -> Result<()> {
        let is_dry_run = self.dry_run || self.reclaim_store;
        let request = ReleaseRequest {
            is_dry_run,
            reclaims_store: self.reclaim_store,
            is_forced: self.force,
        };
        let field = request.encode_to_vec().into();
        let response = admin.call_tagged(OPERATION, false, (TAG, field), |field| {
            read(field).map(drop)
        });
        let response = response.await?;
        let response =
            response.context("the controller is not Tidelog, or must be upgraded first")?;
        let response = read(&response)?;
        let mut out = std::io::stdout().lock();
        if self.reclaim_store {
            let was_reclaimed = response
                .was_reclaimed
                .context("the controller must be upgraded first")?;
            match (json, was_reclaimed) {
                (true, _) => writeln!(out, "{}", json!({ "reclaimed": was_reclaimed }))?,
                (false, true) => writeln!(out, "the cluster takes its object store back")?,
                (false, false) => writeln!(out, "no copy has taken the object store over")?,
            }
            return Ok(());
        }
        if !json {
            return self.print_text(&response, &mut out);
        }
        let report = json!({
            "was_held": response.was_held, "held": response.was_held && is_dry_run,
            "object_store": response.has_store, "tiered_topics": response.tiered_topics,
            "purged_topics": response.purged_topics, "links": response.links,
            "deliveries": response.deliveries,
        });
        Ok(writeln!(out, "{report}")?)
    }

    fn print_text(&self, response: &ReleaseResponse, out: &mut impl Write) -> Result<()> {
        match (response.was_held, self.dry_run) {
            (false, _) => return Ok(writeln!(out, "the cluster is not held")?),
            (true, true) => writeln!(out, "the cluster is held, and a release would start this:")?,
            (true, false) => writeln!(out, "the cluster is released, which starts this:")?,
        }
        let mut store = Vec::new();
        if response.has_store {
            store.push("takes it over, so that the original cluster cannot change it".to_owned());
        }
        if response.purged_topics > 0 {
            store.push(format!(
                "removes the objects of {} deleted topics",
                response.purged_topics
            ));
        }
        for (label, entries) in [
            ("object store", &store),
            ("tiered topics", &response.tiered_topics),
            ("links", &response.links),
            ("deliveries", &response.deliveries),
        ] {
            let mut lines = Vec::from_iter(entries.iter().take(ENTRIES_SHOWN).cloned());
            match entries.len().saturating_sub(ENTRIES_SHOWN) {
                0 if entries.is_empty() => lines.push("none".to_owned()),
                0 => {}
                more => lines.push(format!("and {more} more that --output json lists")),
            }
            for (index, line) in lines.iter().enumerate() {
                let line = line.replace(char::is_control, "\u{fffd}");
                writeln!(out, "  {:15}{line}", if index == 0 { label } else { "" })?;
            }
        }
        Ok(())
    }
}

fn read(field: &Bytes) -> tidelog_client::Result<ReleaseResponse> {
    super::decode(OPERATION, field, |it| (it.error_code, &it.error_message))
}
