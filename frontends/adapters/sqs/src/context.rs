//! The context that every operation works with: the broker, the settings, and the request.

use crate::error::{Error, Result};
use crate::stored::Stored;
use crate::wire::{Input, from_hex, hex};
use serde_json::Value as Json;
use std::sync::Arc;
use tidelog_messaging::budget::Account;
use tidelog_messaging::catalog::{DEFAULT_NAMESPACE, Protocol, Queue, QueueSettings};
use tidelog_messaging::{Client, Messaging, Permission, Throttles, User};

/// The maximum number of attempts to change an entry while other callers change it.
const UPDATE_ATTEMPTS_MAX: usize = 32;

#[derive(Debug, Clone)]
pub struct Config {
    /// The account id in URLs and ARNs.
    pub account: String,
    /// The region in ARNs.
    pub region: String,
    /// The prefix of the URLs that the broker returns. If it is `None`, URLs have the request's
    /// scheme and host.
    pub url: Option<String>,
    /// Whether the attributes that ask for encryption are accepted and stored, although nothing is
    /// encrypted.
    pub ignores_encryption: bool,
    /// Whether the policies that demand TLS are stored without being enforced.
    pub ignores_tls_policies: bool,
    /// The name of a setting with a listener through which other protocols reach the broker over a
    /// network without TLS. Their clients would bypass a policy that demands TLS.
    pub plaintext_listener: Option<&'static str>,
}

impl Config {
    pub(crate) fn arn(&self, service: &str, name: &str) -> String {
        format!("arn:aws:{service}:{}:{}:{name}", self.region, self.account)
    }

    /// Returns the resource in an ARN of this service and account. The ARN's partition and region
    /// are ignored.
    pub(crate) fn resource<'a>(&self, service: &str, arn: &'a str) -> Option<&'a str> {
        match arn.splitn(6, ':').collect::<Vec<_>>()[..] {
            ["arn", _, of, _, account, name] if of == service && account == self.account => {
                Some(name)
            }
            _ => None,
        }
    }

    pub(crate) fn check_encryption(&self, attribute: &str) -> Result<()> {
        match self.ignores_encryption {
            true => Ok(()),
            false => Err(Error::unsupported(format!(
                "Tidelog does not encrypt stored messages. Remove the attribute {attribute}, and encrypt the brokers' disks."
            ))),
        }
    }
}

/// Returns the user as a client of the default namespace, which stands for the AWS account.
pub fn client(user: User, listener: &str, account: Account) -> Client {
    Client {
        user,
        namespace: DEFAULT_NAMESPACE.to_owned(),
        listener: listener.to_owned(),
        protocol: Protocol::Aws,
        connection: None,
        account,
    }
}

/// Finds an entry of the catalog with the permissions of a forwarder's owner.
pub async fn find_for_owner(
    core: &dyn Messaging,
    forwarder: &Queue,
    name: &str,
) -> Result<Arc<Queue>> {
    let forwarding = forwarder.settings.forwarding.as_ref();
    let owner = forwarding.and_then(|forwarding| forwarding.owner.clone());
    let owner = owner.ok_or_else(|| Error::invalid("the subscription has no owner"))?;
    Ok(core
        .queue(&client(owner, "", Account::default()), name)
        .await?)
}

/// One authenticated request.
#[derive(Clone)]
pub struct Call<'a> {
    pub core: &'a dyn Messaging,
    pub config: &'a Config,
    pub throttles: &'a Throttles,
    pub client: Client,
    pub is_encrypted: bool,
    pub action: &'a str,
    pub input: Input<'a>,
    /// The prefix of the URLs in the response, such as `http://localhost:9324`.
    pub origin: &'a str,
    pub path: &'a str,
}

pub type Edit<'a> = dyn Fn(&mut Stored, &mut QueueSettings) -> Result<()> + Sync + 'a;

impl Call<'_> {
    /// Changes an entry of the catalog. After a concurrent change, it applies the edit again to the
    /// newer entry.
    pub async fn update(&self, mut entry: Arc<Queue>, edit: &Edit<'_>) -> Result<()> {
        let id = entry.id;
        for _ in 0..UPDATE_ATTEMPTS_MAX {
            let (mut stored, mut settings) =
                (Stored::of(&entry), entry.definition.settings.clone());
            edit(&mut stored, &mut settings)?;
            let attributes = stored.merged_into(&entry.definition.attributes);
            if self
                .core
                .update_queue(&self.client, &entry, settings, attributes)
                .await?
            {
                return Ok(());
            }
            entry = self
                .core
                .queue(&self.client, &entry.definition.name)
                .await?;
            if entry.id != id {
                return Err(Error::no_queue());
            }
        }
        Err(Error::new(
            "ServiceUnavailable",
            "Concurrent changes have prevented this one.",
        ))
    }

    /// Checks a permission that the broker will later use on the client's behalf.
    pub fn require(&self, permission: Permission, resource: &str) -> Result<()> {
        match self
            .core
            .has_permission(&self.client.user, permission, resource)
        {
            true => Ok(()),
            false => Err(Error::new(
                "AccessDenied",
                format!("{permission:?} access to '{resource}' is refused"),
            )),
        }
    }

    /// Returns the entries after the request's `NextToken`, and the token of the next page, which
    /// is null on the last page.
    pub fn page(
        &self,
        size: usize,
        is_listed: &dyn Fn(&Queue) -> bool,
    ) -> Result<(Vec<Arc<Queue>>, Json)> {
        let after = from_hex(self.input.text("NextToken")?.unwrap_or_default());
        let after = after.ok_or_else(|| Error::invalid("Invalid NextToken value."))?;
        let all = self.core.queues(&self.client).into_iter();
        let mut rest =
            all.filter(|entry| entry.definition.name.as_bytes() > &after[..] && is_listed(entry));
        let page: Vec<_> = rest.by_ref().take(size).collect();
        let token = rest
            .next()
            .and(page.last())
            .map(|last| hex(last.definition.name.as_bytes()));
        Ok((page, token.into()))
    }
}
