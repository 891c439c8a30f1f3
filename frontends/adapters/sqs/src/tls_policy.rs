//! The one statement of access policies that Tidelog enforces: the `Deny` for requests without TLS.
//!
//! An entry's state lists the denied actions, so that a request need not parse the policy.

use crate::context::Call;
use crate::error::{Error, Result};
use crate::policy::{document, statements};
use crate::stored::{self, Stored};
use serde_json::Value as Json;
use tidelog_messaging::catalog::Queue;

/// The key in an entry's state that has the patterns of the actions that need TLS, in lower case
/// and separated by spaces.
const TLS_ACTIONS: &str = "TlsActions";
const PATTERN_BYTES_MAX: usize = 64;
const PATTERNS_MAX: usize = 64;
const MEMBERS: [&str; 6] = [
    "Sid",
    "Effect",
    "Principal",
    "Action",
    "Resource",
    "Condition",
];
/// The condition key that is false for every request without TLS.
const SECURE_TRANSPORT: &str = "aws:SecureTransport";
/// The condition key that is false for every request, because the broker's own deliveries are not
/// requests.
const IS_SERVICE: &str = "aws:PrincipalIsAWSService";

#[derive(Clone, Copy)]
pub enum Service {
    Sqs,
    Sns,
}

impl Service {
    fn prefix(self) -> &'static str {
        match self {
            Service::Sqs => "sqs",
            Service::Sns => "sns",
        }
    }

    /// Returns the actions that read and change a policy.
    fn policy_actions(self) -> [&'static str; 2] {
        match self {
            Service::Sqs => ["GetQueueAttributes", "SetQueueAttributes"],
            Service::Sns => ["GetTopicAttributes", "SetTopicAttributes"],
        }
    }
}

/// Returns the elements of a list. A policy may have a single value in place of a list.
fn values(json: &Json) -> &[Json] {
    json.as_array()
        .map_or(std::slice::from_ref(json), |all| all)
}

fn is_false(json: &Json) -> bool {
    match values(json) {
        [Json::String(text)] => text.eq_ignore_ascii_case("false"),
        [other] => *other == false,
        _ => false,
    }
}

fn selects_plaintext(condition: &Json) -> Option<bool> {
    let mut has_transport = false;
    for (operator, tests) in condition.as_object()? {
        for (key, value) in tests.as_object()? {
            let is_transport = key.eq_ignore_ascii_case(SECURE_TRANSPORT);
            let is_known = matches!(&**operator, "Bool" | "BoolIfExists")
                && (is_transport || key.eq_ignore_ascii_case(IS_SERVICE));
            if !is_known || !is_false(value) {
                return Some(false);
            }
            has_transport |= is_transport;
        }
    }
    Some(has_transport)
}

/// Returns the actions of a `Deny` statement, if it denies them to all principals, and only without
/// TLS.
fn actions_of(statement: &Json) -> Option<Vec<String>> {
    let principal = &statement["Principal"];
    let is_everyone = *principal == "*" || values(&principal["AWS"]).iter().any(|each| each == "*");
    let mut members = statement.as_object()?.keys();
    let is_enforceable = is_everyone
        && members.all(|member| MEMBERS.contains(&&**member))
        && selects_plaintext(&statement["Condition"])?;
    let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, ':' | '*' | '?');
    let pattern = |action: &Json| {
        let text = action
            .as_str()
            .filter(|text| (1..=PATTERN_BYTES_MAX).contains(&text.len()))?;
        text.chars()
            .all(is_legal)
            .then(|| text.to_ascii_lowercase())
    };
    let patterns = values(&statement["Action"]).iter().map(pattern);
    is_enforceable.then(|| patterns.collect())?
}

/// Returns the value of [`TLS_ACTIONS`] for a policy. Fails if the policy has any other `Deny`,
/// because its author would rely on a statement that is not enforced.
pub fn denied_actions(policy: &str) -> Result<String> {
    let denies = |each: &&Json| {
        let effect = each["Effect"].as_str();
        effect.is_some_and(|effect| effect.eq_ignore_ascii_case("Deny"))
    };
    let mut all = Vec::new();
    for statement in statements(&document("Policy", policy)?)
        .iter()
        .filter(denies)
    {
        all.extend(actions_of(statement).ok_or_else(|| {
            Error::unsupported(
                "The only Deny that Tidelog enforces is the one for all principals whose condition \
                 is that aws:SecureTransport is false. Use ACLs instead of this statement.",
            )
        })?);
    }
    match all.len() <= PATTERNS_MAX {
        true => Ok(all.join(" ")),
        false => Err(Error::unsupported(format!(
            "A policy may deny at most {PATTERNS_MAX} actions."
        ))),
    }
}

/// Returns whether a text matches a pattern, in which `*` stands for any text, and `?` for one
/// character.
fn matches(pattern: &[u8], text: &[u8]) -> bool {
    // `reached[n]` says whether the pattern so far matches the first `n` bytes of the text.
    let mut reached = vec![false; text.len() + 1];
    reached[0] = true;
    for &symbol in pattern {
        if symbol == b'*' {
            (1..reached.len()).for_each(|end| reached[end] |= reached[end - 1]);
        } else {
            for end in (1..reached.len()).rev() {
                reached[end] = reached[end - 1] && (symbol == b'?' || symbol == text[end - 1]);
            }
            reached[0] = false;
        }
    }
    reached[text.len()]
}

/// Returns whether one of the patterns matches an action. As in AWS, a batch needs the permission
/// for its single operation.
fn covers(patterns: &str, service: Service, action: &str) -> bool {
    let single = action.strip_suffix("Batch").unwrap_or(action);
    let name = format!("{}:{single}", service.prefix()).to_ascii_lowercase();
    patterns
        .split(' ')
        .any(|pattern| matches(pattern.as_bytes(), name.as_bytes()))
}

