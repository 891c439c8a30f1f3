//! Binds the confirmation of a change to the plan that its preview has shown.

use serde::Deserialize;
use tidelog_ops::plan::Plan;

/// The fields that the macro `confirmation` of `parts.html` adds to a form.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Confirmation {
    /// The resource's name, as the user has typed it.
    name: String,
    /// The token of the plan that the user has seen.
    plan: String,
}

impl Confirmation {
    /// Reads the fields of a form that has repeated ones.
    pub fn read(fields: &[(String, String)]) -> Confirmation {
        let field = |name: &str| fields.iter().find(|it| it.0 == name).map(|it| it.1.clone());
        Confirmation {
            name: field("name").unwrap_or_default(),
            plan: field("plan").unwrap_or_default(),
        }
    }

    /// Compares the confirmation with the change's present plan. A harmless change needs none.
    ///
    /// # Errors
    /// Returns a sentence for the user, which belongs above the new preview.
    pub fn check(&self, plan: &Plan, name: &str) -> Result<(), String> {
        if !self.plan.is_empty() {
            self.check_plan(plan, name)?;
        }
        if plan.is_harmful() && (self.plan.is_empty() || !typable(&self.name).eq(typable(name))) {
            return Err(format!(
                "Nothing was changed: to confirm, type the name, {name}."
            ));
        }
        Ok(())
    }

    /// Like [`Confirmation::check`], for a change that destroys no record and needs no typed name.
    ///
    /// # Errors
    /// Returns a sentence for the user, which belongs above the new preview.
    pub fn check_plan(&self, plan: &Plan, name: &str) -> Result<(), String> {
        plan.is_covered_by(&self.plan).then_some(()).ok_or_else(|| {
            format!(
                "Nothing was changed: {name} was recreated, or the change now affects more than \
                 its preview said. This is the new preview."
            )
        })
    }

    /// Like [`Confirmation::check`], and also refuses a change whose plan has failed.
    ///
    /// # Errors
    /// Returns a sentence for the user.
    pub fn accept(&self, planned: tidelog_client::Result<Plan>, name: &str) -> Result<(), String> {
        self.check(
            &planned.map_err(|error| format!("Nothing was changed: {error}."))?,
            name,
        )
    }
}

/// A text input cannot hold a line break, and a page shows several spaces as one.
fn typable(name: &str) -> impl Iterator<Item = char> {
    name.chars()
        .filter(|it| !it.is_whitespace() && !it.is_control())
}

/// A plan, or the sentence that says why the change is not possible.
pub type Preview = Result<Plan, String>;

pub fn refusal(error: tidelog_client::Error) -> String {
    format!("Not possible: {error}.")
}
