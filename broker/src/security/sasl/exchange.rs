//! What a client and a broker say to each other until one knows who the other is.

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

/// What logins are checked against.
pub struct Knowledge<'a> {
    pub image: &'a Arc<MetadataImage>,
    pub passwords: &'a Passwords,
    /// `delegation.token.secret.key`
    pub token_secret: &'a str,
    /// `None`: nobody's tokens are good.
    pub bearers: Option<&'a Bearers>,
}

/// One login, from the choice of the mechanism on.
#[derive(Debug)]
pub struct Exchange {
    mechanism: Mechanism,
    stage: Stage,
    /// What the client's first message was judged by.
    access: Option<Access>,
}

#[derive(Debug)]
enum Stage {
    First,
    /// Waits for the proof. The user, whose it is and until when, unless there is no such user.
    Scram(Challenge, String, Option<Owner>),
    /// The client has been told that its token is no good, and may say one thing more.
    Noted(Refusal),
    Over,
}

/// Who logs in by the credential that was found.
#[derive(Debug)]
struct Owner {
    user: String,
    ends_at_ms: Option<i64>,
    by_token: bool,
}

/// What comes after a message of the client.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// The client has to hear this, and goes on.
    Answer(Vec<u8>),
    LoggedIn(Proof),
    Refused(Refusal),
}

/// Who has logged in.
#[derive(Debug, PartialEq, Eq)]
pub struct Proof {
    pub user: String,
    /// Until when that holds, in milliseconds since 1970; `None`: for good.
    pub ends_at_ms: Option<i64>,
    /// By a delegation token.
    pub by_token: bool,
    /// What the client still has to hear.
    pub answer: Vec<u8>,
}

/// Nobody has logged in.
#[derive(Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Who it wanted to be, as far as that was said.
    pub user: String,
    /// For the log: a client that heard it could find out who there is.
    pub reason: String,
    /// What the mechanism has the client hear, if it says anything.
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

    /// Whether `user`, or the token of that id, has become another one since the first message.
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

    /// Why nobody is let in, where the client has been told so and has not answered to that yet.
    pub fn into_refusal(self) -> Option<Refusal> {
        match self.stage {
            Stage::Noted(refusal) => Some(refusal),
            _ => None,
        }
    }

    /// Takes the client's next message.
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
                (_, None) => refused(&user, "there is no such user with this mechanism"),
                (Err(reason), _) => refused(&user, reason),
            },
            Stage::Noted(refusal) => Step::Refused(refusal),
            Stage::Over => refused("", "the client goes on after the end"),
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
            None => Err("no tokens are accepted".to_owned()),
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
                reason: format!("its token is {user}'s"),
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
            false => "there is no such user",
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
