//! The context that every method works with: the broker, the settings and the caller.

use crate::oidc::Issuer;
use crate::schema::Cache;
use std::sync::Arc;
use std::time::Duration;
use tidelog_messaging::budget::Account;
use tidelog_messaging::catalog::{DEFAULT_NAMESPACE, Protocol};
use tidelog_messaging::{Client, Messaging, Throttles, User};

#[derive(Debug, Clone)]
pub struct Config {
    /// The project that stands for the default namespace.
    pub default_project: String,
    /// The time after which a connection without a call is closed.
    pub idle_timeout: Duration,
    /// The issuer of the tokens that push subscriptions send, as a URL without a final slash.
    pub oidc_issuer: Option<String>,
    /// Whether a topic may name the regions for its messages, which has no effect.
    pub ignores_storage_policies: bool,
}

/// The state that all connections share.
pub struct Context {
    pub core: Arc<dyn Messaging>,
    pub config: Config,
    pub sender: tidelog_push::Sender,
    pub throttles: Throttles,
    pub issuer: Arc<Issuer>,
    pub schemas: Cache,
}

/// One authenticated call.
pub struct Call {
    pub context: Arc<Context>,
    pub user: User,
    pub listener: String,
    pub account: Account,
    /// The time for which the caller waits for the response.
    pub timeout: Option<Duration>,
}

impl Call {
    pub fn core(&self) -> &dyn Messaging {
        &*self.context.core
    }

    pub fn client(&self, project: &str) -> Client {
        let is_default = project == self.context.config.default_project;
        Client {
            user: self.user.clone(),
            namespace: if is_default {
                DEFAULT_NAMESPACE
            } else {
                project
            }
            .to_owned(),
            listener: self.listener.clone(),
            protocol: Protocol::PubSub,
            connection: None,
            account: self.account.clone(),
        }
    }
}
