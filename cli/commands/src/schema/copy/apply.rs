//! Writes a plan to the target in IMPORT mode, and restores the modes afterwards.

use super::deleted_ids;
use super::plan::{Plan, Step, name};
use super::snapshot::Snapshot;
use crate::color::plain;
use crate::interrupts::Interrupts;
use crate::progress::ProgressLine;
use crate::schema::delete::is_already_deleted;
use anyhow::{Context, Result, bail, ensure};
use futures_util::FutureExt;
use std::collections::BTreeSet;
use tidelog_client::schemas::{Deleted, Mode, Registry, SubjectVersion, Version};

/// A subject, or `None` for the registry, and its mode.
type ScopedMode<'a> = (Option<&'a str>, Mode);

/// Returns what the copy lacks although its schemas were written.
pub async fn apply(
    target: &Registry,
    plan: &Plan<'_>,
    before: &Snapshot,
) -> Result<Option<String>> {
    let mut interrupts = Interrupts::new()?;
    let mut changed = Vec::new();
    let written = async {
        for (subject, mode) in modes_to_change(plan, before) {
            let set = target.set_mode(subject, Mode::Import, true).await;
            // A request without a response may have taken effect.
            if set.as_ref().err().is_none_or(|error| error.is_transient()) {
                changed.push((subject, mode));
            }
            set.context("set the target's mode to IMPORT")?;
        }
        write(target, plan, &mut interrupts).await
    };
    let written = written.await;
    let restored = restore(target, &changed).await;
    if let (Err(_), Err(error)) = (&written, &restored) {
        eprintln!("tidelog: {}", plain(&format!("{error:#}")));
    }
    let gap = written?;
    restored?;
    for &(subject, mode) in &plan.modes {
        let set = target.set_mode(Some(subject), mode, true).await;
        set.with_context(|| format!("copy the mode of subject {subject:?}"))?;
    }
    Ok(gap)
}

/// The global mode, which keeps other clients from taking ids meanwhile, and the modes of the
/// affected subjects that override it.
fn modes_to_change<'a>(plan: &Plan<'a>, before: &Snapshot) -> Vec<ScopedMode<'a>> {
    let of_steps = plan.steps.iter().map(|step| &*step.version().subject);
    let of_configs = plan.configs.iter().filter_map(|(subject, _)| *subject);
    let subjects: BTreeSet<&str> = of_steps.chain(of_configs).collect();
    let own = subjects.into_iter();
    let own = own.filter_map(|subject| Some((Some(subject), before.subjects.get(subject)?.mode?)));
    let global = (None, before.global.mode.unwrap_or(Mode::ReadWrite));
    let modes = [global].into_iter().chain(own);
    modes.filter(|(_, mode)| *mode != Mode::Import).collect()
}

/// An interrupt takes effect between requests, so that none is in flight when the modes change.
async fn write(
    target: &Registry,
    plan: &Plan<'_>,
    interrupts: &mut Interrupts,
) -> Result<Option<String>> {
    let (progress, total) = (ProgressLine::new(), plan.steps.len() + plan.configs.len());
    let mut begin = |done: usize| {
        progress.show(&format!("made {done} of {total} changes"));
        ensure!(
            interrupts.next().now_or_never().is_none(),
            "interrupted after {done} of {total} changes; another run continues the copy"
        );
        Ok(())
    };
    for (done, step) in plan.steps.iter().enumerate() {
        begin(done)?;
        let version = step.version();
        let result = match step {
            Step::Import(_) => import(target, version).await,
            Step::SoftDelete(_) => soft_delete(target, version).await,
        };
        result.with_context(|| {
            let (name, id) = (name(version), version.id);
            format!("stopped after {done} of {total} changes, at {name} with id {id}")
        })?;
    }
    for (done, (subject, config)) in (plan.steps.len()..).zip(&plan.configs) {
        begin(done)?;
        let set = target.set_config(*subject, config).await;
        set.with_context(|| match subject {
            Some(subject) => format!("copy the configuration of subject {subject:?}"),
            None => "copy the global configuration".to_owned(),
        })?;
    }
    // The schemas are copied by now, and the user may have permissions only for their subjects.
    if let Some(id) = plan.reserved_id
        && let Err(error) = deleted_ids::reserve(target, id).await
    {
        return Ok(Some(format!(
            "the target may give new schemas the ids up to {id}, which the source has used: {error:#}"
        )));
    }
    Ok(None)
}

