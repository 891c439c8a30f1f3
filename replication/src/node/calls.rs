//! Broker-to-broker RPC. Replication only carries these requests, because it already has an
//! authenticated stream to each peer that reconnects automatically.

use crate::boxed;
use crate::error::ReplicationError;
use crate::ids::BrokerId;
use crate::node::Node;
use crate::transport::Calls;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tidelog_proto_peer::peer::{Call, message::Body};

impl Node {
    /// Sets the RPC handler. Only the first call has an effect.
    pub fn answer_calls(&self, calls: Arc<dyn Calls>) {
        let _ = self.shared().calls.set(calls);
    }

    /// Sends an RPC to a broker, possibly this one. If the response is lost, the request may still
    /// have been executed.
    ///
    /// # Errors
    /// [`ReplicationError::Refused`] if there is no response within `timeout`.
    #[boxed]
    pub async fn call(
        &self,
        to: BrokerId,
        request: Bytes,
        limit: Duration,
    ) -> Result<Bytes, ReplicationError> {
        let refused = |reason: String| ReplicationError::Refused(format!("broker {to}: {reason}"));
        let shared = self.shared();
        let me = shared.transport.identity.broker;
        if to == me {
            let calls = shared.calls.get();
            let calls = calls.ok_or_else(|| refused("still starting".to_owned()))?;
            let reply = tokio::time::timeout(limit, calls.handle(me, request)).await;
            return reply.map_err(|_| refused("timed out".to_owned()));
        }
        let peer = shared.transport.peer(to);
        let peer = peer.ok_or_else(|| refused("unknown broker".to_owned()))?;
        match peer.request(0, Body::Call(Call { request }), limit).await {
            Ok(Body::CallReply(reply)) => Ok(reply.reply),
            Ok(_) => Err(refused("unexpected response type".to_owned())),
            Err(error) => Err(refused(error.to_string())),
        }
    }
}
