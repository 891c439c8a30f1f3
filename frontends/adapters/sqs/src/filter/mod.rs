//! The filter policies of SNS.
//!
//! A policy is matched against a JSON document, which is either the message's body or its
//! attributes. A policy has at most 150 conditions, and each of them reads each part of the
//! document at most once.

mod condition;
#[cfg(test)]
mod tests;

use crate::error::{Error, Result};
use crate::message::{Attribute, Content, MESSAGE_BYTES_MAX};
use crate::policy;
use condition::{Condition, invalid};
use serde_json::Value as Json;

const KEYS_MAX: usize = 5;
const COMBINATIONS_MAX: usize = 150;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Scope {
    Attributes,
    Body,
}

impl Scope {
    /// Returns the scope for a value of `FilterPolicyScope`.
    pub fn named(name: &str) -> Scope {
        if name == "MessageBody" {
            Scope::Body
        } else {
            Scope::Attributes
        }
    }
}

pub struct FilterPolicy {
    scope: Scope,
    rules: Vec<Rule>,
}

/// One rule of an object in a policy. The object matches if all of its rules do.
enum Rule {
    /// The member with this name meets one of the conditions.
    Key(String, Vec<Condition>),
    Nested(String, Vec<Rule>),
    Or(Vec<Vec<Rule>>),
}

impl FilterPolicy {
    pub fn parse(scope: Scope, text: &str) -> Result<FilterPolicy> {
        let rules = parse_rules(scope, &policy::document("FilterPolicy", text)?)?;
        match cost(&rules, 1) {
            (keys, _) if keys > KEYS_MAX => {
                Err(invalid("Filter policy can not have more than 5 keys"))
            }
            (_, combinations) if combinations > COMBINATIONS_MAX => {
                Err(invalid("Filter policy is too complex"))
            }
            _ => Ok(FilterPolicy { scope, rules }),
        }
    }

    pub fn matches(&self, content: &Content) -> bool {
        let document = match self.scope {
            _ if self.rules.is_empty() => return true,
            Scope::Attributes => {
                let all = content.attributes.iter();
                all.filter_map(|(name, attribute)| Some((name, value_of(attribute)?)))
                    .collect()
            }
            Scope::Body => parse_document(&content.body).unwrap_or_default(),
        };
        document.is_object() && matches(&self.rules, &document)
    }
}

/// Parses a text as JSON, unless it is larger than SNS allows. Other protocols can publish far
/// larger messages, whose trees would take too much memory.
fn parse_document(text: &str) -> Option<Json> {
    (text.len() <= MESSAGE_BYTES_MAX as usize).then(|| serde_json::from_str(text).ok())?
}

/// Returns the value of an attribute for matching, or `None` for a binary attribute, which SNS
/// ignores.
fn value_of(attribute: &Attribute) -> Option<Json> {
    match attribute.base_type() {
        "Binary" => None,
        "Number" => attribute.text().parse::<f64>().ok().map(Json::from),
        _ if attribute.data_type == "String.Array" => parse_document(&attribute.text()),
        _ => Some(attribute.text().into()),
    }
}

fn parse_rules(scope: Scope, object: &Json) -> Result<Vec<Rule>> {
    let is_filled = |value: &Json| value.as_object().is_some_and(|members| !members.is_empty());
    let is_alternative = |value: &Json| is_filled(value) && !condition::has_operator(value);
    let parse = |(name, value): (&String, &Json)| match value {
        Json::Array(all) if all.is_empty() => Err(invalid("Empty arrays are not allowed")),
        Json::Array(all) if name == "$or" && all.len() > 1 && all.iter().all(is_alternative) => all
            .iter()
            .map(|each| parse_rules(scope, each))
            .collect::<Result<_>>()
            .map(Rule::Or),
        Json::Array(all) => Ok(Rule::Key(
            name.clone(),
            all.iter().map(Condition::parse).collect::<Result<_>>()?,
        )),
        Json::Object(_) if scope == Scope::Attributes => Err(Error::parameter(
            "Filter policy scope MessageAttributes does not support nested filter policy",
        )),
        _ if is_filled(value) => Ok(Rule::Nested(name.clone(), parse_rules(scope, value)?)),
        _ => Err(invalid(&format!(
            "\"{name}\" must be an object or an array"
        ))),
    };
    object
        .as_object()
        .into_iter()
        .flatten()
        .map(parse)
        .collect()
}

/// Returns the number of keys of the largest alternative, and the number of combinations. A nested
/// value counts once for each level.
fn cost(rules: &[Rule], depth: usize) -> (usize, usize) {
    let of_rule = |rule: &Rule| match rule {
        Rule::Key(_, conditions) => (
            1,
            conditions.iter().map(Condition::weight).sum::<usize>() * depth,
        ),
        Rule::Nested(_, rules) => cost(rules, depth + 1),
        Rule::Or(all) => all
            .iter()
            .map(|rules| cost(rules, depth))
            .fold((0, 0), |a, b| (b.0.max(a.0), b.1.saturating_add(a.1))),
    };
    rules
        .iter()
        .map(of_rule)
        .fold((0, 1), |a, b| (a.0 + b.0, b.1.saturating_mul(a.1)))
}

/// Applies `test` to a value. An array matches if one of its elements does, and an empty array is
/// like an absent member.
fn any_element(value: Option<&Json>, test: &dyn Fn(Option<&Json>) -> bool) -> bool {
    match value {
        Some(Json::Array(all)) if all.is_empty() => test(None),
        Some(Json::Array(all)) => all.iter().any(|each| any_element(Some(each), test)),
        _ => test(value),
    }
}

fn matches(rules: &[Rule], object: &Json) -> bool {
    rules.iter().all(|rule| match rule {
        Rule::Key(name, conditions) => any_element(object.get(name), &|value| {
            let leaf = value.filter(|value| !value.is_object());
            conditions.iter().any(|condition| condition.matches(leaf))
        }),
        Rule::Nested(name, rules) => any_element(object.get(name), &|value| {
            matches(rules, value.unwrap_or(&Json::Null))
        }),
        Rule::Or(all) => all.iter().any(|rules| matches(rules, object)),
    })
}
