//! One connection of a client.

use super::listener::Listener;
use super::login::Login;
use crate::acl::Principal;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

/// Whose connection it is, and which way it came.
#[derive(Debug)]
pub struct Session {
    pub principal: Principal,
    pub peer: SocketAddr,
    /// Where it came in.
    pub listener: Arc<Listener>,
    /// Name and version of the client's software, once it has told them.
    pub software: OnceLock<(String, String)>,
    /// Where the listener wants one.
    pub login: Option<Arc<Login>>,
}

impl Session {
    /// Somebody who has just connected.
    pub fn new(principal: Principal, peer: SocketAddr, listener: Arc<Listener>) -> Session {
        Session {
            principal,
            peer,
            login: listener.login.is_some().then(Arc::default),
            listener,
            software: OnceLock::new(),
        }
    }

    /// The same connection, once it is known whose it is.
    pub fn of(&self, principal: Principal) -> Session {
        Session {
            principal,
            peer: self.peer,
            listener: self.listener.clone(),
            software: self.software.clone(),
            login: self.login.clone(),
        }
    }

    /// Whether its client has logged in by a delegation token.
    pub fn is_by_token(&self) -> bool {
        self.login.as_ref().is_some_and(|login| login.is_by_token())
    }

    /// Whether its client is to hear nothing more, and to log in anew.
    pub fn is_outdated(&self) -> bool {
        self.login.as_ref().is_some_and(|login| login.is_outdated())
    }

    /// Whether its client was told that this connection is over.
    pub fn is_refused(&self) -> bool {
        self.login.as_ref().is_some_and(|login| login.is_refused())
    }
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (principal, peer) = (&self.principal, self.peer);
        write!(f, "{principal} from {peer} by {}", self.listener.name)
    }
}
