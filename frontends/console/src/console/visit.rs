//! One request for a page: who looks, and the cluster in that person's name.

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

/// A topic that no broker knows by then is not there.
const UNKNOWN_LIMIT: Duration = Duration::from_millis(300);
/// Nobody looks at an empty page for longer.
const CALL_LIMIT: Duration = Duration::from_secs(10);

/// A request for a page. Where people have to log in, there is none before that.
pub struct Visit {
    pub console: Arc<Console>,
    pub person: Person,
    /// Of the session, where somebody has logged in.
    pub secret: Option<String>,
    pub takes_gzip: bool,
    /// Whether a password can be sent: nobody on the way reads it.
    pub is_private: bool,
    /// Path and query of the page.
    pub place: String,
}

impl Visit {
    /// The cluster as this person may see and change it.
    ///
    /// # Errors
    /// When no broker answers.
    pub async fn admin(&self) -> super::Result<Arc<Admin>> {
        self.console.admins.of(self).await
    }

    /// For producers and consumers in this person's name.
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

    /// Whether it is worth to show this person a button for that.
    #[must_use]
    pub fn may(&self, what: Operation, to: (ResourceType, &str)) -> bool {
        self.console.house.may(&self.person, what, to)
    }

    /// What all pages have in common.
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
                    // What was to be changed has to be said anew.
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

/// Secret and name of the session that the browser has a cookie of.
pub fn logged_in(console: &Console, asked: &HeaderMap) -> Option<(String, String)> {
    let credentials = |name: &str| console.house.credentials(name);
    let mut secrets = cookie::secrets(asked).into_iter();
    secrets.find_map(|secret| {
        let name = console.sessions.find(secret, credentials)?;
        Some((secret.to_owned(), name))
    })
}

/// Connections that stay inside the cluster.
struct Inside {
    house: Arc<dyn House>,
    person: Person,
}

impl fmt::Debug for Inside {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "inside, for {}", self.person.name)
    }
}

impl Connector for Inside {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let stream = self.house.connect(&self.person, address);
        async { Ok(Box::new(stream?) as Box<dyn ByteStream>) }.boxed()
    }
}

/// The clients of people who have looked at pages a moment ago: each knows the cluster already.
#[derive(Default)]
pub struct Admins(Mutex<HashMap<Whose, Used>>);

/// Name and address.
type Whose = (String, SocketAddr);
/// The client, and when it was used last.
type Used = (Arc<Admin>, Instant);

impl Admins {
    const IDLE_MAX: Duration = Duration::from_secs(60);
    const COUNT_MAX: usize = 100;

    async fn of(&self, visit: &Visit) -> super::Result<Arc<Admin>> {
        // Rules go by the address, not by the port.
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