async fn import(target: &Registry, version: &SubjectVersion) -> Result<()> {
    let id = target.import(version).await?;
    ensure!(id == version.id, "the target has this schema with id {id}");
    // A registry may answer with an earlier version that has the same schema.
    let number = Version::Number(version.version);
    match target
        .version(&version.subject, number, Deleted::Include)
        .await
    {
        Err(error) if error.is_not_found() => {
            bail!("the target has this schema as another version")
        }
        stored => Ok(stored.map(drop)?),
    }
}

pub async fn soft_delete(target: &Registry, version: &SubjectVersion) -> Result<()> {
    match target
        .delete_version(&version.subject, version.version, false)
        .await
    {
        Err(error) if !is_already_deleted(&error) => Err(error).context("soft-delete the version"),
        _ => Ok(()),
    }
}

/// Restores the global mode last, and stops at the first error.
async fn restore(target: &Registry, modes: &[ScopedMode<'_>]) -> Result<()> {
    for (index, &(subject, mode)) in modes.iter().enumerate().rev() {
        target
            .set_mode(subject, mode, true)
            .await
            .with_context(|| {
                let commands = modes[..=index].iter().map(|(subject, mode)| {
                    let subject = subject.map_or(String::new(), |subject| format!(" {subject:?}"));
                    format!("`tidelog schema mode{subject} --set {mode}`")
                });
                let commands = commands.collect::<Vec<_>>().join(", ");
                format!("the target may still be in IMPORT mode; restore it with {commands}")
            })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::snapshot::Settings;
    use super::*;
    use futures_util::future::BoxFuture;
    use serde_json::json;
    use std::sync::{Arc, Mutex};
    use tidelog_client::schemas::{self, Method, Request, Response, Transport};

    /// Records the changes of modes, and rejects every other request.
    struct OnlyModes(Arc<Mutex<Vec<String>>>);

    impl Transport for OnlyModes {
        fn send(&self, request: Request) -> BoxFuture<'_, schemas::Result<Response>> {
            let mut response = Response {
                status: 422,
                body: r#"{"error_code":42201}"#.into(),
            };
            if request.method == Method::Put {
                let body = String::from_utf8_lossy(&request.body);
                let path = request.path.trim_end_matches("?force=true");
                self.0.lock().unwrap().push(format!("{path} {body}"));
                response.status = 200;
            }
            Box::pin(std::future::ready(Ok(response)))
        }
    }

    #[tokio::test]
    async fn the_modes_are_restored_after_an_error() {
        let version = json!({"subject": "a", "version": 1, "id": 7, "schema": "?"});
        let version = serde_json::from_value(version).unwrap();
        let plan = Plan {
            steps: vec![Step::Import(&version)],
            configs: Vec::new(),
            modes: Vec::new(),
            reserved_id: None,
        };
        let read_only = Settings {
            config: None,
            mode: Some(Mode::ReadOnly),
        };
        let mut before = Snapshot::default();
        before.subjects.insert("a".to_owned(), read_only);
        let changes = Arc::default();
        let target = Registry::with_transport(OnlyModes(Arc::clone(&changes)));
        let error = apply(&target, &plan, &before).await.unwrap_err();
        assert!(
            error.to_string().ends_with("version 1 with id 7"),
            "{error}"
        );
        let expected = [
            r#"/mode {"mode":"IMPORT"}"#,
            r#"/mode/a {"mode":"IMPORT"}"#,
            r#"/mode/a {"mode":"READONLY"}"#,
            r#"/mode {"mode":"READWRITE"}"#,
        ];
        assert_eq!(*changes.lock().unwrap(), expected);
    }
}
