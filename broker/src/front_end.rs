//! The broker's interface for front ends that do not speak the Kafka protocol, such as the web
//! console. A front end authenticates its user and sends requests on that user's behalf, so the
//! same ACLs apply as for Kafka clients.

mod figures;
mod inside;
#[cfg(test)]
mod tests;
mod turns;

pub use crate::coordinator::topic::is_internal;

use crate::blocking::blocking;
use crate::broker::Broker;
use crate::config::BrokerConfig;
use crate::listeners::listener::Listener;
use crate::listeners::session::Session;
use crate::metadata::Topic;
use crate::protocols::kafka::connection::{self, Clients};
use crate::protocols::kafka::in_name::Client;
use crate::security::sasl::{Exchange, Knowledge, Mechanism, Refusal, Step};
use crate::security::{Operation, Principal, Resource};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tidelog_replication::BrokerId;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::watch;
use tokio::time::sleep;
use turns::Turns;

/// The buffer size of an in-process connection, per direction.
const UNDER_WAY: usize = 256 << 10;

/// A front end's handle to the broker.
#[derive(Clone)]
pub struct FrontEnd {
    clients: Clients,
    stop: watch::Receiver<bool>,
    logins: Arc<Turns>,
}

/// A user of a front end.
#[derive(Debug, Clone)]
pub struct User {
    /// The name without the `User:` prefix. The anonymous user is [`FrontEnd::anonymous_name`].
    pub name: String,
    pub peer: SocketAddr,
}

/// Why a user was not authenticated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    #[error("invalid user name or password")]
    WrongCredentials,
    #[error("the broker has not caught up with the cluster's metadata yet; try again later")]
    NotCaughtUp,
}

impl FrontEnd {
    /// False until the broker knows the current users; see [`LoginError::NotCaughtUp`].
    pub fn can_authenticate(&self) -> bool {
        self.clients.broker.has_caught_up()
    }

    pub fn new(clients: Clients, stop: watch::Receiver<bool>) -> FrontEnd {
        FrontEnd {
            clients,
            stop,
            logins: Arc::default(),
        }
    }

    /// The settings of this broker.
    pub fn config(&self) -> &BrokerConfig {
        &self.broker().cluster.config
    }

    fn broker(&self) -> &Arc<Broker> {
        &self.clients.broker
    }

    /// The name of the anonymous user.
    pub fn anybody() -> String {
        Principal::anonymous().name().to_owned()
    }

    /// Whether users from this address must authenticate, as Kafka clients must.
    pub fn needs_login(&self, from: IpAddr) -> bool {
        !self.config().takes_anybody_by_http(from)
    }

    /// Whether any user has a password.
    pub fn has_users(&self) -> bool {
        let image = self.broker().cluster.metadata.load();
        !image.access.users.is_empty()
    }

    /// A fingerprint that changes with the user's passwords. `None` if the user does not exist.
    pub fn credentials(&self, name: &str) -> Option<u64> {
        let image = self.broker().cluster.metadata.load();
        let mut hasher = DefaultHasher::new();
        let own = image.access.users.get(name)?.values();
        own.for_each(|credential| credential.stored_key.hash(&mut hasher));
        Some(hasher.finish())
    }

    /// Checks a user's password and writes the result to the audit log. As on a listener, a failure
    /// is delayed, which also delays other attempts from the same address.
    ///
    /// # Errors
    /// Returns the same error for a wrong password and an unknown user. A broker that has not
    /// caught up with the metadata checks no passwords.
    pub async fn log_in(&self, user: &User, password: &str) -> Result<(), LoginError> {
        if !self.broker().has_caught_up() {
            return Err(LoginError::NotCaughtUp);
        }
        let _turn = self.logins.take(user.peer.ip()).await;
        let outcome = self.check(user, password).await;
        if outcome.is_err() {
            let delay_ms = self
                .config()
                .fixed
                .connection_failed_authentication_delay_ms;
            sleep(Duration::from_millis(delay_ms)).await;
        }
        outcome
    }

