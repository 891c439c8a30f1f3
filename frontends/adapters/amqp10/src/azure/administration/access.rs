//! Authenticates a request, and checks which entities its tokens cover. Within those entities, the
//! ACLs of the token's user apply.

use super::error::{ApiError, Result};
use crate::azure::tokens::Grants;
use hyper::HeaderMap;
use tidelog_messaging::{Session, User};
use tidelog_values::clock::now_ms;

/// The headers with the tokens for the targets of `ForwardTo` and `ForwardDeadLetteredMessagesTo`.
const SUPPLEMENTARY_HEADERS: [&str; 2] = [
    "servicebussupplementaryauthorization",
    "servicebusdlqsupplementaryauthorization",
];

/// The user of one request, and the entities that its tokens cover.
pub struct Access {
    pub user: User,
    /// The entities that the tokens cover, or `None` on a listener that checks no credentials.
    grants: Option<Grants>,
}

fn token<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let value = headers.get(name)?.to_str().ok()?;
    Some(value.strip_prefix("Bearer ").unwrap_or(value))
}

impl Access {
    /// Authenticates a request by its headers. Fails unless the request has a valid token for
    /// `path`.
    pub async fn of(session: &dyn Session, headers: &HeaderMap, path: &str) -> Result<Access> {
        let missing = || {
            ApiError::unauthorized("the request needs a shared access signature or an OAuth token")
        };
        let (own, mut grants) = (
            token(headers, "authorization").ok_or_else(missing)?,
            Grants::default(),
        );
        let user = grants.put(session, own, now_ms()).await;
        let user = user.map_err(|fault| ApiError::unauthorized(&fault.description))?;
        let mut access = Access {
            user,
            grants: session.has_sasl().then_some(grants),
        };
        access.check(path)?;
        // The supplementary tokens are only read if the request's own token does not cover all
        // entities, as an OAuth token does. `Grants` accepts only signatures of the same access
        // key.
        if access.check("").is_err()
            && let Some(grants) = &mut access.grants
        {
            for other in SUPPLEMENTARY_HEADERS
                .iter()
                .filter_map(|name| token(headers, name))
            {
                let user = grants.put(session, other, now_ms()).await;
                user.map_err(|fault| ApiError::unauthorized(&fault.description))?;
            }
        }
        Ok(access)
    }

    pub fn check(&self, path: &str) -> Result<()> {
        match self
            .grants
            .as_ref()
            .map(|grants| grants.check(path, now_ms()))
        {
            Some(Err(_)) => Err(ApiError::unauthorized(&format!(
                "the request has no valid token for '{path:.300}'"
            ))),
            _ => Ok(()),
        }
    }
}
