//! Parses and evaluates the conditions that a filter policy puts on one value.

use crate::error::{Error, Result};
use serde_json::Value as Json;
use std::collections::HashSet;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::ops::RangeBounds as _;
use tidelog_messaging::filter::{Pattern, PatternPart};
use tidelog_values::hosts;

const OPERATORS: [&str; 8] = [
    "anything-but",
    "cidr",
    "equals-ignore-case",
    "exists",
    "numeric",
    "prefix",
    "suffix",
    "wildcard",
];

pub enum Condition {
    /// The value equals this string, boolean or null.
    Equal(Json),
    Range(Bound<f64>, Bound<f64>),
    Prefix(String),
    Suffix(String),
    /// The value equals this string in any case. The string is stored in lower case.
    EqualIgnoringCase(String),
    Wildcard(Pattern),
    Network(String),
    Exists(bool),
    /// The value is present, is none of the strings, and meets none of the conditions.
    AnythingBut(HashSet<String>, Vec<Condition>),
}

pub fn invalid(reason: &str) -> Error {
    Error::parameter(&format!("FilterPolicy: {reason}"))
}

pub fn has_operator(object: &Json) -> bool {
    OPERATORS.iter().any(|name| object.get(name).is_some())
}

fn only_member(object: &Json) -> Result<(&String, &Json)> {
    let members = object.as_object().filter(|members| members.len() == 1);
    members
        .and_then(|members| members.iter().next())
        .ok_or_else(|| invalid("Only one key allowed in match expression"))
}

fn one_or_many(value: &Json) -> Result<&[Json]> {
    match value {
        Json::Array(all) if all.is_empty() => Err(invalid("Empty arrays are not allowed")),
        Json::Array(all) => Ok(all),
        one => Ok(std::slice::from_ref(one)),
    }
}

impl Condition {
    pub fn parse(value: &Json) -> Result<Condition> {
        match (value, number_of(value)) {
            (_, Some(number)) => Ok(Condition::Range(Included(number), Included(number))),
            (Json::Array(_), _) => Err(invalid(
                "Match value must be String, number, true, false, or null",
            )),
            (Json::Object(_), _) => only_member(value)
                .and_then(|(operator, operand)| Condition::with(operator, operand)),
            _ => Ok(Condition::Equal(value.clone())),
        }
    }

    fn with(operator: &str, operand: &Json) -> Result<Condition> {
        let text = operand.as_str().map(str::to_owned);
        let text =
            text.ok_or_else(|| invalid(&format!("{operator} match pattern must be a string")));
        match operator {
            "prefix" => text.map(Condition::Prefix),
            "suffix" => text.map(Condition::Suffix),
            "equals-ignore-case" => Ok(Condition::EqualIgnoringCase(lower_case(&text?).collect())),
            "wildcard" => wildcard(&text?),
            "cidr" => {
                let network =
                    Some(text?).filter(|text| text.contains('/') && hosts::is_valid(text));
                network
                    .map(Condition::Network)
                    .ok_or_else(|| invalid("Malformed CIDR"))
            }
            "exists" => operand
                .as_bool()
                .map(Condition::Exists)
                .ok_or_else(|| invalid("exists match pattern must be either true or false.")),
            "numeric" => numeric(operand.as_array().map_or(&[], |all| all)),
            "anything-but" => anything_but(operand),
            _ => Err(invalid(&format!("Unrecognized match type {operator}"))),
        }
    }

    /// Returns how many of the policy's combinations the condition counts as.
    pub fn weight(&self) -> usize {
        match self {
            Condition::AnythingBut(_, others) => others.len().max(1),
            _ => 1,
        }
    }

