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
    /// Compares the confirmation with the change's present plan. A harmless change needs none.
    ///
    /// # Errors
    /// Returns a sentence for the user, which belongs above the new preview.
    pub fn check(&self, plan: &Plan, name: &str) -> Result<(), String> {
        if !self.plan.is_empty() && !plan.is_covered_by(&self.plan) {
            return Err(format!(
                "Nothing was changed: {name} was recreated, or the change now affects more than \
                 its preview said. This is the new preview."
            ));
        }
        if plan.is_harmful() && (self.plan.is_empty() || self.name.trim() != name.trim()) {
            return Err(format!(
                "Nothing was changed: to confirm, type the name, {name}."
            ));
        }
        Ok(())
    }
}
