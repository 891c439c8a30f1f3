//! Reads a schema from a file or from standard input.

use super::selector::Selector;
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use serde_json::Value;
use std::fs::File;
use std::io::{IsTerminal, Read, stdin};
use std::path::{Path, PathBuf};
use tidelog_client::schemas::limits::SCHEMA_BYTES_MAX;
use tidelog_client::schemas::{Definition, Format, Reference, Version};

/// UTF-16 with CRLF takes up to four bytes for a byte of text.
const FILE_BYTES_MAX: usize = 4 * SCHEMA_BYTES_MAX;

#[derive(Debug, Args)]
pub struct Source {
    /// Schema file; without it, or with -, standard input is read
    file: Option<PathBuf>,
    /// Schema type; by default the file's extension decides: .avsc, .proto or .json
    #[arg(long = "type", value_name = "avro|protobuf|json")]
    format: Option<Format>,
    /// A registered schema that this one uses. NAME is the full name (Avro), the import path
    /// (Protobuf) or the $ref (JSON Schema). Can be repeated
    #[arg(long, value_name = "NAME=SUBJECT:VERSION", value_parser = reference)]
    reference: Vec<Reference>,
    /// Normalize the schema, so that the order of its properties makes no difference
    #[arg(long)]
    pub normalize: bool,
}

fn reference(text: &str) -> Result<Reference, String> {
    let (name, selector) = text.rsplit_once('=').unwrap_or_default();
    match selector.parse() {
        Ok(Selector {
            subject,
            version: Some(Version::Number(version)),
        }) if !name.is_empty() => Ok(Reference {
            name: name.to_owned(),
            subject,
            version,
        }),
        _ => Err("expected NAME=SUBJECT:VERSION, such as money.proto=money:1".to_owned()),
    }
}

impl Source {
    pub fn read(&self) -> Result<Definition> {
        let path = self.file.as_deref().filter(|path| *path != Path::new("-"));
        let origin = path.map_or("standard input".to_owned(), |path| {
            path.display().to_string()
        });
        let format = self.format.or_else(|| format_of(path?)).with_context(|| {
            format!("cannot tell the schema type of {origin}; add --type avro, protobuf or json")
        })?;
        let text = match path {
            Some(path) => File::open(path).map_err(Into::into).and_then(read_text),
            None => {
                if stdin().is_terminal() {
                    eprintln!("tidelog: enter the schema; press Ctrl-D to finish");
                }
                read_text(stdin())
            }
        };
        let text = text.with_context(|| format!("read {origin}"))?;
        if self.format.is_none() && format == Format::Json && looks_like_avro(&text) {
            bail!("{origin} looks like an Avro schema, not a JSON schema; add --type avro");
        }
        let mut definition = Definition::new(format, text);
        definition.references.clone_from(&self.reference);
        Ok(definition)
    }
}

fn format_of(path: &Path) -> Option<Format> {
    match &*path.extension()?.to_str()?.to_ascii_lowercase() {
        "avsc" | "avro" => Some(Format::Avro),
        "proto" => Some(Format::Protobuf),
        "json" => Some(Format::Json),
        _ => None,
    }
}

fn looks_like_avro(text: &str) -> bool {
    let schema: Value = serde_json::from_str(text).unwrap_or_default();
    matches!(schema["type"].as_str(), Some("record" | "enum" | "fixed"))
}

fn read_text(input: impl Read) -> Result<String> {
    let too_large = || format!("the schema exceeds the limit of {SCHEMA_BYTES_MAX} bytes");
    let mut bytes = Vec::new();
    input
        .take(FILE_BYTES_MAX as u64 + 1)
        .read_to_end(&mut bytes)?;
    ensure!(bytes.len() <= FILE_BYTES_MAX, too_large());
    let text = tidelog_values::text::decode(&bytes)?;
    ensure!(text.len() <= SCHEMA_BYTES_MAX, too_large());
    ensure!(!text.trim().is_empty(), "the schema is empty");
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_needs_a_name_a_subject_and_a_number() {
        let parsed = reference("https://a/b?c=d=urn:money:3").unwrap();
        let parts = (&*parsed.name, &*parsed.subject, parsed.version);
        assert_eq!(parts, ("https://a/b?c=d", "urn:money", 3));
        for wrong in ["a", "a:1", "a=b", "=b:1", "a=b:latest"] {
            reference(wrong).unwrap_err();
        }
    }

    #[test]
    fn endless_and_empty_input_is_rejected() {
        let endless = read_text(std::io::repeat(b' ')).unwrap_err();
        assert!(endless.to_string().contains("limit"), "{endless}");
        read_text(&b"\xef\xbb\xbf\r\n"[..]).unwrap_err();
    }
}
