//! The endpoints under `/config` and `/mode`.

use super::call::{Audited, Call, check_subject_name, in_default_context};
use super::method_not_allowed;
use super::view::json;
use crate::error::{Code, Result};
use crate::rules::settings::{self, Mode};
use crate::store::{Change, Fields, Scope, State};
use tidelog_proto_kafka::acl::Operation;

impl Call<'_> {
    pub async fn config(&self, subject: Option<&str>) -> Result<String> {
        let scope = &scope(subject)?;
        match self.request.method {
            "GET" => {
                self.prepare_read("GetConfig", scope).await?;
                let state = self.store.state();
                match (scope, state.configs.get(scope)) {
                    _ if self.inherits(scope) => json(&settings::effective_config(&state, scope)),
                    (_, Some(own)) => json(own),
                    (name, None) => Err(Code::ConfigNotFound.error(format!(
                        "Subject '{}' does not have subject-level compatibility configured",
                        name.as_deref().unwrap_or_default()
                    ))),
                }
            }
            "PUT" => {
                let request: Fields = self.body()?;
                let decide = |state: &State| settings::set_config(state, scope, &request);
                self.alter("SetConfig", scope, decide).await
            }
            "DELETE" => {
                let decide = |state: &State| settings::delete_config(state, scope);
                self.alter("DeleteConfig", scope, decide).await
            }
            method => Err(method_not_allowed(method)),
        }
    }

    pub async fn mode(&self, subject: Option<&str>) -> Result<String> {
        let scope = &scope(subject)?;
        match self.request.method {
            "GET" => {
                self.prepare_read("GetMode", scope).await?;
                let state = self.store.state();
                if !self.inherits(scope) && !state.modes.contains_key(scope) {
                    return Err(Code::ModeNotFound.error(format!(
                        "Subject '{}' does not have subject-level mode configured",
                        scope.as_deref().unwrap_or_default()
                    )));
                }
                json(&Mode::of(&state, scope).to_fields())
            }
            "PUT" => {
                let (mode, force) = (Mode::parse(&self.body()?)?, self.query.flag("force"));
                if mode == Mode::Import {
                    // An import chooses ids, which all subjects share.
                    self.authorize("SetMode", Operation::AlterConfigs, None)?;
                }
                let decide = |state: &State| settings::set_mode(state, scope, mode, force);
                self.alter("SetMode", scope, decide).await
            }
            "DELETE" => {
                let decide = |state: &State| settings::delete_mode(state, scope);
                self.alter("DeleteMode", scope, decide).await
            }
            method => Err(method_not_allowed(method)),
        }
    }

    fn inherits(&self, scope: &Scope) -> bool {
        scope.is_none() || self.query.flag("defaultToGlobal")
    }

    /// The global settings need no permission, because every subject inherits them.
    async fn prepare_read(&self, api: &str, scope: &Scope) -> Result<()> {
        if let Some(subject) = scope {
            self.authorize(api, Operation::Describe, Some(subject))?;
        }
        Ok(self.store.catch_up().await?)
    }

    async fn alter(
        &self,
        api: &'static str,
        scope: &Scope,
        decide: impl Fn(&State) -> Result<Change<Fields>>,
    ) -> Result<String> {
        let subject = scope.as_deref();
        self.authorize(api, Operation::AlterConfigs, subject)?;
        let is_set = self.request.method == "PUT";
        if let Some(subject) = subject.filter(|_| is_set) {
            check_subject_name(subject)?;
        }
        let verb = if is_set { "set" } else { "delete" };
        let audited = Audited {
            api,
            subject,
            requested: verb.to_owned(),
        };
        let describe = |fields: &Fields| Some(format!("{verb} {}", json(fields).ok()?));
        let decide = || decide(&self.store.state());
        json(&self.write(audited, decide, describe).await?)
    }
}

/// The name of the default context stands for the whole registry.
fn scope(subject: Option<&str>) -> Result<Scope> {
    let name = in_default_context(subject.unwrap_or_default())?;
    Ok((!name.is_empty()).then(|| name.into()))
}
