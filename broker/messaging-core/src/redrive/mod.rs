//! Implements [`DeadLetters`] at the leader of the partition that stores them.
//!
//! `history` reads where a dead letter came from, `store` takes it from its queue or stream, and
//! `returning` gives it to its original queue. A dead letter leaves its queue only after that is
//! committed, so a failure may duplicate a message but never loses it.

mod capacity;
mod history;
mod returning;
mod store;

use crate::Core;
use crate::access::not_found;
use futures_util::future::BoxFuture;
use store::Store;
use tidelog_broker_queues::group_settings;
use tidelog_broker_services::dead_letters::signature::SigningKey;
use tidelog_messaging::catalog::Kind;
use tidelog_messaging::{
    Client, DeadLetters, Error, InspectedDeadLetters, Message, RedrivenDeadLetters, Result,
    StoredDeadLetters,
};
use tidelog_replication::tasks;

const API: &str = "RedriveDeadLetters";

impl DeadLetters for Core {
    fn is_unsigned(&self, message: &Message) -> bool {
        let image = self.broker.cluster.metadata.load();
        !SigningKey::of(&image).is_some_and(|key| key.has_signed_message(message))
    }

    fn inspect_dead_letters<'a>(
        &'a self,
        client: &'a Client,
        stored: StoredDeadLetters<'a>,
    ) -> BoxFuture<'a, Result<InspectedDeadLetters>> {
        Box::pin(async move {
            // Reading dead letters needs no quorum of the metadata.
            let image = self.broker.cluster.metadata.load_full();
            let store = Store::open(self, (client, "InspectDeadLetters"), &image, stored)?;
            let inspect = || history::inspect(&image, &store, stored.offsets);
            client.account.work(inspect).await
        })
    }

    fn redrive_dead_letters<'a>(
        &'a self,
        client: &'a Client,
        stored: StoredDeadLetters<'a>,
        group: &'a str,
        may_copy: bool,
    ) -> BoxFuture<'a, Result<RedrivenDeadLetters>> {
        Box::pin(async move {
            let image = self.image().await?;
            let store = Store::open(self, (client, API), &image, stored)?;
            store.check_removal(client, &image)?;
            let queue = group_settings::queue_of(&image, group);
            let queue = queue.filter(|_| self.may_describe(&client.user, group));
            let queue = queue.ok_or_else(|| not_found(Kind::Queue, group))?.clone();
            let (core, client, offsets) = (self.clone(), client.clone(), stored.offsets.to_vec());
            let requested = format!("redrive from {}-{}", stored.topic, stored.partition);
            // The task ends its leases even if the client disconnects.
            let task = tasks::spawn(async move {
                let (messages, handled) = store.take(&offsets).await?;
                let mut done = RedrivenDeadLetters {
                    handled,
                    ..RedrivenDeadLetters::default()
                };
                let to = returning::Destination {
                    core: &core,
                    client: &client,
                    image: &image,
                    queue: &queue,
                };
                let result = to.accept(messages, may_copy, &mut done).await;
                let settled = store
                    .settle([&done.redelivered[..], &done.copied].concat())
                    .await;
                core.record_change(
                    &client,
                    API,
                    (Kind::Queue, &queue.resource),
                    (|| requested, &result),
                );
                result.and(settled).map(|()| done)
            });
            let stopped = |_| Err(Error::Unavailable("the broker is stopping".to_owned()));
            task.await.unwrap_or_else(stopped)
        })
    }
}
