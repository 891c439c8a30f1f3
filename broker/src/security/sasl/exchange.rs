//! The SASL exchange that authenticates a client.

use super::scram::{Challenge, First};
use super::{Passwords, oauth, plain};
use crate::config::Mechanism;
use crate::metadata::MetadataImage;
use crate::metadata::access::Access;
use crate::metadata::access::users::{Credential, ScramHash};
use crate::security::bearer::{Bearers, Proven};
use crate::security::tokens;
use std::sync::Arc;
use tokio::task::spawn_blocking;
use uuid::Uuid;

/// The state that credentials are verified against.
pub struct Knowledge<'a> {
    pub image: &'a Arc<MetadataImage>,
    pub passwords: &'a Passwords,
    /// `delegation.token.secret.key`
    pub token_secret: &'a str,
    /// The OAuth token validator. If `None`, all bearer tokens are rejected.
    pub bearers: Option<&'a Bearers>,
}

/// One authentication attempt, starting after the mechanism has been chosen.
#[derive(Debug)]
pub struct Exchange {
    mechanism: Mechanism,
    stage: Stage,
    /// The credentials that were current when the client's first message was processed.
    access: Option<Access>,
}

#[derive(Debug)]
enum Stage {
    First,
    /// Waiting for the client's proof. Holds the requested user name and, if the user exists, the
    /// credential's owner.
    Scram(Challenge, String, Option<Owner>),
    /// The broker has reported an invalid token and waits for the client's final message.
    Noted(Refusal),
    Over,
}

/// The user that a credential authenticates.
#[derive(Debug)]
struct Owner {
    user: String,
    ends_at_ms: Option<i64>,
    by_token: bool,
}

/// The result of processing a client message.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// A challenge to send to the client. The exchange continues.
    Answer(Vec<u8>),
    LoggedIn(Proof),
    Refused(Refusal),
}

/// A successful authentication.
#[derive(Debug, PartialEq, Eq)]
pub struct Proof {
    pub user: String,
    /// When the session expires, in milliseconds since the Unix epoch. `None` if it never does.
    pub ends_at_ms: Option<i64>,
    /// Whether the client authenticated with a delegation token.
    pub by_token: bool,
    /// The final message to send to the client.
    pub answer: Vec<u8>,
}

/// A failed authentication.
#[derive(Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The user name that the client claimed, if any.
    pub user: String,
    /// For the log only: it would reveal to the client which users exist.
    pub reason: String,
    /// The error message that the mechanism sends to the client, if any.
    pub told: Option<&'static str>,
}

impl Exchange {
    pub fn new(mechanism: Mechanism) -> Exchange {
        Exchange {
            mechanism,
            stage: Stage::First,
            access: None,
        }
    }

    /// Whether the credentials of `user`, or the delegation token with that id, have changed since
    /// the first message.
    pub fn is_outdated(&self, user: &str, now: &MetadataImage) -> bool {
        self.access.as_ref().is_some_and(|before| {
            let now = &now.access;
            before.users.get(user) != now.users.get(user)
                || before.tokens.get(user) != now.tokens.get(user)
        })
    }

    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// The failure that has been reported to the client but not yet acknowledged by it, if any.
    pub fn into_refusal(self) -> Option<Refusal> {
        match self.stage {
            Stage::Noted(refusal) => Some(refusal),
            _ => None,
        }
    }

    /// Processes the client's next message.
    pub async fn next(&mut self, knowledge: &Knowledge<'_>, message: &[u8]) -> Step {
        let access = &knowledge.image.access;
        self.access.get_or_insert_with(|| access.clone());
        match std::mem::replace(&mut self.stage, Stage::Over) {
            Stage::First => match (self.mechanism, self.mechanism.hash()) {
                (_, Some(hash)) => self.scram(knowledge, message, hash).await,
                (Mechanism::Plain, _) => by_plain(knowledge, message).await,
                _ => self.by_bearer(knowledge, message).await,
            },
            Stage::Scram(challenge, user, owner) => match (challenge.answer(message), owner) {
                (Ok(answer), Some(owner)) => Step::LoggedIn(Proof {
                    user: owner.user,
                    ends_at_ms: owner.ends_at_ms,
                    by_token: owner.by_token,
                    answer: answer.into_bytes(),
                }),
                (_, None) => refused(&user, "unknown user, or no credential for this mechanism"),
                (Err(reason), _) => refused(&user, reason),
            },
            Stage::Noted(refusal) => Step::Refused(refusal),
            Stage::Over => refused("", "unexpected message after the end of the SASL exchange"),
        }
    }

