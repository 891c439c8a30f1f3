//! A schema as pages show it.

use crate::console::records::indent::indented;
use crate::console::registry::format_name;
use tidelog_client::schemas::{Definition, Format, Reference};

/// Maximum number of bytes shown of an indented schema.
const SHOWN_BYTES_MAX: usize = 1 << 20;

/// The data for `schema_text.html`.
pub struct SchemaView {
    pub format: &'static str,
    pub text: String,
    /// Whether the text is truncated.
    pub is_cut: bool,
    pub references: Vec<Reference>,
}

impl SchemaView {
    pub fn of(definition: Definition) -> SchemaView {
        let mut text = readable_text(&definition);
        let is_cut = text.len() > SHOWN_BYTES_MAX;
        text.truncate(text.floor_char_boundary(SHOWN_BYTES_MAX));
        SchemaView {
            format: format_name(definition.format),
            text,
            is_cut,
            references: definition.references,
        }
    }
}

/// The registry stores JSON on one line, and Protobuf as its author laid it out.
pub fn readable_text(definition: &Definition) -> String {
    match definition.format {
        Format::Protobuf => definition.text.clone(),
        Format::Avro | Format::Json => indented(&definition.text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_indented_and_truncated_at_the_limit() {
        let view = |format, text: &str| SchemaView::of(Definition::new(format, text));
        assert_eq!(view(Format::Avro, r#"["int"]"#).text, "[\n  \"int\"\n]");
        assert_eq!(view(Format::Protobuf, "message A {}").text, "message A {}");
        let long = view(Format::Json, &format!("\"{}\"", "ä".repeat(1 << 20)));
        assert_eq!((long.text.len(), long.is_cut), (SHOWN_BYTES_MAX - 1, true));
    }
}
