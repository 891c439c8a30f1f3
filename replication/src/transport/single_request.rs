//! Connections with a single request, between brokers that do not accept each other's hellos: a new
//! data directory asks for its admission, and a forced recovery asks who has survived.

use super::peer::HELLO_RESPONSE_TIMEOUT;
use super::{Replaces, Transport, bulk};
use bytes::Bytes;
use std::io;
use std::time::Duration;
use tidelog_net::Stream;
use tidelog_proto_peer::peer::{self as wire, message::Body};
use tokio::io::AsyncWriteExt;

/// The member asks all brokers, and commits a change of the metadata, before it responds.
const REPLY_TIMEOUT: Duration = HELLO_RESPONSE_TIMEOUT.saturating_mul(3);
/// The broker confirms its controller before it responds.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

impl Transport {
    /// Sends this broker's `registration` to the member at `address`.
    ///
    /// # Errors
    /// Says why there is no reply. The broker may have been admitted nevertheless.
    pub async fn request_admission(
        &self,
        address: &str,
        registration: Bytes,
        replaces: Replaces,
    ) -> Result<wire::AdmitReply, String> {
        // A member rejects a new directory without a hello, so its build is not known yet. One below
        // the floor would admit this directory, and might ignore `keeps_predecessor`.
        if let Some(hello) = self.query_recovery(address).await?.hello {
            self.check_floor(&hello)?;
        }
        let request = Body::Admit(wire::Admit {
            hello: Some(self.hello()),
            registration,
            keeps_predecessor: replaces == Replaces::Nothing,
            keeps_sole_replicas: replaces != Replaces::Anything,
        });
        match self.request_once(address, request, REPLY_TIMEOUT).await? {
            Body::AdmitReply(reply) => Ok(reply),
            _ => Err(format!("{address} sent an unexpected response")),
        }
    }

    /// Asks the broker at `address` for its part in a forced recovery.
    ///
    /// # Errors
    /// Says why there is no reply.
    pub async fn query_recovery(&self, address: &str) -> Result<wire::RecoveryReply, String> {
        let survivor = self.history.pending().map(|_| wire::Member {
            broker: self.identity.broker.0,
            address: self.identity.address.clone(),
            ..wire::Member::default()
        });
        let request = Body::RecoveryQuery(wire::RecoveryQuery { survivor });
        match self.request_once(address, request, QUERY_TIMEOUT).await? {
            Body::RecoveryReply(mut reply) => {
                // No agreement is made with a survivor below the floor. The rest of its reply still
                // counts, because a running broker can show that the recovery is a mistake.
                let hello = reply.hello.as_ref();
                if hello.is_some_and(|hello| self.check_floor(hello).is_err()) {
                    reply.pending = None;
                }
                Ok(reply)
            }
            _ => Err(format!("{address} sent an unexpected response")),
        }
    }

    async fn request_once(
        &self,
        address: &str,
        body: Body,
        limit: Duration,
    ) -> Result<Body, String> {
        let exchanged = async { exchange(self.connect(address).await?, body).await };
        let reply = tidelog_resolver::timeout(limit, exchanged).await;
        match reply.map_err(|_| format!("{address} did not respond in time"))? {
            Ok(Some(Body::Refused(refused))) => Err(refused.reason),
            Ok(Some(reply)) => Ok(reply),
            Ok(None) => Err(format!(
                "{address} closed the connection without a response"
            )),
            Err(error) => Err(format!("{address}: {error}")),
        }
    }
}

pub(super) async fn exchange(stream: Stream, request: Body) -> io::Result<Option<Body>> {
    let (from, mut to) = stream.into_split();
    to.write_all(bulk::MAGIC).await?;
    bulk::write_frame(&mut to, bulk::single_message(request)).await?;
    let reply = bulk::read_frame(&mut bulk::buffered(from)).await?;
    Ok(reply.and_then(|(envelope, _)| envelope.messages.into_iter().next()?.body))
}
