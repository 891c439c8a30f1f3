//! `tidelog schema copy`: reads a [`snapshot`] of both registries, [`plan`]s the changes, and
//! [`apply`]s them to the target.

mod apply;
mod deleted_ids;
mod plan;
mod snapshot;

use super::print_result;
use crate::partial::Partial;
use crate::profile::registry::{Urls, read_secret};
use anyhow::{Context, Error, Result, bail, ensure};
use clap::Args;
use deleted_ids::{highest_given, highest_listed};
use plan::{Plan, Step};
use serde_json::json;
use snapshot::Snapshot;
use std::path::PathBuf;
use tidelog_client::ErrorKind;
use tidelog_client::schemas::{self, Credentials, Deleted, Mode, Registry};

/// The start of a subject in a context other than the default one.
const CONTEXT_PREFIX: &str = ":.";
/// The number of subjects or conflicts that a message lists.
const SHOWN_MAX: usize = 10;

#[derive(Debug, Args)]
pub struct CopyCommand {
    /// Source registry as http[s]://[USER:PASSWORD@]HOST[:PORT],...; the profile and the shared
    /// options apply only to the target
    #[arg(long, value_name = "URLS")]
    from: Urls,
    /// User name for the source
    #[arg(long, value_name = "NAME", requires = "from_password_file")]
    from_user: Option<String>,
    /// File whose first line is the password for the source
    #[arg(long, value_name = "FILE", requires = "from_user")]
    from_password_file: Option<PathBuf>,
    /// File that contains a bearer token for the source
    #[arg(long, value_name = "FILE", conflicts_with = "from_user")]
    from_token_file: Option<PathBuf>,
    /// PEM file with the CA certificates for the source; defaults to the system's trust store
    #[arg(long, value_name = "FILE")]
    from_ca: Option<PathBuf>,
    /// Copy only the default context, if the source has others
    #[arg(long)]
    skip_contexts: bool,
    #[command(flatten)]
    partial: Partial,
    /// Check for conflicts and count the changes, without making them
    #[arg(long)]
    dry_run: bool,
}

impl CopyCommand {
    pub async fn run(self, target: &Registry, json: bool) -> Result<()> {
        let source = self.source()?;
        let subjects = source.subjects(Deleted::Include).await;
        let subjects = self.in_default_context(subjects.map_err(source_error)?)?;
        let wanted = Snapshot::read(&source, subjects)
            .await
            .map_err(source_error)?;
        let existing =
            async { Snapshot::read(target, target.subjects(Deleted::Include).await?).await };
        let existing = existing.await.context("read the target registry")?;
        let conflicts = plan::conflicts(&source, &wanted, &existing).await;
        let conflicts = conflicts.map_err(source_error)?;
        ensure!(
            conflicts.is_empty(),
            "nothing was copied, because the registries conflict:{}\nids and versions can be kept \
             only if the target has not assigned them to other schemas",
            listed(&conflicts)
        );
        let mut plan = Plan::new(&wanted, &existing)?;
        let used = highest_given(&source, &wanted)
            .await
            .map_err(source_error)?;
        let reached = highest_given(target, &existing)
            .await
            .context("read the target registry")?;
        if used > reached.max(highest_listed(&wanted)) {
            plan.reserved_id = used;
        }
        if !self.dry_run && !plan.is_empty() {
            let gap = apply::apply(target, &plan, &existing).await?;
            self.partial.check(
                "the schemas were copied, but not all ids are reserved",
                gap.as_slice(),
            )?;
        }
        if existing.global.mode == Some(Mode::Import) {
            eprintln!(
                "tidelog: the target was already in IMPORT mode; `tidelog schema mode --set \
                 READWRITE` lets clients register schemas"
            );
        }
        self.report(&plan, wanted.versions.len(), json)
    }

    fn source(&self) -> Result<Registry> {
        let mut config = self.from.config()?;
        if let (Some(user), Some(file)) = (&self.from_user, &self.from_password_file) {
            config = config.with_credentials(Credentials::basic(user, read_secret(file)?));
        }
        if let Some(file) = &self.from_token_file {
            config = config.with_credentials(Credentials::bearer(read_secret(file)?.trim()));
        }
        if let Some(file) = &self.from_ca {
            config = config.with_ca_file(file);
        }
        Ok(Registry::new(config))
    }

    fn in_default_context(&self, subjects: Vec<String>) -> Result<Vec<String>> {
        let is_foreign = |subject: &String| subject.starts_with(CONTEXT_PREFIX);
        let (foreign, own): (Vec<_>, Vec<_>) = subjects.into_iter().partition(is_foreign);
        match foreign.len() {
            0 => {}
            count if self.skip_contexts => {
                eprintln!("tidelog: subjects skipped in other contexts: {count}");
            }
            _ => bail!(
                "nothing was copied, because Tidelog supports only the default context, and the \
                 source has subjects in others:{}\nadd --skip-contexts to copy the rest",
                listed(&foreign)
            ),
        }
        Ok(own)
    }

    fn report(&self, plan: &Plan<'_>, source_versions: usize, json: bool) -> Result<()> {
        let is_import = |step: &&Step<'_>| matches!(step, Step::Import(_));
        let copied = plan.steps.iter().filter(is_import).count();
        let (deleted, present) = (plan.steps.len() - copied, source_versions - copied);
        let (configs, modes) = (plan.configs.len(), plan.modes.len());
        let object = json!({
            "copied": copied, "already_present": present, "soft_deleted": deleted,
            "configs": configs, "modes": modes, "dry_run": self.dry_run,
        });
        let mut text = format!(
            "versions copied  {copied}\nalready present  {present}\nsoft-deleted     {deleted}\n\
             configs set      {configs}\nmodes set        {modes}"
        );
        if self.dry_run {
            text += "\n\nthis was a dry run; nothing was changed";
        }
        print_result(json, &object, &text)
    }
}

/// Keeps only the text, because the usual remedies name the options of the target.
fn source_error(error: schemas::Error) -> Error {
    let remedy = match &error {
        schemas::Error::Rejected { status: 401, .. } => {
            "; authenticate with --from-user and --from-password-file, or --from-token-file"
        }
        schemas::Error::Unreachable {
            kind: Some(ErrorKind::UnknownIssuer),
            ..
        } => "; trust its CA with --from-ca FILE",
        _ => "",
    };
    Error::msg(format!("read the source registry: {error}{remedy}"))
}

/// The first items, each on an indented line.
fn listed(items: &[String]) -> String {
    let lines = items
        .iter()
        .take(SHOWN_MAX)
        .map(|item| format!("\n  {item}"));
    let mut text: String = lines.collect();
    if items.len() > SHOWN_MAX {
        text += &format!("\n  and {} more", items.len() - SHOWN_MAX);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        copy: CopyCommand,
    }

    #[test]
    fn other_contexts_are_reported_unless_they_are_skipped() {
        let filter = |line: &str| {
            let subjects = vec![":.test:a".to_owned(), "b".to_owned()];
            let copy = Line::parse_from(line.split(' ')).copy;
            copy.in_default_context(subjects)
        };
        let error = filter("copy --from x").unwrap_err().to_string();
        assert!(error.contains("\n  :.test:a\n"), "{error}");
        assert_eq!(filter("copy --from x --skip-contexts").unwrap(), ["b"]);
    }
}
