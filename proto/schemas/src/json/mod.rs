//! JSON that keeps the order of members and the digits of numbers, with limited nesting.
//!
//! `serde_json` keeps both only with features that would change it for the whole workspace.

mod decimal;
pub mod hash;
mod mismatch;
mod reader;
mod writer;

pub use decimal::{Decimal, with_point};
pub use mismatch::{Allowance, Budget, Mismatch, path};
pub use reader::{Reader, Syntax, SyntaxError, Token};
pub use writer::{Numbers, Style, write_string};

use crate::error::{CodecError, SchemaError};
use crate::limits::JSON_BYTES_MAX;
use std::collections::BTreeSet;

/// A JSON value.
#[derive(Debug, Clone)]
pub enum Json {
    Null,
    Bool(bool),
    /// The number as it was written.
    Number(Box<str>),
    String(Box<str>),
    Array(Box<[Json]>),
    Object(Box<Object>),
}

impl Json {
    /// Parses a complete text.
    pub fn parse(text: &str, syntax: Syntax) -> Result<Json, SyntaxError> {
        let mut reader = Reader::new(text, syntax);
        let value = Json::read(&mut reader)?;
        reader.finish()?;
        Ok(value)
    }

    /// Parses the JSON form of a record.
    pub fn parse_record(text: &str) -> Result<Json, CodecError> {
        if text.len() > JSON_BYTES_MAX {
            return Err(CodecError(format!(
                "the JSON has {} bytes, and the limit is {JSON_BYTES_MAX}",
                text.len()
            )));
        }
        Ok(Json::parse(text, Syntax::Standard)?)
    }

    /// Rejects a text in which an object has a key twice, because parsers disagree about its value.
    pub fn check_unique_keys(text: &str) -> Result<(), CodecError> {
        fn check(reader: &mut Reader<'_>) -> Result<(), CodecError> {
            match reader.value()? {
                Token::Array => {
                    while reader.has_item()? {
                        check(reader)?;
                    }
                }
                Token::Object => {
                    let mut keys = BTreeSet::new();
                    while let Some(key) = reader.key()? {
                        if let Some(key) = keys.replace(key) {
                            return Err(CodecError(format!(
                                "the key \"{}\" is repeated",
                                excerpt(&key)
                            )));
                        }
                        check(reader)?;
                    }
                }
                _ => {}
            }
            Ok(())
        }
        check(&mut Reader::new(text, Syntax::Standard))
    }

    fn read(reader: &mut Reader<'_>) -> Result<Json, SyntaxError> {
        Ok(match reader.value()? {
            Token::Null => Json::Null,
            Token::Bool(value) => Json::Bool(value),
            Token::Number(text) => Json::Number(text.into()),
            Token::String(text) => Json::String(text.into()),
            Token::Array => {
                let mut items = Vec::new();
                while reader.has_item()? {
                    items.push(Json::read(reader)?);
                }
                Json::Array(items.into())
            }
            Token::Object => {
                let mut members = Vec::new();
                while let Some(key) = reader.key()? {
                    members.push((key.into(), Json::read(reader)?));
                }
                Json::Object(Box::new(Object::new(members)))
            }
        })
    }

    pub fn as_str(&self) -> Option<&str> {
        match self {
            Json::String(text) => Some(text),
            _ => None,
        }
    }

    pub fn as_bool(&self) -> Option<bool> {
        match self {
            Json::Bool(value) => Some(*value),
            _ => None,
        }
    }

    /// The value of a number without a fraction or an exponent, if it is in the range of `T`.
    pub fn as_integer<T: TryFrom<i64>>(&self) -> Option<T> {
        match self {
            Json::Number(text) => T::try_from(text.parse().ok()?).ok(),
            _ => None,
        }
    }

    pub fn as_decimal(&self) -> Option<Decimal> {
        match self {
            Json::Number(text) => Some(Decimal::new(text)),
            _ => None,
        }
    }

    pub fn as_array(&self) -> Option<&[Json]> {
        match self {
            Json::Array(items) => Some(items),
            _ => None,
        }
    }

    pub fn as_object(&self) -> Option<&Object> {
        match self {
            Json::Object(object) => Some(object),
            _ => None,
        }
    }

    /// The items of an array that holds only strings.
    pub fn as_strings(&self) -> Option<Vec<&str>> {
        self.as_array()?.iter().map(Json::as_str).collect()
    }

    /// The member of an object.
    pub fn get(&self, key: &str) -> Option<&Json> {
        self.as_object()?.get(key)
    }

