//! Arguments that name cluster resources: their default help text, and the existing names for
//! completion.

use crate::output::Target;
use anyhow::{Result, bail};
use clap::Arg;
use std::time::Duration;
use tidelog_client::schemas::{Deleted, Registry};
use tidelog_client::{Admin, RetryPolicy};
use tokio::time::timeout;

/// Completion blocks the shell, so give up quickly.
const LIST_TIMEOUT: Duration = Duration::from_millis(800);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Names {
    Topics,
    Groups,
    Brokers,
    Users,
    Subjects,
}

impl Names {
    /// The kind of resource that an argument names. `command` is the first word after `tidelog`.
    pub fn of(command: &str, argument: &Arg) -> Option<Names> {
        // These commands do not talk to a cluster, so their arguments are not resource names.
        if ["start", "dev", "health", "log", "config"].contains(&command) {
            return None;
        }
        match (argument.get_id().as_str(), command) {
            ("topic" | "topics" | "dead_letter_topic", _) => Some(Names::Topics),
            ("group" | "groups" | "to_group", _) => Some(Names::Groups),
            ("broker" | "brokers", _) | ("to", "topic") => Some(Names::Brokers),
            ("user" | "users" | "of_user", _) => Some(Names::Users),
            ("subject", "schema") | ("schema" | "key_schema", "produce") => Some(Names::Subjects),
            ("id" | "ids" | "name" | "names", _) if argument.is_positional() => match command {
                "topic" => Some(Names::Topics),
                "group" => Some(Names::Groups),
                "broker" => Some(Names::Brokers),
                _ => None,
            },
            _ => None,
        }
    }

    /// The default help text for an argument that has none.
    pub fn help(self) -> &'static str {
        match self {
            Names::Topics => "Topic name",
            Names::Groups => "Group id",
            Names::Brokers => "Broker id",
            Names::Users => "User name",
            Names::Subjects => "Subject name, such as orders-value",
        }
    }

    /// Lists the existing names, with a short timeout and no retries.
    ///
    /// # Errors
    /// Fails if the cluster cannot be reached in time.
    pub async fn list(self, target: &Target) -> Result<Vec<String>> {
        match timeout(LIST_TIMEOUT, self.fetch(target)).await {
            Ok(listed) => listed,
            Err(_) => bail!("timed out listing names from the cluster"),
        }
    }

    async fn fetch(self, target: &Target) -> Result<Vec<String>> {
        let admin = async || {
            let mut client = target.client()?;
            client.retry = RetryPolicy::never();
            client.wait_hook = None;
            anyhow::Ok(Admin::new(client).await?)
        };
        Ok(match self {
            Names::Topics => {
                let topics = admin().await?.list_topics().await?;
                topics.iter().map(|topic| topic.name.clone()).collect()
            }
            Names::Groups => {
                let groups = admin().await?.list_groups().await?;
                groups.into_iter().map(|group| group.group_id).collect()
            }
            Names::Brokers => {
                let brokers = admin().await?.describe_cluster().await?.brokers;
                brokers.iter().map(|broker| broker.id.to_string()).collect()
            }
            Names::Users => {
                let users = admin().await?.describe_users(None).await?;
                users.into_iter().map(|user| user.name).collect()
            }
            Names::Subjects => {
                let config = target.registry_access()?.config;
                let registry = Registry::new(config.with_retry(RetryPolicy::never()));
                registry.subjects(Deleted::Exclude).await?
            }
        })
    }
}
