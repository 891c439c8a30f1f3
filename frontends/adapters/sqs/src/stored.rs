//! The attributes, tags and state that the adapter keeps in the catalog entry of a queue, a topic
//! or a subscription.

use crate::error::{Error, Result};
use std::collections::BTreeMap;
use tidelog_messaging::catalog::Queue;
use tidelog_messaging::{Table, Value};

pub const ATTRIBUTES: &str = "aws.attributes";
const TAGS: &str = "aws.tags";
const STATE: &str = "aws.state";
const TAGS_MAX: usize = 50;

pub type Texts = BTreeMap<String, String>;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Stored {
    /// The attributes as clients have set them.
    pub attributes: Texts,
    pub tags: Texts,
    /// The adapter's own state, which is never shown to clients.
    pub state: Texts,
}

fn section<'a>(attributes: &'a Table, name: &str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let table = match attributes.iter().find(|(other, _)| other == name) {
        Some((_, Value::Table(table))) => &table[..],
        _ => &[],
    };
    table
        .iter()
        .filter_map(|(key, value)| Some((&**key, value.as_str()?)))
}

/// Returns one attribute of an entry, without copying the others.
pub fn attribute<'a>(entry: &'a Queue, name: &str) -> Option<&'a str> {
    attribute_in(&entry.definition.attributes, name)
}

pub fn attribute_in<'a>(attributes: &'a Table, name: &str) -> Option<&'a str> {
    section(attributes, ATTRIBUTES)
        .find(|(key, _)| *key == name)
        .map(|(_, value)| value)
}

pub fn state<'a>(entry: &'a Queue, name: &str) -> Option<&'a str> {
    section(&entry.definition.attributes, STATE)
        .find(|(key, _)| *key == name)
        .map(|(_, value)| value)
}

pub fn number(entry: &Queue, name: &str) -> Option<u32> {
    attribute(entry, name)?.parse().ok()
}

pub fn is_on(entry: &Queue, name: &str) -> bool {
    attribute(entry, name) == Some("true")
}

/// Returns the canonical form of a boolean attribute, or `None` if the value is not a boolean.
pub fn boolean(value: &str) -> Option<String> {
    Some(value.to_ascii_lowercase()).filter(|value| value == "true" || value == "false")
}

impl Stored {
    pub fn of(entry: &Queue) -> Stored {
        let read = |name| {
            section(&entry.definition.attributes, name)
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect()
        };
        Stored {
            attributes: read(ATTRIBUTES),
            tags: read(TAGS),
            state: read(STATE),
        }
    }

    /// Returns `table` with these attributes, tags and state. The values that other adapters have
    /// stored in it are kept.
    pub fn merged_into(self, table: &[(String, Value)]) -> Table {
        let mut table = table.to_vec();
        for (name, texts) in [
            (ATTRIBUTES, self.attributes),
            (TAGS, self.tags),
            (STATE, self.state),
        ] {
            table.retain(|(other, _)| other != name);
            if !texts.is_empty() {
                let values = texts
                    .into_iter()
                    .map(|(key, value)| (key, Value::text(value)));
                table.push((name.to_owned(), Value::Table(values.collect())));
            }
        }
        table
    }

    /// Returns an attribute, or the empty text if it is not set.
    pub fn get(&self, name: &str) -> &str {
        self.attributes.get(name).map_or("", |value| value)
    }

    /// Sets an attribute. The empty text removes it.
    pub fn set(&mut self, name: &str, value: &str) {
        match value {
            "" => self.attributes.remove(name),
            _ => self.attributes.insert(name.to_owned(), value.to_owned()),
        };
    }

    pub fn add_defaults(&mut self, defaults: &[(&str, &str)]) {
        for &(name, value) in defaults {
            self.attributes
                .entry(name.to_owned())
                .or_insert_with(|| value.to_owned());
        }
    }

    pub fn add_tags(&mut self, tags: &[(&str, &str)], too_many: Error) -> Result<()> {
        for &(key, value) in tags {
            if !(1..=128).contains(&key.chars().count()) || value.chars().count() > 256 {
                return Err(Error::invalid(
                    "A tag's key must have 1 to 128 characters, and its value at most 256.",
                ));
            }
            self.tags.insert(key.to_owned(), value.to_owned());
        }
        if self.tags.len() > TAGS_MAX {
            Err(too_many)
        } else {
            Ok(())
        }
    }
}
