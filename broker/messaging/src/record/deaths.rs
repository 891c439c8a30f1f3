//! Encodes the value of `tl.deaths`, which is a list with one list of fields for each [`Death`].

use crate::{Death, DeathReason, Value};

const REASONS: [(DeathReason, &str); 4] = [
    (DeathReason::Rejected, "rejected"),
    (DeathReason::Expired, "expired"),
    (DeathReason::Overflow, "overflow"),
    (DeathReason::DeliveryLimit, "delivery-limit"),
];

pub fn to_value(deaths: &[Death]) -> Value {
    let fields = |death: &Death| {
        let reason = REASONS.iter().find(|(reason, _)| *reason == death.reason);
        Value::List(vec![
            Value::text(&death.queue),
            Value::text(reason.map_or("", |(_, name)| name)),
            Value::U64(death.count),
            Value::Timestamp(death.time_ms),
            Value::text(&death.exchange),
            Value::List(death.routing_keys.iter().map(Value::text).collect()),
            death.original_ttl_ms.map_or(Value::Null, Value::U64),
        ])
    };
    Value::List(deaths.iter().map(fields).collect())
}

pub fn from_value(value: &Value) -> Option<Vec<Death>> {
    let Value::List(deaths) = value else {
        return None;
    };
    deaths.iter().map(death).collect()
}

fn death(value: &Value) -> Option<Death> {
    let Value::List(fields) = value else {
        return None;
    };
    // A later version may append fields.
    let [
        queue,
        reason,
        Value::U64(count),
        Value::Timestamp(time_ms),
        exchange,
        Value::List(routing_keys),
        ttl,
        ..,
    ] = &fields[..]
    else {
        return None;
    };
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let reason = reason.as_str()?;
    Some(Death {
        queue: text(queue)?,
        reason: REASONS.iter().find(|(_, name)| *name == reason)?.0,
        count: *count,
        time_ms: *time_ms,
        exchange: text(exchange)?,
        routing_keys: routing_keys.iter().map(text).collect::<Option<_>>()?,
        original_ttl_ms: match ttl {
            Value::U64(ttl_ms) => Some(*ttl_ms),
            _ => None,
        },
    })
}
