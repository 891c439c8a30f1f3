//! The descriptors of the standard's composite types.

pub const OPEN: u64 = 0x10;
pub const BEGIN: u64 = 0x11;
pub const ATTACH: u64 = 0x12;
pub const FLOW: u64 = 0x13;
pub const TRANSFER: u64 = 0x14;
pub const DISPOSITION: u64 = 0x15;
pub const DETACH: u64 = 0x16;
pub const END: u64 = 0x17;
pub const CLOSE: u64 = 0x18;
pub const ERROR: u64 = 0x1d;
pub const RECEIVED: u64 = 0x23;
pub const ACCEPTED: u64 = 0x24;
pub const REJECTED: u64 = 0x25;
pub const RELEASED: u64 = 0x26;
pub const MODIFIED: u64 = 0x27;
pub const SOURCE: u64 = 0x28;
pub const TARGET: u64 = 0x29;
pub const COORDINATOR: u64 = 0x30;
pub const DECLARE: u64 = 0x31;
pub const DISCHARGE: u64 = 0x32;
pub const DECLARED: u64 = 0x33;
pub const TRANSACTIONAL_STATE: u64 = 0x34;
pub const SASL_MECHANISMS: u64 = 0x40;
pub const SASL_INIT: u64 = 0x41;
pub const SASL_CHALLENGE: u64 = 0x42;
pub const SASL_RESPONSE: u64 = 0x43;
pub const SASL_OUTCOME: u64 = 0x44;
pub const HEADER: u64 = 0x70;
pub const DELIVERY_ANNOTATIONS: u64 = 0x71;
pub const MESSAGE_ANNOTATIONS: u64 = 0x72;
pub const PROPERTIES: u64 = 0x73;
pub const APPLICATION_PROPERTIES: u64 = 0x74;
pub const DATA: u64 = 0x75;
pub const AMQP_SEQUENCE: u64 = 0x76;
pub const AMQP_VALUE: u64 = 0x77;
pub const FOOTER: u64 = 0x78;

/// Returns the numeric code of a symbolic descriptor such as `amqp:open:list`.
pub fn code_of(symbol: &str) -> Option<u64> {
    let (name, _) = symbol.strip_prefix("amqp:")?.split_once(':')?;
    Some(match name {
        "open" => OPEN,
        "begin" => BEGIN,
        "attach" => ATTACH,
        "flow" => FLOW,
        "transfer" => TRANSFER,
        "disposition" => DISPOSITION,
        "detach" => DETACH,
        "end" => END,
        "close" => CLOSE,
        "error" => ERROR,
        "received" => RECEIVED,
        "accepted" => ACCEPTED,
        "rejected" => REJECTED,
        "released" => RELEASED,
        "modified" => MODIFIED,
        "source" => SOURCE,
        "target" => TARGET,
        "coordinator" => COORDINATOR,
        "declare" => DECLARE,
        "discharge" => DISCHARGE,
        "declared" => DECLARED,
        "transactional-state" => TRANSACTIONAL_STATE,
        "sasl-mechanisms" => SASL_MECHANISMS,
        "sasl-init" => SASL_INIT,
        "sasl-challenge" => SASL_CHALLENGE,
        "sasl-response" => SASL_RESPONSE,
        "sasl-outcome" => SASL_OUTCOME,
        "header" => HEADER,
        "delivery-annotations" => DELIVERY_ANNOTATIONS,
        "message-annotations" => MESSAGE_ANNOTATIONS,
        "properties" => PROPERTIES,
        "application-properties" => APPLICATION_PROPERTIES,
        "data" => DATA,
        "amqp-sequence" => AMQP_SEQUENCE,
        "amqp-value" => AMQP_VALUE,
        "footer" => FOOTER,
        _ => return None,
    })
}
