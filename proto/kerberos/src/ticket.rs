//! Verifies a client's ticket and authenticator (RFC 4120, section 3.2.3).

use crate::keytab::{AES, Keytab};
use crate::principal::Principal;
use crate::refusal::Refusal::{self, Malformed};
use crate::replay::{ReplayCache, SKEW_SECONDS};
use jiff::civil::DateTime;
use jiff::tz::Offset;
use kerbcore::acceptor::{self, Authenticator};
use kerbcore::client::KU_AP_REQ_AUTH;
use kerbcore::messages::Ticket;
use kerbcore::types::EncryptionKey;
use kerbcore::{KerberosKey, gss};

/// Twice the largest token of Windows.
const MESSAGE_BYTES_MAX: usize = 128 << 10;
/// The flag of a postdated ticket that the KDC has not validated.
const INVALID: u32 = 1 << 24;
const MUTUAL_REQUIRED: u32 = 1 << 29;
/// The type of the checksum that has the options of GSS-API, and one of those options.
const GSS_CHECKSUM: i32 = 0x8003;
const GSS_MUTUAL: u8 = 2;

#[derive(Debug)]
pub(crate) struct Verified {
    pub client: Principal,
    /// The key and the sequence number for the server's next token.
    pub key: KerberosKey,
    pub sequence: u32,
    /// The server's own proof, if the client has asked for one.
    pub reply: Option<Vec<u8>>,
}

fn seconds(time: &str) -> Result<i64, Refusal> {
    let time = DateTime::strptime("%Y%m%d%H%M%SZ", time).map_err(|_| Malformed("time"))?;
    Offset::UTC
        .to_timestamp(time)
        .map(|time| time.as_second())
        .map_err(|_| Malformed("time"))
}

fn aes_key(key: &EncryptionKey) -> Result<KerberosKey, Refusal> {
    if !AES.contains(&key.keytype) {
        return Err(Refusal::EncryptionType(key.keytype));
    }
    KerberosKey::from_i32(key.keytype, key.keyvalue.clone()).map_err(|_| Malformed("key"))
}

/// Returns the client and the session key of a valid ticket.
fn open(ticket: Ticket, keytab: &Keytab, now: i64) -> Result<(Principal, KerberosKey), Refusal> {
    let service = Principal {
        components: ticket.sname.name_string,
        realm: ticket.realm,
    };
    let plain = keytab.decrypt(service, &ticket.enc_part)?;
    let ticket = acceptor::parse_enc_ticket_part(&plain).map_err(|_| Malformed("ticket"))?;
    let client = Principal {
        components: ticket.cname.name_string,
        realm: ticket.crealm,
    };
    let start = seconds(ticket.starttime.as_ref().unwrap_or(&ticket.authtime))?;
    if !client.is_unambiguous() {
        Err(Refusal::AmbiguousName(client))
    } else if ticket.flags & INVALID != 0 || start > now + SKEW_SECONDS {
        Err(Refusal::NotYetValid(client))
    } else if seconds(&ticket.endtime)? < now - SKEW_SECONDS {
        Err(Refusal::Expired(client))
    } else {
        Ok((client, aes_key(&ticket.key)?))
    }
}

/// The lowest byte of the options. It follows the channel bindings, which SASL does not use.
fn gss_options(authenticator: &Authenticator) -> Option<u8> {
    let checksum = authenticator
        .cksum
        .as_ref()
        .filter(|checksum| checksum.cksumtype == GSS_CHECKSUM)?;
    checksum.checksum.get(20).copied()
}

pub(crate) fn verify(
    message: &[u8],
    keytab: &Keytab,
    seen: &ReplayCache,
    now: i64,
) -> Result<Verified, Refusal> {
    if message.len() > MESSAGE_BYTES_MAX {
        return Err(Refusal::TooLarge(message.len()));
    }
    let Ok((gss::TOK_ID_AP_REQ, request)) = gss::parse_initial_context_token(message) else {
        return Err(Malformed("token"));
    };
    let request = acceptor::parse_ap_req(&request).map_err(|_| Malformed("request"))?;
    let (client, session_key) = open(request.ticket, keytab, now)?;
    let sealed = &request.enc_auth.cipher;
    let plain = session_key.decrypt(KU_AP_REQ_AUTH, sealed).ok();
    let (plain, checksum) = plain
        .zip(sealed.last_chunk())
        .ok_or(Refusal::Integrity("authenticator"))?;
    let authenticator =
        acceptor::parse_authenticator(&plain).map_err(|_| Malformed("authenticator"))?;
    if authenticator.crealm != client.realm || authenticator.cname.name_string != client.components
    {
        return Err(Refusal::OtherClient(client));
    }
    let time = seconds(&authenticator.ctime)?;
    if (time - now).abs() > SKEW_SECONDS {
        return Err(Refusal::ClockSkew(client, time - now));
    }
    let options = gss_options(&authenticator).ok_or(Malformed("checksum"))?;
    let subkey = authenticator.subkey.as_ref().map(aes_key).transpose()?;
    if !seen.insert(&client, (time, *checksum), now) {
        return Err(Refusal::Replay(client));
    }
    // Without a reply, the client expects the server to count from the client's own number.
    let sequence = authenticator.seq_number.unwrap_or(0);
    let is_mutual = request.ap_options & MUTUAL_REQUIRED != 0 || options & GSS_MUTUAL != 0;
    let reply = is_mutual.then(|| {
        let reply = acceptor::build_ap_rep(&session_key, &authenticator, None, Some(sequence));
        gss::initial_context_token(gss::TOK_ID_AP_REP, &reply)
    });
    Ok(Verified {
        client,
        key: subkey.unwrap_or(session_key),
        sequence,
        reply,
    })
}
