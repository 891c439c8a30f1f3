//! Checks whether a subject would accept a schema. Nothing is registered.

use super::view::readable_text;
use super::{blocking, find_version, subject_url};
use crate::console::{Console, Frame, Notice, PageRequest, Result, Section, render};
use askama::Template;
use axum::extract::{DefaultBodyLimit, Query};
use axum::response::Response;
use axum::routing::get;
use axum::{Form, Router};
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::schemas::limits::SCHEMA_BYTES_MAX;
use tidelog_client::schemas::{CompatibilityCheck, Definition, Format, Registry};

/// Maximum size of the form, in which an encoded byte may take three characters or more.
const FORM_BYTES_MAX: usize = 8 << 20;
/// The formats with their form value and label.
const FORMATS: [(&str, &str); 3] = [
    ("AVRO", "Avro"),
    ("PROTOBUF", "Protobuf"),
    ("JSON", "JSON Schema"),
];

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/ui/schemas/check", get(show_form).post(check))
        .layer(DefaultBodyLimit::max(FORM_BYTES_MAX))
}

#[derive(Deserialize)]
struct SubjectQuery {
    name: String,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct CheckForm {
    format: String,
    schema: String,
    /// A JSON array, as in the REST API.
    references: String,
}

impl CheckForm {
    fn of(definition: Definition) -> CheckForm {
        let indented = readable_text(&definition);
        let references = match definition.references.is_empty() {
            true => String::new(),
            false => serde_json::to_string(&definition.references).unwrap_or_default(),
        };
        CheckForm {
            format: definition.format.as_str().to_owned(),
            // Indentation must not push a schema over the limit of a request.
            schema: match indented.len() <= SCHEMA_BYTES_MAX / 2 {
                true => indented,
                false => definition.text,
            },
            references,
        }
    }

    fn has_format(&self, value: &str) -> bool {
        self.format == value
    }

    fn definition(&self) -> Result<Definition, String> {
        let format = self.format.parse::<Format>();
        let format = format.map_err(|error| error.to_string())?;
        let mut definition = Definition::new(format, self.schema.replace("\r\n", "\n"));
        if !self.references.trim().is_empty() {
            let references = serde_json::from_str(&self.references);
            definition.references =
                references.map_err(|error| format!("the references are invalid: {error}"))?;
        }
        Ok(definition)
    }

    async fn check(
        &self,
        registry: &Registry,
        subject: &str,
    ) -> Result<CompatibilityCheck, String> {
        let definition = self.definition()?;
        let checked = registry.check(subject, None, &definition, false).await;
        checked.map_err(|error| error.to_string())
    }
}

#[derive(Template)]
#[template(path = "schema_check.html")]
struct Page {
    frame: Frame,
    url: String,
    name: String,
    form: CheckForm,
    /// Why the schema is incompatible.
    reasons: Vec<String>,
}

impl Page {
    fn new(request: &PageRequest, name: String, form: CheckForm) -> Page {
        Page {
            frame: request.frame(Section::Schemas, format!("Check a schema for {name}")),
            url: subject_url(&name),
            name,
            form,
            reasons: Vec::new(),
        }
    }
}

/// The form begins with the latest version, because a new one is usually an edit of it.
async fn show_form(request: PageRequest, Query(query): Query<SubjectQuery>) -> Result<Response> {
    let latest = find_version(&request.registry()?, &query.name, None).await?;
    let form = blocking(move || CheckForm::of(latest.definition)).await?;
    render(&request, &Page::new(&request, query.name, form))
}

async fn check(
    request: PageRequest,
    Query(query): Query<SubjectQuery>,
    Form(form): Form<CheckForm>,
) -> Result<Response> {
    let checked = form.check(&request.registry()?, &query.name).await;
    let mut page = Page::new(&request, query.name, form);
    let (is_success, text) = match checked {
        Ok(checked) if checked.is_compatible => {
            let text = "The schema is compatible. Nothing was registered.";
            (true, text.to_owned())
        }
        Ok(checked) => {
            page.reasons = checked.messages;
            (false, "The subject would reject this schema.".to_owned())
        }
        Err(reason) => (false, format!("The schema was not checked: {reason}")),
    };
    page.frame.notice = Some(Notice { is_success, text });
    render(&request, &page)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_client::schemas::Reference;

    #[test]
    fn a_schema_and_its_references_round_trip_through_the_form() {
        let text = "import \"m.proto\";\nmessage A {}";
        let definition = Definition::new(Format::Protobuf, text).with_reference(Reference {
            name: "m.proto".to_owned(),
            subject: "a/b: \"c\"".to_owned(),
            version: 2,
        });
        let mut form = CheckForm::of(definition.clone());
        form.schema = form.schema.replace('\n', "\r\n");
        assert_eq!(form.definition(), Ok(definition));
        form.references = "m.proto".to_owned();
        let reason = form.definition().expect_err("not JSON");
        assert!(reason.starts_with("the references"), "{reason}");
    }
}
