//! The messages after the ticket (RFC 4752, section 3.2).
//!
//! `kerbcore` signs an unencrypted Wrap token with the wrong key usage and header, so those tokens are
//! put together here, as in section 4.2 of RFC 4121.

use crate::keytab::Keytab;
use crate::principal::Principal;
use crate::refusal::Refusal::{self, Malformed};
use crate::replay::ReplayCache;
use crate::ticket::{self, Verified};
use kerbcore::crypto::{KG_USAGE_ACCEPTOR_SEAL, KG_USAGE_INITIATOR_SEAL};
use kerbcore::{KerberosKey, gss};
use subtle::ConstantTimeEq as _;

/// The flags of a Wrap token.
const SENT_BY_ACCEPTOR: u8 = 1;
const SEALED: u8 = 2;
const NO_SECURITY_LAYER: u8 = 1;

/// An exchange with a client whose ticket is valid.
#[derive(Debug)]
pub struct Negotiation {
    verified: Verified,
    has_offered: bool,
}

impl Negotiation {
    /// Verifies the client's first message, and returns the response to it. `now` is in seconds since
    /// the Unix epoch.
    ///
    /// # Errors
    /// Returns the reason for which the client is refused.
    pub fn accept(
        message: &[u8],
        keytab: &Keytab,
        seen: &ReplayCache,
        now: i64,
    ) -> Result<(Negotiation, Vec<u8>), Refusal> {
        let mut negotiation = Negotiation {
            verified: ticket::verify(message, keytab, seen, now)?,
            has_offered: false,
        };
        let reply = negotiation.verified.reply.take();
        let response = reply.unwrap_or_else(|| negotiation.offer());
        Ok((negotiation, response))
    }

    pub fn client(&self) -> &Principal {
        &self.verified.client
    }

    /// Returns the response to a further message, or `None` once the client is authenticated.
    ///
    /// # Errors
    /// Returns the reason for which the client is refused.
    pub fn respond(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, Refusal> {
        if !self.has_offered {
            return match message {
                [] => Ok(Some(self.offer())),
                _ => Err(Malformed("acknowledgement")),
            };
        }
        // As in Kafka, the authorization id after the first four bytes is ignored.
        match unwrap(&self.verified.key, message)?[..] {
            [NO_SECURITY_LAYER, _, _, _, ..] => Ok(None),
            [_, _, _, _, ..] => Err(Refusal::SecurityLayer),
            _ => Err(Malformed("last message")),
        }
    }

    fn offer(&mut self) -> Vec<u8> {
        self.has_offered = true;
        let payload = [NO_SECURITY_LAYER, 0, 0, 0];
        let mut header = vec![5, 4, SENT_BY_ACCEPTOR, 0xff, 0, 0, 0, 0];
        header.extend(u64::from(self.verified.sequence).to_be_bytes());
        let checksum = self
            .verified
            .key
            .checksum(KG_USAGE_ACCEPTOR_SEAL, &[&payload[..], &header].concat());
        header[5] = checksum.len() as u8;
        [&header[..], &payload, &checksum].concat()
    }
}

/// Returns the payload of a client's Wrap token. It is the only one, so its number does not matter.
fn unwrap(key: &KerberosKey, token: &[u8]) -> Result<Vec<u8>, Refusal> {
    const NAME: &str = "last message";
    let (&(mut header), body) = token.split_first_chunk::<16>().ok_or(Malformed(NAME))?;
    match header {
        [5, 4, 0, 0xff, ..] if !body.is_empty() => {}
        [5, 4, SEALED, 0xff, ..] => {
            return gss::unwrap(key, token).map_err(|_| Refusal::Integrity(NAME));
        }
        _ => return Err(Malformed(NAME)),
    }
    let [checksum_bytes, rotation] =
        [4, 6].map(|at| usize::from(u16::from_be_bytes([header[at], header[at + 1]])));
    let mut payload = body.to_vec();
    payload.rotate_left(rotation % body.len());
    let checksum = payload.split_off(
        body.len()
            .checked_sub(checksum_bytes)
            .ok_or(Malformed(NAME))?,
    );
    header[4..8].fill(0);
    let expected = key.checksum(KG_USAGE_INITIATOR_SEAL, &[&payload[..], &header].concat());
    bool::from(expected.ct_eq(&checksum))
        .then_some(payload)
        .ok_or(Refusal::Integrity(NAME))
}