impl Call<'_> {
    fn is_restricted(&self) -> bool {
        !self.is_encrypted && !self.config.ignores_tls_policies
    }

    /// Rejects a plaintext request that the policy of the queue or topic denies.
    pub fn check_transport(&self, service: Service, entry: &Queue) -> Result<()> {
        let denies = |patterns| covers(patterns, service, self.action);
        match self.is_restricted() && stored::state(entry, TLS_ACTIONS).is_some_and(denies) {
            true => Err(Error::new(
                "AccessDenied",
                format!(
                    "The policy of '{}' allows {} only over TLS.",
                    entry.definition.name, self.action
                ),
            )),
            false => Ok(()),
        }
    }

    /// Derives the entry's state from the attribute `Policy`. If the policy newly demands TLS, this
    /// fails when the broker could not enforce it, or when the caller could no longer read or
    /// change the policy.
    pub fn apply_policy(&self, service: Service, stored: &mut Stored) -> Result<()> {
        let patterns = match stored.get("Policy") {
            "" => String::new(),
            policy => denied_actions(policy)?,
        };
        if patterns.is_empty() {
            stored.state.remove(TLS_ACTIONS);
        } else if stored.state.get(TLS_ACTIONS) != Some(&patterns) {
            self.check_enforceable(service, &patterns)?;
            stored.state.insert(TLS_ACTIONS.to_owned(), patterns);
        }
        Ok(())
    }

    fn check_enforceable(&self, service: Service, patterns: &str) -> Result<()> {
        let mut policy_actions = service.policy_actions().into_iter();
        let obstacle = if self.config.ignores_tls_policies {
            return Ok(());
        } else if let Some(setting) = self.config.plaintext_listener {
            format!(
                "clients of other protocols could still reach the messages through {setting}. \
                 Enable TLS there"
            )
        } else if !self.is_encrypted
            && policy_actions.any(|action| covers(patterns, service, action))
        {
            "this connection has none, and could then neither read nor change the policy. Use a \
             listener with TLS"
                .to_owned()
        } else {
            return Ok(());
        };
        Err(Error::unsupported(format!(
            "The policy demands TLS, but {obstacle}, or set sqs.tls.policies.ignore to store the \
             policy without effect."
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    fn with(member: &str, value: Json) -> Result<String> {
        let mut statement = json!({
            "Effect": "Deny", "Principal": "*", "Action": "SQS:*", "Resource": "*",
            "Condition": {"Bool": {"aws:SecureTransport": "false"}},
        });
        statement[member] = value;
        denied_actions(&json!({"Statement": [{"Effect": "Allow"}, statement]}).to_string())
    }

    #[test]
    fn the_usual_spellings_of_the_statement_are_accepted() {
        for (member, value) in [
            ("Sid", json!("DenyPlaintext")),
            ("Principal", json!({"AWS": "*"})),
            ("Principal", json!({"AWS": ["*"]})),
            ("Action", json!(["sqs:*"])),
            ("Condition", json!({"Bool": {"aws:securetransport": false}})),
            (
                "Condition",
                json!({"BoolIfExists": {"aws:SecureTransport": ["false"]}}),
            ),
            (
                "Condition",
                json!({"Bool": {SECURE_TRANSPORT: "false", IS_SERVICE: "false"}}),
            ),
        ] {
            assert_eq!(with(member, value).as_deref(), Ok("sqs:*"), "{member}");
        }
    }

    #[test]
    fn any_other_denial_is_refused() {
        for (member, value) in [
            (
                "Principal",
                json!({"AWS": "arn:aws:iam::000000000000:root"}),
            ),
            ("NotAction", json!("sqs:SendMessage")),
            ("Action", Json::Null),
            ("Action", json!("sqs:* sns:*")),
            ("Action", json!(vec!["sqs:*"; PATTERNS_MAX + 1])),
            ("Condition", Json::Null),
            ("Condition", json!({})),
            ("Condition", json!({"Bool": {SECURE_TRANSPORT: "true"}})),
            (
                "Condition",
                json!({"Bool": {SECURE_TRANSPORT: ["false", "true"]}}),
            ),
            ("Condition", json!({"Bool": {IS_SERVICE: "false"}})),
            (
                "Condition",
                json!({"NumericLessThan": {"aws:TlsVersion": "1.3"}}),
            ),
        ] {
            let refusal = with(member, value.clone()).map_err(|error| error.name);
            assert_eq!(refusal, Err("UnsupportedOperation"), "{member}: {value}");
        }
    }

    #[test]
    fn a_batch_counts_as_its_single_operation() {
        assert!(covers("sqs:sendmessage", Service::Sqs, "SendMessageBatch"));
        assert!(covers("sqs:x sns:pub*", Service::Sns, "PublishBatch"));
        assert!(!covers("sqs:sendmessage", Service::Sqs, "ReceiveMessage"));
        assert!(!covers("sqs:*", Service::Sns, "Publish"));
    }

    fn matches_by_recursion(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern, text) {
            ([], _) => text.is_empty(),
            ([b'*', rest @ ..], _) => {
                (0..=text.len()).any(|at| matches_by_recursion(rest, &text[at..]))
            }
            ([symbol, rest @ ..], [first, more @ ..]) => {
                (*symbol == b'?' || symbol == first) && matches_by_recursion(rest, more)
            }
            _ => false,
        }
    }

    proptest! {
        #[test]
        fn patterns_match_as_their_definition_says(pattern in "[ab*?]{0,6}", text in "[ab]{0,6}") {
            let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
            prop_assert_eq!(matches(pattern, text), matches_by_recursion(pattern, text));
        }
    }
}
