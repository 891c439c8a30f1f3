//! The running lookup and the previous addresses of each name.

use crate::deadline::uncounted;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// A lookup that takes longer is slow, and the previous addresses are used meanwhile.
const SLOW_AFTER: Duration = Duration::from_millis(250);
/// The longest wait for a name that has no previous addresses.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Beyond this number of names, those without a running lookup are forgotten.
const NAMES_MAX: usize = 4096;

#[derive(Default)]
struct Name {
    running_since: Option<Instant>,
    /// The last addresses that were found, and when.
    found: Option<(Vec<SocketAddr>, Instant)>,
    /// Why the last lookup failed, if it did.
    error: Option<(io::ErrorKind, String)>,
}

/// Takes the result of one lookup. Dropping it fails the lookup.
pub struct Completion {
    name: watch::Sender<Name>,
    result: io::Result<Vec<SocketAddr>>,
}

impl Completion {
    pub fn complete(mut self, result: io::Result<Vec<SocketAddr>>) {
        self.result = result;
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        self.name.send_modify(|name| {
            let was_slow = name
                .running_since
                .take()
                .is_some_and(|since| since.elapsed() >= SLOW_AFTER);
            name.error = self
                .result
                .as_ref()
                .err()
                .map(|error| (error.kind(), error.to_string()));
            match &self.result {
                Ok(addresses) => name.found = Some((addresses.clone(), Instant::now())),
                // Silent name servers do not say that the name has ceased to exist.
                Err(_) if was_slow => {}
                Err(_) => name.found = None,
            }
        });
    }
}

/// Looks a name up at every call, so a changed address takes effect at once. Concurrent calls share a
/// lookup, which continues if they are cancelled.
pub struct Resolver {
    age_max: Duration,
    names: Mutex<BTreeMap<String, watch::Sender<Name>>>,
}

impl Resolver {
    /// While a lookup is slow, the resolver returns addresses that it has found within `age_max`.
    pub fn new(age_max: Duration) -> Resolver {
        Resolver {
            age_max,
            names: Mutex::default(),
        }
    }

    /// Resolves `HOST:PORT` with the C library.
    ///
    /// # Errors
    /// Fails if the name does not exist, or if no name server responds within 30 seconds.
    pub async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        let look_up = |completion: Completion| {
            let address = address.to_owned();
            // A runtime would wait for a thread of its blocking pool before the process could exit.
            let _ = std::thread::Builder::new()
                .name("resolver".to_owned())
                .spawn(move || {
                    completion.complete(address.to_socket_addrs().map(Iterator::collect));
                });
        };
        self.resolve_with(address, look_up).await
    }

    /// Like [`Resolver::resolve`], where `look_up` starts the lookup.
    ///
    /// # Errors
    /// Returns the error of the lookup, or fails after 30 seconds.
    pub async fn resolve_with(
        &self,
        address: &str,
        look_up: impl FnOnce(Completion),
    ) -> io::Result<Vec<SocketAddr>> {
        if let Ok(numeric) = address.parse() {
            return Ok(vec![numeric]);
        }
        let name = self.name(address);
        let now = Instant::now();
        let (mut running_since, mut previous) = (None, None);
        // The earlier callers see the end of their lookup, and never the start of this one.
        name.send_if_modified(|name| {
            running_since = name.running_since;
            name.running_since.get_or_insert(now);
            previous = name
                .found
                .clone()
                .filter(|(_, at)| now - *at < self.age_max);
            false
        });
        let mut ended = name.subscribe();
        if running_since.is_none() {
            let result = Err(io::Error::other("cannot start the DNS lookup"));
            look_up(Completion {
                name: name.clone(),
                result,
            });
        }
        let deadline = match previous {
            Some(_) => running_since.unwrap_or(now) + SLOW_AFTER,
            None => now + LOOKUP_TIMEOUT,
        };
        let is_running = name.borrow().running_since.is_some();
        if is_running
            && uncounted(timeout_at(deadline, ended.changed()))
                .await
                .is_err()
        {
            let silent = || {
                io::Error::other(format!(
                    "no DNS server has responded within {LOOKUP_TIMEOUT:?}"
                ))
            };
            return previous.map(|(addresses, _)| addresses).ok_or_else(silent);
        }
        let name = name.borrow();
        match (&name.error, &name.found) {
            (Some((kind, reason)), _) => Err(io::Error::new(*kind, reason.clone())),
            (None, found) => Ok(found.iter().flat_map(|(all, _)| all).copied().collect()),
        }
    }

    fn name(&self, address: &str) -> watch::Sender<Name> {
        let mut names = self.names.lock();
        if names.len() >= NAMES_MAX {
            names.retain(|_, name| name.borrow().running_since.is_some());
        }
        names.entry(address.to_owned()).or_default().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    const AGE_MAX: Duration = Duration::from_secs(60);
    const SLOW: Duration = Duration::from_secs(5);

    /// Resolves a name whose server responds with `port` after `delay`. Returns the resulting port, and
    /// the time that the call has taken.
    async fn resolve(
        resolver: &Resolver,
        delay: Duration,
        port: Option<u16>,
    ) -> (Option<u16>, Duration) {
        let began = Instant::now();
        let look_up = |completion: Completion| {
            tokio::spawn(async move {
                sleep(delay).await;
                let found = port.map(|port| vec![SocketAddr::from(([127, 0, 0, 1], port))]);
                completion.complete(found.ok_or_else(|| io::Error::other("no such name")));
            });
        };
        let found = resolver.resolve_with("broker.invalid:1", look_up).await;
        (found.ok().map(|all| all[0].port()), began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_name_server_delays_only_the_first_call() {
        let resolver = Resolver::new(AGE_MAX);
        assert_eq!(resolve(&resolver, SLOW, Some(1)).await, (Some(1), SLOW));
        assert_eq!(
            resolve(&resolver, SLOW, Some(2)).await,
            (Some(1), SLOW_AFTER)
        );
        assert_eq!(
            resolve(&resolver, SLOW, Some(3)).await,
            (Some(1), Duration::ZERO)
        );
        for _ in 0..2 {
            sleep(SLOW).await;
            assert_eq!(resolve(&resolver, SLOW, None).await, (Some(2), SLOW_AFTER));
        }
        sleep(AGE_MAX).await;
        assert_eq!(resolve(&resolver, SLOW, Some(4)).await, (Some(4), SLOW));
    }

    #[tokio::test(start_paused = true)]
    async fn a_quick_response_always_replaces_the_previous_addresses() {
        let resolver = Resolver::new(AGE_MAX);
        for port in [Some(1), Some(2), None] {
            assert_eq!(resolve(&resolver, Duration::ZERO, port).await.0, port);
        }
        assert_eq!(
            resolve(&resolver, AGE_MAX, Some(3)).await,
            (None, LOOKUP_TIMEOUT)
        );
    }
}
