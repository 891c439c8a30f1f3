//! An operator's request that the seed brokers form a cluster. It goes to the peer port, so it needs
//! the certificate of a broker wherever the brokers need one.

use super::peer::HELLO_RESPONSE_TIMEOUT;
use super::single_request::exchange;
use super::tls::connect_as_operator;
use super::{PeerTls, Transport};
use crate::ids::BrokerId;
use tidelog_proto_peer::peer::{Form, FormReply, Refused, message::Body};
use tidelog_values::escape::printable;

pub enum FormationState {
    /// The id of the cluster.
    Exists(String),
    /// The seed brokers that are unreachable, or do not agree.
    Waiting(Vec<BrokerId>),
}

pub enum FormError {
    /// A repetition would have the same result.
    Refused(String),
    Unreachable(String),
}

/// Lets the lowest of the `seeds`, which is at `address`, form a cluster within the next moments. Repeat the
/// request until the cluster exists.
///
/// # Errors
/// Says why the broker has not accepted the request.
pub async fn request_formation(
    address: &str,
    seeds: String,
    tls: Option<&PeerTls>,
) -> Result<FormationState, FormError> {
    let request = Body::Form(Form { seeds });
    let reply = async { exchange(connect_as_operator(address, tls).await?, request).await };
    let unreachable = |reason: &str| Err(FormError::Unreachable(reason.to_owned()));
    match tidelog_resolver::timeout(HELLO_RESPONSE_TIMEOUT, reply).await {
        Ok(Ok(Some(Body::FormReply(reply)))) => Ok(match reply.cluster.is_empty() {
            true => {
                FormationState::Waiting(reply.missing_seeds.into_iter().map(BrokerId).collect())
            }
            false => FormationState::Exists(printable(&reply.cluster).to_string()),
        }),
        Ok(Ok(Some(Body::Refused(refused)))) => {
            Err(FormError::Refused(printable(&refused.reason).to_string()))
        }
        Ok(Ok(_)) => unreachable("it closed the connection; check peer.tls"),
        Ok(Err(error)) => unreachable(&error.to_string()),
        Err(_) => unreachable("it did not respond in time"),
    }
}

impl Transport {
    pub(super) fn respond_to_form(&self, request: &Form) -> Body {
        let (me, seeds) = (self.identity.broker, &self.identity.seeds);
        let refuse = |reason| {
            Body::Refused(Refused {
                reason,
                ..Refused::default()
            })
        };
        let mut reply = FormReply {
            cluster: self.cluster(),
            ..FormReply::default()
        };
        if reply.cluster.is_empty() {
            reply.cluster = self.fence.read(|roster| roster.met_cluster.clone());
        }
        if !reply.cluster.is_empty() || !self.status.facts().is_new {
            return Body::FormReply(reply);
        }
        if request.seeds != *seeds {
            return refuse(format!(
                "broker {me} has other seed brokers than this configuration: {seeds}"
            ));
        }
        if self.formation.forbids_formation() && !self.formation.has_met_cluster() {
            return refuse(format!(
                "broker {me} has cluster.formation.enable = false: remove that setting from all seed \
                 brokers, and restart them"
            ));
        }
        self.formation.request();
        let missing = self.formation.missing_seeds().unwrap_or_default();
        let unreachable = self.formation.other_seeds().into_iter();
        let missing =
            unreachable.filter(|seed| missing.contains(seed) || !self.is_connected(*seed));
        reply.missing_seeds = missing.map(|seed| seed.0).collect();
        Body::FormReply(reply)
    }
}
