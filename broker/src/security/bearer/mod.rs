//! Logins by OAuth: whoever brings a token that a known key has signed is whom it names.
//!
//! A [`token`] is taken apart; its signature is checked with [`keys`], which a [`source`] keeps up
//! to date; and then its [`claims`] have to be what the settings ask for.

mod claims;
mod keys;
mod source;
#[cfg(test)]
mod tests;
mod token;

use crate::config::bearer::ClaimSettings;
use crate::config::{BrokerConfig, ConfigError};
use source::Source;
use tidelog_values::clock::now_ms;
use token::Token;

/// Whom a token names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proven {
    pub user: String,
    /// Milliseconds since 1970; still to come.
    pub ends_at_ms: i64,
}

/// Checks the tokens of one listener's clients.
#[derive(Debug)]
pub struct Bearers {
    claims: ClaimSettings,
    source: Source,
}

impl Bearers {
    /// By the settings of a listener; `None` where nothing says whose tokens are good. Has to be
    /// called within tokio, where it keeps the keys up to date from then on.
    ///
    /// # Errors
    /// When the settings make no sense, or name a file without keys. A server may come up later.
    pub fn of(config: &BrokerConfig, listener: &str) -> Result<Option<Bearers>, ConfigError> {
        let Some(settings) = config.bearers_of(listener)? else {
            return Ok(None);
        };
        let source = Source::open(settings.keys);
        let source = source.map_err(|reason| config.unusable_keys(listener, reason))?;
        Ok(Some(Bearers {
            claims: settings.claims,
            source,
        }))
    }

    /// Whom `token`, a JWT, names. Waits for new keys where it is signed with an unknown one.
    ///
    /// # Errors
    /// Why it proves nothing, for the log: clients are not told.
    pub async fn check(&self, token: &str) -> Result<Proven, String> {
        let token = Token::read(token)?;
        self.source.verify(&token).await?;
        claims::check(&token.claims, &self.claims, now_ms())
    }
}
