//! Verifies tickets with a listener's keytab, and finds their users.

use parking_lot::Mutex;
use std::sync::{Arc, LazyLock};
use tidelog_broker_metadata::config::kerberos::KerberosSettings;
use tidelog_kerberos::{Keytab, Negotiation, ReplayCache};
use tidelog_values::clock::now_ms;
use tokio::task::spawn_blocking;

/// All listeners share the cache, because a message for one may be valid on another.
static SEEN: LazyLock<ReplayCache> = LazyLock::new(|| ReplayCache::new(250_000));

#[derive(Debug)]
pub struct Acceptor {
    settings: KerberosSettings,
    /// The last usable keytab, and whether the file has been unusable since.
    latest: Mutex<(Arc<Keytab>, bool)>,
}

/// An unfinished exchange with a client whose ticket is valid.
#[derive(Debug)]
pub struct Login {
    user: String,
    negotiation: Negotiation,
}

fn read(settings: &KerberosSettings) -> Result<Arc<Keytab>, String> {
    let file = std::fs::read(&settings.keytab).map_err(|error| error.to_string())?;
    Keytab::parse(&file, &settings.service)
        .map(Arc::new)
        .map_err(|error| error.to_string())
}

impl Acceptor {
    /// # Errors
    /// Says why the keytab cannot be used.
    pub fn new(settings: KerberosSettings) -> Result<Acceptor, String> {
        let latest = Mutex::new((read(&settings)?, false));
        Ok(Acceptor { settings, latest })
    }

    /// Reads the file for each login, because the KDC issues tickets for a new key at once.
    fn keytab(&self) -> Arc<Keytab> {
        let mut latest = self.latest.lock();
        match read(&self.settings) {
            Ok(keytab) => *latest = (keytab, false),
            Err(reason) => {
                if !std::mem::replace(&mut latest.1, true) {
                    let file = self.settings.keytab.display();
                    tracing::warn!(
                        "cannot read the keytab {file}; keeping its earlier keys: {reason}"
                    );
                }
            }
        }
        latest.0.clone()
    }

    /// Verifies a client's first message, and returns the response to it.
    ///
    /// # Errors
    /// Returns the reason for the log.
    pub async fn accept(self: Arc<Self>, message: &[u8]) -> Result<(Login, Vec<u8>), String> {
        let message = message.to_vec();
        let verified = spawn_blocking(move || self.verify(&message)).await;
        verified.map_err(|error| error.to_string())?
    }

    fn verify(&self, message: &[u8]) -> Result<(Login, Vec<u8>), String> {
        let keytab = self.keytab();
        let accepted = Negotiation::accept(message, &keytab, &SEEN, now_ms() / 1000);
        let (negotiation, response) = accepted.map_err(|refusal| refusal.to_string())?;
        let client = negotiation.client();
        let user = self
            .settings
            .rules
            .map((&client.components, &client.realm), keytab.realm());
        let user = user.map_err(|reason| {
            format!("sasl.kerberos.principal.to.local.rules gives {client} no user: {reason}")
        })?;
        Ok((Login { user, negotiation }, response))
    }
}

impl Login {
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Returns the response to a further message, or `None` once the client is authenticated.
    ///
    /// # Errors
    /// Returns the reason for the log.
    pub fn respond(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, String> {
        self.negotiation
            .respond(message)
            .map_err(|refusal| refusal.to_string())
    }
}
