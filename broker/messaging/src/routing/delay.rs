//! The header `x-delay`, which a logged exchange obeys as RabbitMQ's delayed-message plugin does.

use crate::{Message, Value};

const DELAY: &str = "x-delay";

/// Returns the time for which a logged exchange holds the message. Returns `None` if it is routed
/// at once.
pub fn delay_ms(message: &Message) -> Option<i64> {
    let (_, delay) = message.properties.iter().find(|(name, _)| name == DELAY)?;
    let delay = delay.as_integer().or_else(|| delay.as_str()?.parse().ok());
    delay.filter(|ms| *ms > 0)
}

/// Negates the header of a message that has waited, so that no exchange delays it again.
pub fn end_delay(message: &mut Message) {
    let Some(ms) = delay_ms(message) else { return };
    if let Some((_, delay)) = (message.properties.iter_mut()).find(|(name, _)| name == DELAY) {
        *delay = i32::try_from(-ms).map_or(Value::I64(-ms), Value::I32);
    }
}
