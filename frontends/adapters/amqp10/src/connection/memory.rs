//! Charges decoded values and outgoing messages to the connection's account.

use crate::error::Result;
use crate::node::Outgoing;
use tidelog_messaging::budget::{Account, Charge};

/// The size up to which decoded values are not charged, because they are part of the cost of an
/// idle connection.
pub const UNCHARGED_BYTES: usize = 8 << 10;

/// Charges the decoded values of a frame or a request while the connection works on it.
pub fn charge_decoded(account: &Account, bytes: usize) -> Result<Option<Charge>> {
    if bytes <= UNCHARGED_BYTES {
        return Ok(None);
    }
    let mut charge = account.charge();
    charge.try_resize_response(bytes)?;
    Ok(Some(charge))
}

/// Charges the messages until the last of them has been sent or dropped.
pub fn charge_outgoing(account: &Account, messages: &mut [Outgoing]) {
    let of_message = |message: &Outgoing| size_of::<Outgoing>() + message.payload.len();
    let bytes = messages.iter().map(of_message).sum();
    if let Some(last) = messages.last_mut() {
        let mut charge = account.read_ahead();
        charge.set(bytes);
        last.payload = charge.attach(std::mem::take(&mut last.payload));
    }
}