    /// Identifies this value among all that exist, as the key of a cache.
    pub fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    /// A short description for an error message.
    pub fn describe(&self) -> String {
        match self {
            Json::Null => "null".to_owned(),
            Json::Bool(value) => value.to_string(),
            Json::Number(text) => excerpt(text),
            Json::String(text) => format!("\"{}\"", excerpt(text)),
            Json::Array(_) => "an array".to_owned(),
            Json::Object(_) => "an object".to_owned(),
        }
    }
}

/// The members of an object, in their original order.
#[derive(Debug, Clone, Default)]
pub struct Object {
    members: Vec<(Box<str>, Json)>,
    /// The positions of the members, ordered by key.
    sorted: Vec<usize>,
}

impl Object {
    /// A repeated key keeps its first position and its last value, as in Java and JavaScript.
    pub fn new(mut members: Vec<(Box<str>, Json)>) -> Object {
        let mut sorted: Vec<usize> = (0..members.len()).collect();
        sorted.sort_by_key(|&position| &members[position].0);
        let mut repeated = Vec::new();
        sorted.dedup_by(|later, first| {
            let is_repeated = members[*later].0 == members[*first].0;
            if is_repeated {
                members.swap(*later, *first);
                repeated.push(*later);
            }
            is_repeated
        });
        if repeated.is_empty() {
            return Object { members, sorted };
        }
        repeated.sort_unstable();
        let members = members.into_iter().enumerate();
        let kept = members.filter(|(position, _)| repeated.binary_search(position).is_err());
        Object::new(kept.map(|(_, member)| member).collect())
    }

    pub fn len(&self) -> usize {
        self.members.len()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub fn get(&self, key: &str) -> Option<&Json> {
        let compare = |&position: &usize| (*self.members[position].0).cmp(key);
        let found = self.sorted.binary_search_by(compare).ok()?;
        Some(&self.members[self.sorted[found]].1)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Json)> {
        self.members.iter().map(|(key, value)| (&**key, value))
    }

    /// The members, ordered by key.
    pub fn sorted(&self) -> impl Iterator<Item = (&str, &Json)> {
        let members = self.sorted.iter().map(|&position| &self.members[position]);
        members.map(|(key, value)| (&**key, value))
    }
}

/// The beginning of a user's text, with control characters escaped, for an error message.
pub fn excerpt(text: &str) -> String {
    const CHARACTERS_MAX: usize = 100;
    let mut characters = text.chars();
    let mut shown = String::new();
    for character in characters.by_ref().take(CHARACTERS_MAX) {
        if character.is_control() {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    if characters.next().is_some() {
        shown.push_str("...");
    }
    shown
}

/// Says in an error that it concerns a referenced schema.
pub fn in_dependency(error: SchemaError, name: &str) -> SchemaError {
    let place = |message| format!("in the reference {}: {message}", excerpt(name));
    match error {
        SchemaError::Invalid(message) => SchemaError::Invalid(place(message)),
        SchemaError::TooLarge(message) => SchemaError::TooLarge(place(message)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_repeated_key_keeps_its_first_position_and_its_last_value() {
        let json = Json::parse(r#"{"b":1,"a":2,"b":3,"c":4,"b":5}"#, Syntax::Standard);
        let text = json.expect("valid").text(Style::VERBATIM);
        assert_eq!(text, r#"{"b":5,"a":2,"c":4}"#);
    }

    #[test]
    fn an_excerpt_is_short_and_has_no_control_characters() {
        assert_eq!(excerpt("é\x1b[0m\n"), "é\\u{1b}[0m\\n");
        assert_eq!(excerpt(&"é".repeat(101)), "é".repeat(100) + "...");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5_000))]

        #[test]
        fn the_parser_agrees_with_serde_json(parts in prop::collection::vec(
            prop::sample::select(&[
                "[", "]", "{", "}", ",", ":", "\"", "\"a\"", "\"a\":", "0", "1", "-", ".", "e-", " ",
                "null", "true", "\\", "\\n", "\\u00e9", "\\ud83d", "\\ude00", "\n", "é", "[1]", "/",
            ][..]),
            0..7,
        ), frame in prop::sample::select(&["@", "[@]", "{@}", "\"@\"", "{\"a\":@}"][..])) {
            let text = frame.replace('@', &parts.concat());
            let read = |text: &str| serde_json::from_str::<serde_json::Value>(text).ok();
            let ours = Json::parse(&text, Syntax::Standard).ok();
            prop_assert_eq!(ours.is_some(), read(&text).is_some(), "{}", text);
            prop_assert_eq!(ours.and_then(|json| read(&json.text(Style::VERBATIM))), read(&text));
        }
    }
}
