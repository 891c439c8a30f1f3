//! Maps the entities of Azure Service Bus to entries of the catalog. The administration API and the
//! import of an emulator's configuration both use this mapping.
//!
//! A topic is stored as a queue, which gives it batches, scheduling and duplicate detection. That
//! queue's forwarder publishes to the exchange of the same name. A subscription is a queue too, and
//! its rules are bindings whose keys are the names of the rules.

mod dead_letters;
pub mod duration;
mod names;
mod properties;
mod rule;

pub use dead_letters::{dead_letter_definition, provide_dead_letter_queue};
pub use names::{
    SUBSCRIPTION_INFIX, check_name, dead_letter_queue, find_queue, only_match, subscription_queue,
};
pub use properties::*;
pub use rule::{CORRELATION_FIELDS, DEFAULT_RULE, Rule, RuleFilter, Sql};
pub use tidelog_messaging::catalog::SERVICE_BUS_FORWARDER as HANDLER;

use tidelog_messaging::catalog::{Exchange, ExchangeKind};
use tidelog_messaging::{Client, Error, Messaging, Result};

/// Creates the exchange whose bindings are the rules of the topic's subscriptions.
pub async fn declare_topic_exchange(
    core: &dyn Messaging,
    client: &Client,
    topic: &str,
) -> Result<()> {
    let exchange = Exchange {
        name: topic.to_owned(),
        kind: ExchangeKind::Fanout,
        ..Exchange::default()
    };
    let found = core.declare_exchange(client, exchange).await?.entry;
    match found.kind {
        _ if found.auto_delete || found.is_internal => Err(Error::Invalid(
            "an auto-delete or internal exchange has the topic's name".to_owned(),
        )),
        ExchangeKind::Fanout => Ok(()),
        _ => Err(Error::Invalid(
            "an exchange of another type has the topic's name".to_owned(),
        )),
    }
}
