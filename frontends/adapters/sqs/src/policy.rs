//! Parses and edits the JSON documents in attributes. Access policies are stored, but only ACLs
//! grant access.

use crate::error::{Error, Result};
use serde_json::{Value as Json, json};

const DOCUMENT_BYTES_MAX: usize = 30 << 10;

/// Parses an attribute that must be a JSON object.
pub fn document(attribute: &str, text: &str) -> Result<Json> {
    let parsed = (text.len() <= DOCUMENT_BYTES_MAX).then(|| serde_json::from_str(text).ok());
    parsed.flatten().map(Json::Object).ok_or_else(|| {
        Error::new("InvalidAttributeValue", format!("Invalid value for the parameter {attribute}. It must be a JSON object of at most {DOCUMENT_BYTES_MAX} bytes."))
    })
}

/// Returns whether two values of an attribute are equal, apart from the formatting of JSON.
pub fn is_same(a: &str, b: &str) -> bool {
    a == b || document("", a).is_ok_and(|a| document("", b) == Ok(a))
}

pub fn statements(policy: &Json) -> Vec<Json> {
    match &policy["Statement"] {
        Json::Null => Vec::new(),
        Json::Array(all) => all.clone(),
        single => vec![single.clone()],
    }
}

/// The statement of an `AddPermission` request.
pub struct Permission<'a> {
    pub label: &'a str,
    pub accounts: Vec<&'a str>,
    /// The prefix of the actions, which is `SQS` or `SNS`.
    pub service: &'a str,
    pub actions: Vec<&'a str>,
    pub resource: &'a str,
}

impl Permission<'_> {
    /// Returns the policy with this statement added, or `None` if the policy already has the label.
    pub fn added_to(&self, mut policy: Json) -> Option<String> {
        let mut all = statements(&policy);
        if all.iter().any(|each| each["Sid"] == self.label) {
            return None;
        }
        let compact = |list: Vec<String>| {
            if list.len() == 1 {
                json!(list[0])
            } else {
                json!(list)
            }
        };
        let accounts = self
            .accounts
            .iter()
            .map(|id| format!("arn:aws:iam::{id}:root"));
        let actions = self
            .actions
            .iter()
            .map(|action| format!("{}:{action}", self.service));
        all.push(json!({
            "Sid": self.label,
            "Effect": "Allow",
            "Principal": { "AWS": compact(accounts.collect()) },
            "Action": compact(actions.collect()),
            "Resource": self.resource,
        }));
        policy["Statement"] = all.into();
        Some(policy.to_string())
    }
}

/// Returns the policy without the statement that has this label, or `None` if there is no such
/// statement.
pub fn without(mut policy: Json, label: &str) -> Option<String> {
    let mut all = statements(&policy);
    all.remove(all.iter().position(|each| each["Sid"] == label)?);
    policy["Statement"] = all.into();
    Some(policy.to_string())
}
