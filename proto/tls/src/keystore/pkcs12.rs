//! PKCS #12 (RFC 7292), the format that `openssl pkcs12` writes, and `keytool` since Java 9.

use super::ber;
use super::cipher::{self, Purpose, WRONG_PASSWORD};
use super::der::{OBJECT_ID, OCTET_STRING, Reader, SEQUENCE, context};
use super::store::Store;
use ring::digest;
use ring::hmac;

/// The PKCS #7 content types for plain and encrypted data.
const DATA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 1];
const ENCRYPTED_DATA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 6];
/// OID prefix of the bag types, which differ in the last arc.
const BAG: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 10, 1];
const KEY: u8 = 1;
const ENCRYPTED_KEY: u8 = 2;
const CERTIFICATE: u8 = 3;

const CORRUPT: &str = "the file is corrupt or not a PKCS12 keystore";

/// Reads a keystore. Keys may have a separate password.
///
/// # Errors
/// Fails if a password is wrong or the file is not in this format.
pub fn read(bytes: &[u8], password: &str, key_password: &str) -> Result<Store, String> {
    let file = normalized(bytes)?;
    let mut file = Reader::new(&file).inside(SEQUENCE).ok_or(CORRUPT)?;
    file.number().ok_or(CORRUPT)?;
    let (kind, content) = content_info(&mut file).ok_or(CORRUPT)?;
    if kind != DATA {
        return Err(
            "the keystore is signed instead of password-protected, which is not supported"
                .to_owned(),
        );
    }
    let signed = Reader::new(content).expect(OCTET_STRING).ok_or(CORRUPT)?;
    if let Some(mac_data) = file.optional(SEQUENCE)
        && !password.is_empty()
    {
        verify_mac(Reader::new(mac_data), signed, password)?;
    }
    let mut store = Store::default();
    let parts = normalized(signed)?;
    let mut parts = Reader::new(&parts).inside(SEQUENCE).ok_or(CORRUPT)?;
    while !parts.is_empty() {
        let (kind, content) = content_info(&mut parts).ok_or(CORRUPT)?;
        let bags = if kind == ENCRYPTED_DATA {
            decrypt_part(content, password)?
        } else {
            let plain = Reader::new(content).expect(OCTET_STRING);
            plain.ok_or(CORRUPT)?.to_vec()
        };
        read_bags(&normalized(&bags)?, key_password, &mut store)?;
    }
    Ok(store)
}

/// Each layer that is wrapped in an octet string may be BER again.
fn normalized(bytes: &[u8]) -> Result<Vec<u8>, &'static str> {
    ber::normalize(bytes).map(|(der, _)| der).ok_or(CORRUPT)
}

/// Reads the type and content of the next `ContentInfo`.
fn content_info<'a>(reader: &mut Reader<'a>) -> Option<(&'a [u8], &'a [u8])> {
    let mut info = reader.inside(SEQUENCE)?;
    Some((info.expect(OBJECT_ID)?, info.expect(context(0))?))
}

/// Verifies the MAC, which proves that the writer knew the password.
fn verify_mac(mut mac_data: Reader<'_>, signed: &[u8], password: &str) -> Result<(), String> {
    let mut sum = mac_data.inside(SEQUENCE).ok_or(CORRUPT)?;
    let mut algorithm = sum.inside(SEQUENCE).ok_or(CORRUPT)?;
    let expected = sum.expect(OCTET_STRING).ok_or(CORRUPT)?;
    let salt = mac_data.expect(OCTET_STRING).ok_or(CORRUPT)?;
    let iterations = if mac_data.is_empty() {
        1
    } else {
        mac_data.number().ok_or(CORRUPT)?
    };
    let hash = algorithm.expect(OBJECT_ID).and_then(cipher::hash);
    let hash = hash.ok_or("the keystore uses an unsupported MAC algorithm")?;
    let iterations = cipher::check_iterations(iterations)?.get();
    let (purpose, length) = (Purpose::Integrity, hash.output_len());
    let key = cipher::pkcs12_key(hash, password, salt, iterations, purpose, length);
    let key = hmac::Key::new(hmac_of(hash), &key);
    hmac::verify(&key, signed, expected).map_err(|_| WRONG_PASSWORD.to_owned())
}

fn hmac_of(hash: &'static digest::Algorithm) -> hmac::Algorithm {
    let all = [hmac::HMAC_SHA256, hmac::HMAC_SHA384, hmac::HMAC_SHA512];
    let found = all.into_iter().find(|hmac| hmac.digest_algorithm() == hash);
    found.unwrap_or(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY)
}

fn decrypt_part(content: &[u8], password: &str) -> Result<Vec<u8>, String> {
    let mut encrypted = Reader::new(content).inside(SEQUENCE).ok_or(CORRUPT)?;
    encrypted.number().ok_or(CORRUPT)?;
    let mut info = encrypted.inside(SEQUENCE).ok_or(CORRUPT)?;
    info.expect(OBJECT_ID).ok_or(CORRUPT)?;
    let algorithm = info.expect(SEQUENCE).ok_or(CORRUPT)?;
    // An octet string with the implicit tag `[0]`, in segments or in one piece.
    let data = match info.optional(context(0)) {
        Some(segments) => ber::join_segments(segments),
        None => info.expect(0x80).map(<[u8]>::to_vec),
    };
    cipher::decrypt(algorithm, &data.ok_or(CORRUPT)?, password)
}

fn read_bags(bags: &[u8], key_password: &str, store: &mut Store) -> Result<(), String> {
    let mut bags = Reader::new(bags).inside(SEQUENCE).ok_or(CORRUPT)?;
    while !bags.is_empty() {
        let mut bag = bags.inside(SEQUENCE).ok_or(CORRUPT)?;
        let kind = bag.expect(OBJECT_ID).ok_or(CORRUPT)?;
        let mut value = bag.inside(context(0)).ok_or(CORRUPT)?;
        match kind.strip_prefix(BAG) {
            Some([KEY]) => {
                let key = value.take().ok_or(CORRUPT)?;
                store.add_pkcs8(key.whole.to_vec());
            }
            Some([ENCRYPTED_KEY]) => {
                let key = value.take().ok_or(CORRUPT)?;
                store.add_encrypted_pkcs8(key.whole, key_password)?;
            }
            Some([CERTIFICATE]) => {
                let mut certificate = value.inside(SEQUENCE).ok_or(CORRUPT)?;
                certificate.expect(OBJECT_ID).ok_or(CORRUPT)?;
                let inner = certificate.inside(context(0));
                let der = inner.and_then(|mut i| i.expect(OCTET_STRING));
                store.add_certificate(der.ok_or(CORRUPT)?.to_vec());
            }
            // Ignore secrets and certificate revocation lists.
            _ => {}
        }
    }
    Ok(())
}
