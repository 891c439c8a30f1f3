//! Topics that the brokers make by themselves, because a record came for one that did not exist:
//! that may be what was wanted, or a slip of the fingers.

use super::resume::count;
use crate::topic::names::similar;
use anyhow::{Result, anyhow};
use std::time::Duration;
use tidelog_client::{Admin, ClientConfig, Error};

/// News of a topic that was just created takes milliseconds to reach all brokers.
const NEWS_AFTER: Duration = Duration::from_millis(200);

/// A topic that did not exist when the run began.
pub struct Missing {
    name: String,
    similar: Option<String>,
    client: ClientConfig,
}

impl Missing {
    /// None when there is such a topic, or nobody says.
    pub async fn find(client: &ClientConfig, name: &str) -> Option<Missing> {
        let hasty = client.clone().with_unknown_topic_timeout(NEWS_AFTER);
        let admin = Admin::new(hasty).await.ok()?;
        let Err(Error::UnknownTopic { .. }) = admin.describe_topic(name).await else {
            return None;
        };
        let topics = admin.list_topics().await.unwrap_or_default();
        let topics = topics.iter().filter(|topic| !topic.internal);
        let names: Vec<&str> = topics.map(|topic| topic.name.as_str()).collect();
        Some(Missing {
            name: name.to_owned(),
            similar: similar(name, &names).map(str::to_owned),
            client: client.clone(),
        })
    }

    /// Tells that the topic was made, now that a record came for it; or names in the error the one
    /// that may have been meant.
    pub async fn tell(self, sent: Result<()>) -> Result<()> {
        let meant = self.similar.map(|name| format!("; did you mean {name:?}?"));
        let name = self.name;
        let client_error = sent.as_ref().err().and_then(|e| e.downcast_ref::<Error>());
        if let Some(Error::UnknownTopic { .. }) = client_error {
            return match meant {
                Some(meant) => Err(anyhow!(
                    "topic {name:?} does not exist{meant} `tidelog topic create {name}` makes it"
                )),
                None => sent,
            };
        }
        let admin = Admin::new(self.client).await;
        if let Ok(admin) = admin
            && let Ok(topic) = admin.describe_topic(&name).await
        {
            eprintln!(
                "tidelog: there was no topic {name:?}: it is made now, with {}{}",
                count(topic.partitions.len() as u64, "partition"),
                meant.unwrap_or_default()
            );
        }
        sent
    }
}
