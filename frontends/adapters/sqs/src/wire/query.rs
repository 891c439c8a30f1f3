//! Translates the form parameters of the Query protocol, such as `Attribute.1.Name`, to JSON.

use super::{PARAMETERS_MAX, too_many_parameters};
use crate::error::{Api, Error, Result};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};
use serde_json::Value as Json;

/// The maximum number of parts of a parameter's name. The longest names, those of `PublishBatch`,
/// have eight.
const DEPTH_MAX: usize = 8;
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

pub type Pairs = Vec<(String, String)>;

/// Percent-encodes all but the unreserved characters of RFC 3986.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

fn malformed(reason: &str) -> Error {
    Error::new("MalformedQueryString", reason)
}

fn decode(bytes: &[u8]) -> Result<String> {
    let spaced: Vec<u8> = bytes
        .iter()
        .map(|&byte| if byte == b'+' { b' ' } else { byte })
        .collect();
    String::from_utf8(percent_decode(&spaced).collect())
        .map_err(|_| malformed("A parameter is not UTF-8."))
}

/// Decodes a form, or the query of a URL.
pub fn pairs(form: &[u8]) -> Result<Pairs> {
    let mut all = Vec::new();
    for pair in form
        .split(|byte| *byte == b'&')
        .filter(|pair| !pair.is_empty())
    {
        if all.len() == PARAMETERS_MAX {
            return Err(too_many_parameters());
        }
        let mut parts = pair.splitn(2, |byte| *byte == b'=');
        let mut next = || decode(parts.next().unwrap_or_default());
        all.push((next()?, next()?));
    }
    Ok(all)
}

pub fn find<'a>(pairs: &'a [(String, String)], name: &str) -> Option<&'a str> {
    pairs
        .iter()
        .find(|(other, _)| other == name)
        .map(|(_, value)| &**value)
}

pub fn to_json(api: Api, pairs: Pairs) -> Result<Json> {
    let mut root = Json::Null;
    for (name, value) in pairs {
        let conflict = || {
            malformed(&format!(
                "The parameter {name} is repeated or nested too deeply."
            ))
        };
        let mut node = &mut root;
        for (depth, part) in name.split('.').enumerate() {
            if depth == DEPTH_MAX || node.is_string() {
                return Err(conflict());
            }
            node = &mut node[part];
        }
        if !node.is_null() && *node != value {
            return Err(conflict());
        }
        *node = value.into();
    }
    reshape(api, root)
}

/// Converts the collections in a tree of parameters to their JSON form. SNS wraps a collection in
/// `member` or `entry`, and SQS names it after its elements.
fn reshape(api: Api, node: Json) -> Result<Json> {
    let Json::Object(members) = node else {
        return Ok(node);
    };
    let mut shaped = serde_json::Map::new();
    for (name, value) in members {
        let (name, value) = match (api, &*name) {
            (Api::Sns, "member") => return list(api, value).map(Json::Array),
            (Api::Sns, "entry") => return map(api, value),
            (Api::Sqs, "Attribute" | "MessageAttribute" | "MessageSystemAttribute" | "Tag") => {
                (name + "s", map(api, value)?)
            }
            (
                Api::Sqs,
                "AttributeName"
                | "MessageAttributeName"
                | "MessageSystemAttributeName"
                | "TagKey"
                | "AWSAccountId",
            ) => (name + "s", list(api, value)?.into()),
            (Api::Sqs, "ActionName") => ("Actions".to_owned(), list(api, value)?.into()),
            (Api::Sqs, _) if name.ends_with("BatchRequestEntry") => {
                ("Entries".to_owned(), list(api, value)?.into())
            }
            _ => (name, reshape(api, value)?),
        };
        shaped.insert(name, value);
    }
    Ok(shaped.into())
}

/// Converts numbered parameters to a list. A single element needs no index.
fn list(api: Api, node: Json) -> Result<Vec<Json>> {
    match node {
        Json::Object(all) if all.keys().all(|index| index.parse::<u32>().is_ok()) => {
            let mut all: Vec<_> = all.into_iter().collect();
            all.sort_by_key(|(index, _)| index.parse::<u32>().ok());
            all.into_iter()
                .map(|(_, element)| reshape(api, element))
                .collect()
        }
        single if single == "" => Ok(Vec::new()),
        single => Ok(vec![reshape(api, single)?]),
    }
}

fn map(api: Api, node: Json) -> Result<Json> {
    let pair = |mut entry: Json| {
        let mut take = |name: &&str| entry.as_object_mut()?.remove(*name);
        let Some(Json::String(key)) = ["Name", "Key", "key"].iter().find_map(&mut take) else {
            return Err(malformed("An entry of a map has no name."));
        };
        Ok((
            key,
            ["Value", "value"]
                .iter()
                .find_map(take)
                .unwrap_or_else(|| "".into()),
        ))
    };
    list(api, node)?.into_iter().map(pair).collect()
}
