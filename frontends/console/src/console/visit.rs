//! A page request: the user, and access to the cluster on that user's behalf.

use super::guard::is_led_by_others;
use super::{Console, Frame, Section, Trouble, assets, cookie};
use crate::{Caller, House, Person};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidelog_client::{Admin, ByteStream, ClientConfig, Connector, Operation, ResourceType};

/// A topic that no broker knows after this time is treated as nonexistent.
const UNKNOWN_LIMIT: Duration = Duration::from_millis(300);
/// The longest that a user should wait for a page.
const CALL_LIMIT: Duration = Duration::from_secs(10);

/// A page request. If login is required, extracting one fails until the user has logged in.
pub struct Visit {
    pub console: Arc<Console>,
    pub person: Person,
    /// The session secret, if the user is logged in.
    pub secret: Option<String>,
    pub takes_gzip: bool,
    /// Whether the connection is confidential enough to send a password.
    pub is_private: bool,
    /// Path and query of the page.
    pub place: String,
}

impl Visit {
    /// An admin client with this user's permissions.
    ///
    /// # Errors
    /// Fails if no broker responds.
    pub async fn admin(&self) -> super::Result<Arc<Admin>> {
        self.console.admins.of(self).await
    }

    /// The configuration for producers and consumers that act on behalf of this user.
    #[must_use]
    pub fn client(&self) -> ClientConfig {
        let house = self.console.house.clone();
        let connector = Inside {
            house,
            person: self.person.clone(),
        };
        ClientConfig::new(&self.console.house.address())
            .with_client_id("tidelog-console")
            .with_call_timeout(CALL_LIMIT)
            .with_unknown_topic_timeout(UNKNOWN_LIMIT)
            .with_connector(Arc::new(connector))
    }

    /// Whether this user is authorized for an operation, to decide whether to show its button.
    #[must_use]
    pub fn may(&self, what: Operation, to: (ResourceType, &str)) -> bool {
        self.console.house.may(&self.person, what, to)
    }

    /// The layout data that all pages share.
    #[must_use]
    pub fn frame(&self, section: Section, title: impl Into<String>) -> Frame {
        Frame {
            title: title.into(),
            section,
            person: self.secret.is_some().then(|| self.person.name.clone()),
            may_log_in: self.secret.is_none() && self.console.house.has_users(),
            notice: self.console.notices.take(&self.place),
            version: &assets::VERSION,
        }
    }
}

impl FromRequestParts<Arc<Console>> for Visit {
    type Rejection = Trouble;

    async fn from_request_parts(
        parts: &mut Parts,
        console: &Arc<Console>,
    ) -> Result<Visit, Trouble> {
        let caller = parts.extensions.get::<Caller>();
        let address = caller.map_or(([127, 0, 0, 1], 0).into(), |caller| caller.address);
        let place = parts.uri.path_and_query();
        let place = place.map_or("/ui/", |place| place.as_str());
        let (secret, name) = logged_in(console, &parts.headers).unzip();
        let name = match name {
            Some(name) => name,
            None if console.house.needs_login(address.ip()) => {
                return Err(match parts.method {
                    Method::GET if is_led_by_others(&parts.headers) => {
                        Trouble::Again(place.to_owned())
                    }
                    Method::GET => Trouble::NeedsLogin(place.to_owned()),
                    // A form submission is not replayed after login.
                    _ => Trouble::NeedsLogin(String::new()),
                });
            }
            None => console.house.anybody(),
        };
        Ok(Visit {
            console: console.clone(),
            person: Person { name, address },
            secret,
            is_private: caller.is_none_or(Caller::is_private),
            takes_gzip: assets::takes_gzip(&parts.headers),
            place: place.to_owned(),
        })
    }
}

/// The secret and user name of the session named by the request's cookies.
pub fn logged_in(console: &Console, asked: &HeaderMap) -> Option<(String, String)> {
    let credentials = |name: &str| console.house.credentials(name);
    let mut secrets = cookie::secrets(asked).into_iter();
    secrets.find_map(|secret| {
        let name = console.sessions.find(secret, credentials)?;
        Some((secret.to_owned(), name))
    })
}

/// Connects to brokers through the cluster's internal channels, on behalf of a user.
struct Inside {
    house: Arc<dyn House>,
    person: Person,
}

impl fmt::Debug for Inside {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "loopback for {}", self.person.name)
    }
}

impl Connector for Inside {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let stream = self.house.connect(&self.person, address);
        async { Ok(Box::new(stream?) as Box<dyn ByteStream>) }.boxed()
    }
}

/// A cache of admin clients for recent users, whose metadata is already loaded.
#[derive(Default)]
pub struct Admins(Mutex<HashMap<Whose, Used>>);

/// The user name and address.
type Whose = (String, SocketAddr);
/// The client and the time of its last use.
type Used = (Arc<Admin>, Instant);

impl Admins {
    const IDLE_MAX: Duration = Duration::from_secs(60);
    const COUNT_MAX: usize = 100;

    async fn of(&self, visit: &Visit) -> super::Result<Arc<Admin>> {
        // ACLs match on the host, not the port.
        let whose = (
            visit.person.name.clone(),
            SocketAddr::new(visit.person.address.ip(), 0),
        );
        if let Some((admin, used)) = self.0.lock().get_mut(&whose) {
            *used = Instant::now();
            return Ok(admin.clone());
        }
        let admin = Arc::new(Admin::new(visit.client()).await?);
        let mut admins = self.0.lock();
        admins.retain(|_, (_, used)| used.elapsed() < Admins::IDLE_MAX);
        if admins.len() < Admins::COUNT_MAX {
            admins.insert(whose, (admin.clone(), Instant::now()));
        }
        Ok(admin)
    }
}