    async fn scram(&mut self, known: &Knowledge<'_>, message: &[u8], hash: ScramHash) -> Step {
        let first = match First::read(message) {
            Ok(first) => first,
            Err(reason) => return refused("", reason),
        };
        let users = &known.image.access.users;
        let found = if first.by_token {
            by_token(known, &first.user, hash).await
        } else {
            let own = users.get(&first.user).and_then(|own| own.get(&hash));
            own.map(|credential| {
                let owner = Owner {
                    user: first.user.clone(),
                    ends_at_ms: None,
                    by_token: false,
                };
                (credential.clone(), owner)
            })
        };
        // Computed for real users too, so that the response takes as long.
        let decoy = known.passwords.decoy(users, &first.user, hash);
        let (credential, owner) = match found {
            Some((credential, owner)) => (credential, Some(owner)),
            None => (decoy, None),
        };
        let user = first.user.clone();
        let nonce = Uuid::new_v4().simple().to_string();
        let (challenge, question) = first.challenge(credential, hash, &nonce);
        self.stage = Stage::Scram(challenge, user, owner);
        Step::Answer(question.into_bytes())
    }

    async fn by_bearer(&mut self, knowledge: &Knowledge<'_>, message: &[u8]) -> Step {
        let first = match oauth::read(message) {
            Ok(first) => first,
            Err(reason) => return refused("", reason),
        };
        let checked = match knowledge.bearers {
            Some(bearers) => bearers.check(first.token).await,
            None => Err("OAuth token validation is not configured".to_owned()),
        };
        let refusal = match checked {
            Ok(Proven { user, ends_at_ms }) if first.user.is_empty() || first.user == user => {
                return Step::LoggedIn(Proof {
                    user,
                    ends_at_ms: Some(ends_at_ms),
                    by_token: false,
                    answer: Vec::new(),
                });
            }
            Ok(Proven { user, .. }) => Refusal {
                reason: format!("the token was issued to a different user ({user})"),
                user: first.user,
                told: Some(oauth::INVALID),
            },
            Err(reason) => Refusal {
                user: first.user,
                reason,
                told: Some(oauth::INVALID),
            },
        };
        self.stage = Stage::Noted(refusal);
        Step::Answer(oauth::INVALID.into())
    }
}

async fn by_plain(knowledge: &Knowledge<'_>, message: &[u8]) -> Step {
    let refused = |user: &str, reason: String| {
        Step::Refused(Refusal {
            user: user.to_owned(),
            reason,
            told: Some("Authentication failed: Invalid username or password"),
        })
    };
    let (user, password) = match plain::read(message) {
        Ok(read) => read,
        Err(reason) => return refused("", reason),
    };
    let users = &knowledge.image.access.users;
    if !knowledge.passwords.is_right(users, user, password).await {
        let reason = match users.contains_key(user) {
            true => "wrong password",
            false => "unknown user",
        };
        return refused(user, reason.to_owned());
    }
    Step::LoggedIn(Proof {
        user: user.to_owned(),
        ends_at_ms: None,
        by_token: false,
        answer: Vec::new(),
    })
}

async fn by_token(
    knowledge: &Knowledge<'_>,
    id: &str,
    hash: ScramHash,
) -> Option<(Credential, Owner)> {
    let (image, secret) = (knowledge.image.clone(), knowledge.token_secret.to_owned());
    let id = id.to_owned();
    let finding = spawn_blocking(move || tokens::find(&secret, &image, &id, hash));
    let found = finding.await.ok().flatten()?;
    let owner = Owner {
        user: found.owner,
        ends_at_ms: Some(found.ends_at_ms),
        by_token: true,
    };
    Some((found.credential, owner))
}

fn refused(user: &str, reason: impl Into<String>) -> Step {
    Step::Refused(Refusal {
        user: user.to_owned(),
        reason: reason.into(),
        told: None,
    })
}
