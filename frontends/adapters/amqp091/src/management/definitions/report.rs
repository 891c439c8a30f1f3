//! The report of what an import has done, or would do in a dry run.

use crate::management::response::ApiError;
use axum::http::StatusCode;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct Report {
    /// For each section, the number of entries that were created or changed, and the number that
    /// already matched the file.
    counts: BTreeMap<&'static str, (usize, usize)>,
    skipped: Vec<Value>,
    pub users_needing_password: Vec<String>,
    pub users_keeping_password: Vec<String>,
    /// The permissions that are imported unchanged.
    pub permissions: Vec<Value>,
    /// Advice that concerns the whole import.
    pub notes: Vec<&'static str>,
    /// The grants that permissions were converted to, if they are not imported unchanged.
    pub grants: Vec<Value>,
    /// The existing queues that the policies of a dry run would let discard messages.
    pub shortened: Vec<Value>,
}

impl Report {
    pub fn count(&mut self, section: &'static str, changed: usize, unchanged: usize) {
        let counts = self.counts.entry(section).or_default();
        *counts = (counts.0 + changed, counts.1 + unchanged);
    }

    /// Reports an entry, or a part of it, that is not imported.
    pub fn skip(&mut self, section: &str, entry: &Value, reason: impl Into<String>) {
        let text = |field: &str| entry[field].as_str();
        let name = match (text("source"), text("destination")) {
            (Some(source), Some(destination)) => format!("{source} -> {destination}"),
            _ => text("name").or(text("user")).unwrap_or_default().to_owned(),
        };
        let reason: String = reason.into();
        self.skipped.push(json!({
            "section": section, "vhost": text("vhost"), "name": name, "reason": reason,
        }));
    }

    /// Records whether an entry was changed, or why it is skipped. Fails if the cluster is
    /// unavailable, which ends the import.
    pub fn record(
        &mut self,
        section: &'static str,
        entry: &Value,
        result: Result<bool, ApiError>,
    ) -> Result<(), ApiError> {
        match result {
            Ok(is_changed) => self.count(section, is_changed.into(), (!is_changed).into()),
            Err(error) if error.status == StatusCode::SERVICE_UNAVAILABLE => return Err(error),
            Err(error) => self.skip(section, entry, error.reason),
        }
        Ok(())
    }

    pub fn describe(self, is_dry_run: bool) -> Value {
        let column = |select: fn(&(usize, usize)) -> usize| -> Value {
            let counts = self.counts.iter();
            counts.map(|(name, n)| (*name, select(n))).collect()
        };
        json!({
            "dry_run": is_dry_run, "changed": column(|n| n.0), "unchanged": column(|n| n.1),
            "skipped": self.skipped, "users_needing_password": self.users_needing_password,
            "users_keeping_password": self.users_keeping_password, "grants": self.grants,
            "permissions": self.permissions, "notes": self.notes, "shortened": self.shortened,
        })
    }
}
