//! Finds the user of a request: by a password, by a bearer token, or anonymous where the console
//! allows that too.

use super::text;
use crate::error::{ApiError, Code, Result};
use axum::http::{Request, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use tidelog_broker_api::origin::{SEC_FETCH_SITE, check_host, check_origin, host};
use tidelog_broker_api::{ApiHandle, Caller, User};

/// The users whose passwords are remembered.
const VERIFIED_MAX: usize = 10_000;

pub struct Authenticator {
    broker: Arc<dyn ApiHandle>,
    /// Verifying a password is slow on purpose, and clients send it with every request.
    verified: Mutex<HashMap<String, Verified>>,
    salt: u64,
}

#[derive(PartialEq)]
struct Verified {
    password_hash: [u8; 32],
    /// The version of the user's credentials before they were verified.
    credentials: Option<u64>,
}

impl Authenticator {
    pub fn new(broker: Arc<dyn ApiHandle>) -> Authenticator {
        Authenticator {
            broker,
            verified: Mutex::default(),
            salt: RandomState::new().hash_one(()),
        }
    }

    pub async fn authenticate(&self, request: &Request<()>) -> Result<User> {
        let caller = request.extensions().get::<Caller>();
        let caller = caller.expect("the HTTP port names the caller of every request");
        let (broker, headers) = (&self.broker, request.headers());
        let forbidden = |reason: &str| Code::Forbidden.error(reason);
        let host = host(request).map_err(forbidden)?;
        // Only browsers send these headers.
        if headers.contains_key(header::ORIGIN) || headers.contains_key(SEC_FETCH_SITE) {
            check_origin(request.method(), headers, &host, broker.hosts()).map_err(forbidden)?;
        }
        let authorization = text(headers, header::AUTHORIZATION);
        let (scheme, secret) = authorization.split_once(' ').unwrap_or_default();
        let is = |name: &str| scheme.eq_ignore_ascii_case(name);
        let needs_login = broker.needs_login(caller.address.ip());
        // A cluster that could verify no credentials ignores them, as an unsecured registry does.
        let is_basic = is("basic") && (needs_login || broker.has_users());
        let is_bearer = is("bearer") && (needs_login || broker.accepts_tokens());
        let name = if is_basic || is_bearer {
            // Boxed, so that other requests need no room for it.
            Box::pin(self.verify(caller, is_basic, secret.trim())).await?
        } else if needs_login {
            return Err(unauthenticated(
                "Send a user and password, or a bearer token",
            ));
        } else {
            check_host(&host, broker.hosts()).map_err(forbidden)?;
            broker.anonymous_user()
        };
        Ok(User {
            name,
            address: caller.address,
        })
    }

    async fn verify(&self, caller: &Caller, is_basic: bool, secret: &str) -> Result<String> {
        if !caller.is_private() {
            return Err(Code::Forbidden
                .error("Credentials are accepted only over HTTPS or loopback: set http.tls"));
        }
        if !self.broker.can_authenticate() {
            return Err(
                Code::Unavailable.error("This broker has not caught up with the cluster yet")
            );
        }
        if !is_basic {
            let name = self.broker.authenticate_token(caller.address, secret).await;
            return name.ok_or_else(|| unauthenticated("The token is not valid"));
        }
        let pair = STANDARD.decode(secret).ok();
        let pair = pair.and_then(|bytes| String::from_utf8(bytes).ok());
        let (name, password) = pair
            .as_deref()
            .and_then(|pair| pair.split_once(':'))
            .ok_or_else(|| unauthenticated("The Authorization header is malformed"))?;
        let user = User {
            name: name.to_owned(),
            address: caller.address,
        };
        match self.check_password(&user, password).await {
            true => Ok(user.name),
            false => Err(unauthenticated("Wrong user or password")),
        }
    }

    async fn check_password(&self, user: &User, password: &str) -> bool {
        let hash = Sha256::new_with_prefix(self.salt.to_be_bytes()).chain_update(password);
        let claim = Verified {
            password_hash: hash.finalize().into(),
            credentials: self.broker.credentials(&user.name),
        };
        if self.verified.lock().get(&user.name) == Some(&claim) {
            return true;
        }
        let is_valid = self.broker.log_in(user, password).await;
        if is_valid && claim.credentials.is_some() {
            let mut verified = self.verified.lock();
            if verified.len() >= VERIFIED_MAX {
                verified.clear();
            }
            verified.insert(user.name.clone(), claim);
        }
        is_valid
    }
}

fn unauthenticated(reason: &str) -> ApiError {
    Code::Unauthenticated.error(format!("Unauthorized. {reason}"))
}