    /// Returns whether a value meets the condition. `None` is an absent value, which differs from
    /// null.
    pub fn matches(&self, value: Option<&Json>) -> bool {
        let Some(value) = value else {
            return matches!(self, Condition::Exists(false));
        };
        match (self, value.as_str()) {
            (Condition::Exists(must_exist), _) => *must_exist,
            (Condition::Equal(expected), _) => value == expected,
            (Condition::Range(low, high), _) => {
                number_of(value).is_some_and(|number| (*low, *high).contains(&number))
            }
            (Condition::AnythingBut(texts, others), text) => {
                !text.is_some_and(|text| texts.contains(text))
                    && !others.iter().any(|other| other.matches(Some(value)))
            }
            (_, None) => false,
            (Condition::Prefix(prefix), Some(text)) => text.starts_with(prefix),
            (Condition::Suffix(suffix), Some(text)) => text.ends_with(suffix),
            (Condition::EqualIgnoringCase(lower), Some(text)) => lower_case(text).eq(lower.chars()),
            (Condition::Wildcard(pattern), Some(text)) => pattern.matches(text),
            (Condition::Network(network), Some(text)) => text
                .parse()
                .is_ok_and(|address| hosts::covers(network, address)),
        }
    }
}

/// Returns a number rounded to five decimal places, which is the precision that SNS compares.
/// Integers stay exact.
fn number_of(value: &Json) -> Option<f64> {
    value
        .as_f64()
        .map(|number| number.trunc() + (number.fract() * 1e5).round() / 1e5)
}

fn lower_case(text: &str) -> impl Iterator<Item = char> {
    text.chars().flat_map(char::to_lowercase)
}

fn wildcard(text: &str) -> Result<Condition> {
    let (mut parts, mut rest) = (Vec::new(), text.chars());
    while let Some(character) = rest.next() {
        parts.push(match character {
            '*' => PatternPart::Many,
            '\\' => match rest.next() {
                Some(escaped @ ('*' | '\\')) => PatternPart::Literal(escaped),
                _ => return Err(invalid("Invalid escape character in a wildcard")),
            },
            _ => PatternPart::Literal(character),
        });
    }
    Pattern::new(parts)
        .map(Condition::Wildcard)
        .map_err(|reason| invalid(&reason))
}

fn anything_but(operand: &Json) -> Result<Condition> {
    let (mut texts, mut others) = (HashSet::new(), Vec::new());
    for excluded in one_or_many(operand)? {
        match excluded {
            Json::String(text) => drop(texts.insert(text.clone())),
            Json::Number(_) => others.push(Condition::parse(excluded)?),
            Json::Object(_) if operand.is_object() => {
                let (operator, operands) = only_member(excluded)?;
                if !matches!(
                    &**operator,
                    "prefix" | "suffix" | "wildcard" | "equals-ignore-case"
                ) {
                    return Err(invalid(&format!(
                        "Unsupported anything-but pattern: {operator}"
                    )));
                }
                for each in one_or_many(operands)? {
                    others.push(Condition::with(operator, each)?);
                }
            }
            _ => {
                return Err(invalid(
                    "anything-but takes strings, numbers or one pattern",
                ));
            }
        }
    }
    Ok(Condition::AnythingBut(texts, others))
}

/// Parses a numeric condition, which is either one comparison, or a lower bound followed by an
/// upper bound.
fn numeric(terms: &[Json]) -> Result<Condition> {
    let bounds = |term: &[Json]| {
        let number = number_of(term.get(1)?)?;
        Some(match term[0].as_str()? {
            "=" => (Included(number), Included(number)),
            "<" => (Unbounded, Excluded(number)),
            "<=" => (Unbounded, Included(number)),
            ">" => (Excluded(number), Unbounded),
            ">=" => (Included(number), Unbounded),
            _ => return None,
        })
    };
    match terms
        .chunks(2)
        .map(bounds)
        .collect::<Option<Vec<_>>>()
        .as_deref()
    {
        Some(&[(low, high)]) => Ok(Condition::Range(low, high)),
        Some(&[(low, Unbounded), (Unbounded, high)]) if terms[1].as_f64() < terms[3].as_f64() => {
            Ok(Condition::Range(low, high))
        }
        _ => Err(invalid(
            "numeric takes an operator and a number, or a lower and then a higher bound",
        )),
    }
}
