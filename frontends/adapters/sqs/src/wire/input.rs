//! Typed access to the parameters of a request.

use crate::error::{Error, Result};
use serde_json::Value as Json;
use std::ops::RangeInclusive;

/// The parameters of a request, or a structure among them. The Query protocol has only text, so
/// text is also accepted for a number, and the empty text for an empty collection.
#[derive(Clone, Copy)]
pub struct Input<'a>(pub &'a Json);

fn wrong_type(name: &str, expected: &str) -> Error {
    Error::invalid(format!("The parameter {name} must be {expected}."))
}

impl<'a> Input<'a> {
    pub fn text(self, name: &str) -> Result<Option<&'a str>> {
        match &self.0[name] {
            Json::Null => Ok(None),
            Json::String(text) => Ok(Some(text)),
            _ => Err(wrong_type(name, "a string")),
        }
    }

    pub fn required(self, name: &str) -> Result<&'a str> {
        let text = self.text(name)?.filter(|text| !text.is_empty());
        text.ok_or_else(|| Error::missing(name))
    }

    pub fn number(self, name: &str, range: RangeInclusive<u32>) -> Result<Option<u32>> {
        let text = match &self.0[name] {
            Json::Null => return Ok(None),
            Json::String(text) => text.clone(),
            other => other.to_string(),
        };
        let number = text.parse().ok().filter(|number| range.contains(number));
        number.map(Some).ok_or_else(|| {
            let (low, high) = range.into_inner();
            Error::value(
                name,
                &text,
                &format!("{name} must be >= {low} and <= {high}."),
            )
        })
    }

    pub fn list(self, name: &str) -> Result<Vec<Input<'a>>> {
        match &self.0[name] {
            Json::Array(all) => Ok(all.iter().map(Input).collect()),
            other if other.is_null() || other == "" => Ok(Vec::new()),
            _ => Err(wrong_type(name, "a list")),
        }
    }

    pub fn texts(self, name: &str) -> Result<Vec<&'a str>> {
        let all: Option<_> = self
            .list(name)?
            .iter()
            .map(|each| each.0.as_str())
            .collect();
        all.ok_or_else(|| wrong_type(name, "a list of strings"))
    }

    pub fn map(self, name: &str) -> Result<Vec<(&'a str, Input<'a>)>> {
        match &self.0[name] {
            Json::Object(all) => Ok(all
                .iter()
                .map(|(key, value)| (&**key, Input(value)))
                .collect()),
            other if other.is_null() || other == "" => Ok(Vec::new()),
            _ => Err(wrong_type(name, "a map")),
        }
    }

    pub fn text_map(self, name: &str) -> Result<Vec<(&'a str, &'a str)>> {
        let all = self.map(name)?.into_iter();
        let all: Option<_> = all
            .map(|(key, value)| Some((key, value.0.as_str()?)))
            .collect();
        all.ok_or_else(|| wrong_type(name, "a map of strings"))
    }
}
