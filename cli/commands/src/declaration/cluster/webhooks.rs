//! Webhooks, through the REST API.

use super::Cluster;
use crate::declaration::entry::{Entries, Entry, as_text};
use crate::declaration::kind::Kind;
use crate::declaration::plan::{Action, Change};
use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use tidelog_client::schemas::Method;
use tidelog_ops::acl::evaluate::settings;
use tidelog_values::sentences::INCOMPLETE_WEBHOOK;

/// Marks a webhook whose creation was interrupted. Resuming the webhook completes it.
const INCOMPLETE: &str = "incomplete";

pub fn check_secret(secret: &str) -> Result<()> {
    let key = secret
        .strip_prefix("whsec_")
        .and_then(|text| STANDARD.decode(text).ok());
    ensure!(
        key.is_some_and(|key| (24..=64).contains(&key.len())),
        "a secret must be whsec_ and the Base64 of 24 to 64 bytes"
    );
    Ok(())
}

impl Cluster<'_> {
    pub(super) async fn read_webhooks(&self, entries: &mut Entries) -> Result<()> {
        let listed = self.call(Method::Get, "/webhooks/", None).await?;
        for item in listed.as_array().into_iter().flatten() {
            let mut entry = Entry::new(Kind::Webhook, item);
            entry.set_secret("secret");
            if let Some((url, _)) = as_text(&item["url"]).split_once('?') {
                entry.set("url", url);
                entry.set_secret("url_query");
            }
            entry.set("paused", item["state"] == "paused");
            if item["reason"] == INCOMPLETE_WEBHOOK {
                entry.set(INCOMPLETE, true);
            }
            entry.add_to(entries);
        }
        Ok(())
    }

    pub(super) async fn validate_webhook(&self, entry: &Entry) -> Result<()> {
        if let Ok([Some(targets)]) = settings(self.admin, ["webhook.targets"]).await {
            ensure!(
                !targets.is_empty(),
                "add the receiver to the broker setting webhook.targets"
            );
        }
        let mut body = entry.fields.clone();
        for field in ["name", "topic", "secret", "url_query", "from", "paused"] {
            body.remove(field);
        }
        let path = format!("/webhooks/{}/check", entry.name());
        self.call(Method::Post, &path, Some(json!(body))).await?;
        Ok(())
    }

    pub(super) async fn change_webhook(&self, change: &Change<'_>) -> Result<()> {
        let entry = change.entry;
        let path = format!("/webhooks/{}", entry.name());
        if change.action == Action::Delete {
            return self.call(Method::Delete, &path, None).await.map(drop);
        }
        let mut body = json!({});
        for &field in &change.paths {
            match field {
                "url" | "url_query" if entry.has("url_query") => {
                    let query = entry.secret("url_query")?;
                    body["url"] =
                        format!("{}?{}", entry.word("url"), query.trim_start_matches('?')).into();
                }
                "url_query" => body["url"] = entry.value("url"),
                "secret" if change.action == Action::Create => {
                    body[field] = entry.secret(field)?.into()
                }
                "secret" => {
                    let secret = json!({"secret": entry.secret(field)?});
                    self.call(Method::Post, &format!("{path}/secret"), Some(secret))
                        .await?;
                }
                "paused" | INCOMPLETE => {}
                _ => body[field] = entry.value(field),
            }
        }
        if change.action == Action::Create {
            self.call(Method::Post, "/webhooks/", Some(body)).await?;
        } else if body != json!({}) {
            self.call(Method::Post, &path, Some(body)).await?;
        }
        if change.touches("paused") || change.touches(INCOMPLETE) {
            let action = if entry.value("paused") == true {
                "pause"
            } else {
                "resume"
            };
            self.call(Method::Post, &format!("{path}/{action}"), None)
                .await?;
        }
        Ok(())
    }
}