    async fn check(&self, user: &User, password: &str) -> Result<(), LoginError> {
        const BY: &str = "PASSWORD";
        let broker = self.broker();
        let knowledge = Knowledge {
            image: &broker.cluster.metadata.load_full(),
            passwords: &broker.passwords,
            token_secret: "",
            bearers: None,
        };
        let message = format!("\0{}\0{password}", user.name);
        let mut exchange = Exchange::new(Mechanism::Plain);
        let outcome = match exchange.next(&knowledge, message.as_bytes()).await {
            Step::LoggedIn(proof) if !proof.by_token => Ok(()),
            Step::Refused(Refusal { reason, .. }) => Err(reason),
            Step::LoggedIn(_) | Step::Answer(_) => {
                Err("the credential is not a password".to_owned())
            }
        };
        let listener = self.listener();
        let who = Principal::named(&user.name);
        let told = outcome.as_ref().copied().map_err(|reason| &**reason);
        broker.audit.login(&who, (user.peer, &listener), BY, told);
        outcome.map_err(|_| LoginError::WrongCredentials)
    }

    /// The listener whose addresses front ends use to reach brokers.
    fn listener(&self) -> Listener {
        let cluster = &self.broker().cluster;
        let image = cluster.metadata.load();
        let here = image.brokers.get(&cluster.id);
        let endpoint = here.and_then(|broker| broker.endpoints.first());
        let name = endpoint.map_or("", |endpoint| &endpoint.listener);
        Listener::of(&cluster.config, name)
    }

    /// This broker's address for [`connect`](Self::connect).
    pub fn address(&self) -> String {
        let cluster = &self.broker().cluster;
        let image = cluster.metadata.load();
        let here = image.brokers.get(&cluster.id);
        let address = here.and_then(|broker| broker.address_for(&self.listener().name));
        // A broker that has not registered yet has no advertised address.
        address.map_or_else(|| HERE.to_owned(), |(host, port)| at(host, port))
    }

    /// Opens a Kafka protocol connection on behalf of `user` to the broker with the given
    /// advertised address. Requests to other brokers are limited to 1 MiB
    /// ([`crate::protocols::kafka::in_name`]).
    ///
    /// # Errors
    /// Fails if no broker has that address.
    pub fn connect(&self, user: &User, address: &str) -> io::Result<DuplexStream> {
        let cluster = &self.broker().cluster;
        let listener = self.listener();
        let image = cluster.metadata.load();
        let is_at = |id: &&BrokerId| {
            let told = image.brokers[*id].address_for(&listener.name);
            told.is_some_and(|(host, port)| at(host, port) == address)
        };
        let to = match address {
            HERE => Some(cluster.id),
            _ => image.brokers.keys().find(is_at).copied(),
        };
        let to = to.ok_or_else(|| {
            let reason = format!("no broker has the address {address}");
            io::Error::new(io::ErrorKind::NotFound, reason)
        })?;
        let (theirs, ours) = duplex(UNDER_WAY);
        if to == cluster.id {
            let principal = Principal::named(&user.name);
            let session = Session::new(principal, user.peer, Arc::new(listener));
            let halves = inside::stream(ours).into_split();
            let (clients, stop) = (self.clients.clone(), self.stop.clone());
            // The front end checks its own logins, so the connection has no credentials.
            let connection = Arc::default();
            tokio::spawn(connection::converse(
                halves, session, connection, clients, stop,
            ));
        } else {
            let client = Client {
                principal: Principal::named(&user.name),
                peer: user.peer,
                listener: listener.name,
                client_id: String::new(),
            };
            tokio::spawn(inside::pass_on(self.broker().clone(), client, to, ours));
        }
        Ok(theirs)
    }

    /// Whether `user` is authorized for `operation` on the named resource or, if the name is empty,
    /// on any resource of that type. The decision is not logged or audited.
    pub fn may(&self, user: &User, operation: Operation, named: (Resource, &str)) -> bool {
        let principal = Principal::named(&user.name);
        let who = (&principal, user.peer.ip());
        let access = &self.broker().access;
        let decision = match named {
            (kind, "") => access.decide_for_any(who, operation, kind),
            named => access.decide(who, operation, named),
        };
        decision.is_allowed
    }

    /// All topics that `user` may describe, by name.
    pub fn topics(&self, user: &User) -> Vec<Arc<Topic>> {
        let broker = self.broker();
        let principal = Principal::named(&user.name);
        let who = (&principal, user.peer.ip());
        let image = broker.cluster.metadata.load();
        let sees = |topic: &&Arc<Topic>| {
            let named = (Resource::Topic, &*topic.name);
            let decision = broker.access.decide(who, Operation::Describe, named);
            decision.is_allowed
        };
        // Authorizing thousands of topics can be slow.
        blocking(|| image.topics.values().filter(sees).cloned().collect())
    }
}

/// A placeholder address that always reaches the front end's own broker.
const HERE: &str = "localhost:0";

fn at(host: &str, port: u16) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}
