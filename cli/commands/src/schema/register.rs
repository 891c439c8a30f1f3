//! `tidelog schema register` and `check`.

use super::print_result;
use super::selector::{Selector, suggest};
use super::source::Source;
use crate::color::plain;
use crate::output::is_closed_pipe;
use anyhow::{Context, Result, bail};
use clap::Args;
use serde_json::json;
use tidelog_client::schemas::{Deleted, Registry};

#[derive(Debug, Args)]
pub struct Register {
    subject: String,
    #[command(flatten)]
    source: Source,
}

impl Register {
    pub async fn run(self, registry: &Registry, json: bool) -> Result<()> {
        let (subject, normalize) = (&self.subject, self.source.normalize);
        let definition = self.source.read()?;
        let action = || format!("register a schema under subject {subject:?}");
        let look_up = || registry.look_up(subject, &definition, normalize);
        let existing = look_up().await.with_context(action)?;
        let (id, version) = match &existing {
            Some(existing) => (existing.id, Some(existing.version)),
            None => {
                let id = registry.register(subject, &definition, normalize).await;
                let id = id.with_context(action)?;
                // Not every registry responds with the version, and the schema is registered anyway.
                let found = look_up().await.ok().flatten();
                (id, found.map(|found| found.version))
            }
        };
        let name = version.map_or(subject.clone(), |version| {
            format!("{subject} version {version}")
        });
        let text = match existing {
            Some(_) => format!("the schema is already registered as {name} with id {id}"),
            None => format!("registered {name} with id {id}"),
        };
        let is_new = existing.is_none();
        let object = json!({"subject": subject, "version": version, "id": id, "new": is_new});
        print_result(json, &object, &text)
    }
}

#[derive(Debug, Args)]
pub struct Check {
    /// Subject and version; without a version, the check is that of a registration
    #[arg(value_name = "SUBJECT[:VERSION]")]
    subject: Selector,
    #[command(flatten)]
    source: Source,
}

impl Check {
    pub async fn run(self, registry: &Registry, json: bool) -> Result<()> {
        let Selector { subject, version } = &self.subject;
        let definition = self.source.read()?;
        let check = registry.check(subject, *version, &definition, self.source.normalize);
        let check = match check.await {
            Ok(check) => check,
            Err(error) => return Err(suggest(registry, subject, error).await),
        };
        // Every schema is compatible with a misspelled subject.
        if let Err(error) = registry.versions(subject, Deleted::Exclude).await
            && error.is_not_found()
        {
            let note = suggest(registry, subject, error).await;
            eprintln!(
                "tidelog: nothing to compare with: {}",
                plain(&note.to_string())
            );
        }
        let object = json!({
            "subject": subject, "compatible": check.is_compatible, "reasons": check.messages,
        });
        if check.is_compatible {
            return print_result(json, &object, "compatible");
        }
        let text = ["incompatible".to_owned()]
            .into_iter()
            .chain(check.messages);
        let text = text.collect::<Vec<_>>().join("\n  ");
        match print_result(json, &object, &text) {
            // A closed pipe would make the command succeed.
            Err(error) if !is_closed_pipe(&error) => Err(error),
            _ => bail!("the schema is incompatible with subject {subject:?}"),
        }
    }
}
