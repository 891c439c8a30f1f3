//! SaslHandshake (versions 0 and 1): selects the mechanism for authentication or re-authentication.

use crate::api::context::RequestContext;
use crate::authentication::reject;
use crate::wire::layout::{Layout, STRING, Shape, shape};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};
use kafka_protocol::protocol::StrBytes;
use tidelog_broker_cluster::listeners::authentication::SaslListener;

/// From this version on, SASL tokens are wrapped in SaslAuthenticate requests.
const FIRST_WITH_REQUESTS: i16 = 1;

impl Layout for SaslHandshakeRequest {
    const LAYOUT: Shape = shape(2, &[STRING]);
}

pub async fn handle(
    context: &RequestContext,
    request: SaslHandshakeRequest,
    version: i16,
) -> SaslHandshakeResponse {
    let (broker, session) = (&context.broker, &context.session);
    let response = SaslHandshakeResponse::default();
    let illegal_state = ResponseError::IllegalSaslState.code();
    let (Some(sasl), Some(auth)) = (&session.listener.sasl, &session.auth) else {
        return response.with_error_code(illegal_state);
    };
    let Some(mechanism) = sasl.find(&request.mechanism) else {
        let reason = "the mechanism is not in sasl.enabled.mechanisms";
        reject(broker, session, ("", &request.mechanism), reason).await;
        let unknown = ResponseError::UnsupportedSaslMechanism.code();
        return response
            .with_error_code(unknown)
            .with_mechanisms(names(sasl));
    };
    if !auth.begin(mechanism, version < FIRST_WITH_REQUESTS) {
        if auth.principal().is_none() {
            let reason = "the client sent a second SaslHandshake";
            reject(broker, session, ("", mechanism.name()), reason).await;
        }
        return response.with_error_code(illegal_state);
    }
    response.with_mechanisms(names(sasl))
}

fn names(sasl: &SaslListener) -> Vec<StrBytes> {
    let all = sasl.settings.mechanisms.iter();
    all.map(|mechanism| text(mechanism.name())).collect()
}
