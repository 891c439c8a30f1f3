//! SaslHandshake (versions 0 and 1): selects the mechanism for authentication or re-authentication.

use crate::listeners::login::Gate;
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::login::refuse;
use crate::protocols::kafka::wire::layout::{Layout, STRING, Shape, shape};
use crate::protocols::kafka::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};
use kafka_protocol::protocol::StrBytes;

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
    let out_of_turn = ResponseError::IllegalSaslState.code();
    let (Some(gate), Some(login)) = (&session.listener.login, &session.login) else {
        return response.with_error_code(out_of_turn);
    };
    let Some(mechanism) = gate.find(&request.mechanism) else {
        let reason = "the mechanism is not in sasl.enabled.mechanisms";
        refuse(broker, session, ("", &request.mechanism), reason).await;
        let unknown = ResponseError::UnsupportedSaslMechanism.code();
        return response
            .with_error_code(unknown)
            .with_mechanisms(names(gate));
    };
    if !login.begin(mechanism, version < FIRST_WITH_REQUESTS) {
        if login.principal().is_none() {
            let reason = "the client sent a second SaslHandshake";
            refuse(broker, session, ("", mechanism.name()), reason).await;
        }
        return response.with_error_code(out_of_turn);
    }
    response.with_mechanisms(names(gate))
}

fn names(gate: &Gate) -> Vec<StrBytes> {
    let all = gate.settings.mechanisms.iter();
    all.map(|mechanism| text(mechanism.name())).collect()
}
