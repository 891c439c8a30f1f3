//! Replies to peers' requests.

use super::outbox::{ExpectedReply, Outbox};
use crate::tasks;
use std::sync::Arc;
use tidelog_proto_peer::peer::{Message, Refused, TransferLeaderReply, message::Body};

/// Sends the reply to one message, from any thread. Dropping it rejects the request.
pub struct ReplyTo {
    expected: Option<ExpectedReply>,
    group: u64,
    request: u64,
}

impl ReplyTo {
    /// `request` is 0 where no reply is expected.
    pub(super) fn new(outbox: &Arc<Outbox>, group: u64, request: u64) -> ReplyTo {
        ReplyTo {
            expected: (request > 0).then(|| outbox.expect_reply()),
            group,
            request,
        }
    }

    /// A handle that discards its reply.
    pub fn discard() -> ReplyTo {
        ReplyTo {
            expected: None,
            group: 0,
            request: 0,
        }
    }

    /// A handle, and the reply that is sent to it.
    #[cfg(test)]
    pub fn captured() -> (ReplyTo, impl Future<Output = Body>) {
        let outbox = Outbox::new();
        let to = ReplyTo::new(&outbox, 0, 1);
        let reply = async move {
            let envelope = outbox.next().await.expect("the outbox is open");
            let reply = envelope.messages.into_iter().find_map(|m| m.body);
            reply.expect("a reply has a body")
        };
        (to, reply)
    }

    /// The bytes that wait on the request's connection. `None` if the reply cannot be delivered.
    pub fn queued_bytes(&self) -> Option<usize> {
        let outbox = self.expected.as_ref()?.outbox();
        (!outbox.is_closed()).then(|| outbox.queued_bytes())
    }

    pub fn send(mut self, body: Body) {
        self.push(body);
    }

    /// Sends what `reply` resolves to.
    pub fn send_later(self, reply: impl Future<Output = Body> + Send + 'static) {
        tasks::spawn(async move { self.send(reply.await) });
    }

    pub fn reject(self, reason: &str) {
        self.send(Body::Refused(Refused {
            reason: reason.to_owned(),
            ..Default::default()
        }));
    }

    /// Replies to a leader transfer request.
    pub fn send_transfer_reply(self, accepted: bool, reason: &str) {
        self.send(Body::TransferLeaderReply(TransferLeaderReply {
            accepted,
            reason: reason.to_owned(),
        }));
    }

    fn push(&mut self, body: Body) {
        if let Some(expected) = self.expected.take() {
            expected.send(Message {
                group: self.group,
                request: self.request,
                body: Some(body),
            });
        }
    }
}

impl Drop for ReplyTo {
    fn drop(&mut self) {
        if self.expected.is_some() {
            self.push(Body::Refused(Refused {
                reason: "this replica is not accepting requests at the moment".to_owned(),
                ..Default::default()
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_proto_peer::peer::BarrierReply;

    #[tokio::test]
    async fn every_request_gets_exactly_one_reply() {
        let outbox = Outbox::new();
        ReplyTo::new(&outbox, 7, 0).reject("no reply expected");
        drop(ReplyTo::new(&outbox, 7, 0));
        drop(ReplyTo::new(&outbox, 7, 3));
        ReplyTo::new(&outbox, 7, 4).send(Body::BarrierReply(BarrierReply { index: 9 }));
        let sent = outbox.next().await.expect("open").messages;
        let replied_to: Vec<_> = sent.iter().map(|m| (m.group, m.request)).collect();
        assert_eq!(replied_to, [(7, 3), (7, 4)]);
        assert!(matches!(sent[0].body, Some(Body::Refused(_))));
        assert!(matches!(sent[1].body, Some(Body::BarrierReply(_))));
    }
}
