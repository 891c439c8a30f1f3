//! JKS, Java's keystore format before version 9. It is still Apache Kafka's default store type.

use super::cipher::WRONG_PASSWORD;
use super::der::{OCTET_STRING, Reader, SEQUENCE};
use super::store::Store;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};

pub const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const KEY: u32 = 1;
const CERTIFICATE: u32 = 2;
/// The constant that follows the password in the file's integrity hash.
const WHITENER: &[u8] = b"Mighty Aphrodite";
const CORRUPT: &str = "the file is corrupt or not a JKS keystore";

/// Reads a keystore. Keys may have a separate password.
///
/// # Errors
/// Fails if a password is wrong or the file is not in this format.
pub fn read(bytes: &[u8], password: &str, key_password: &str) -> Result<Store, String> {
    let (content, expected) = bytes.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(CORRUPT)?;
    let check_integrity = !password.is_empty();
    if check_integrity && sha1(&[&utf16(password), WHITENER, content]) != *expected {
        return Err(WRONG_PASSWORD.to_owned());
    }
    let mut fields = Fields(content.strip_prefix(&MAGIC).ok_or(CORRUPT)?);
    let mut store = Store::default();
    let version = fields.number().ok_or(CORRUPT)?;
    for _ in 0..fields.number().ok_or(CORRUPT)? {
        let kind = fields.number().ok_or(CORRUPT)?;
        fields.text().ok_or(CORRUPT)?;
        // Skip the creation time.
        fields.take(8).ok_or(CORRUPT)?;
        let certificates = match kind {
            KEY => {
                let key = fields.bytes().ok_or(CORRUPT)?;
                store.add_pkcs8(unprotect(key, key_password)?);
                fields.number().ok_or(CORRUPT)?
            }
            CERTIFICATE => 1,
            _ => return Err(CORRUPT.to_owned()),
        };
        for _ in 0..certificates {
            if version > 1 {
                // Skip the certificate type, which is X.509.
                fields.text().ok_or(CORRUPT)?;
            }
            store.add_certificate(fields.bytes().ok_or(CORRUPT)?.to_vec());
        }
    }
    Ok(store)
}

struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    fn number(&mut self) -> Option<u32> {
        let bytes = self.take(4)?.try_into().ok()?;
        Some(u32::from_be_bytes(bytes))
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.number()?;
        self.take(length as usize)
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let length = self.take(2)?.try_into().ok()?;
        self.take(usize::from(u16::from_be_bytes(length)))
    }
}

/// Decrypts Java's proprietary key protection: the key is XORed with a salted hash chain and
/// followed by its checksum.
fn unprotect(protected: &[u8], password: &str) -> Result<Vec<u8>, String> {
    let mut info = Reader::new(protected).inside(SEQUENCE).ok_or(CORRUPT)?;
    info.expect(SEQUENCE).ok_or(CORRUPT)?;
    let data = info.expect(OCTET_STRING).ok_or(CORRUPT)?;
    let (salt, data) = data.split_first_chunk::<SHA1_OUTPUT_LEN>().ok_or(CORRUPT)?;
    let (encrypted, expected) = data.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(CORRUPT)?;
    let password = utf16(password);
    let key = xor_with_hashes(encrypted, *salt, &password);
    if sha1(&[&password, &key]) != *expected {
        return Err(WRONG_PASSWORD.to_owned());
    }
    Ok(key)
}

/// Encrypts or decrypts; the operation is its own inverse.
fn xor_with_hashes(data: &[u8], salt: [u8; SHA1_OUTPUT_LEN], password: &[u8]) -> Vec<u8> {
    let mut hash = salt;
    let mut result = Vec::with_capacity(data.len());
    for chunk in data.chunks(SHA1_OUTPUT_LEN) {
        hash = sha1(&[password, &hash]);
        result.extend(chunk.iter().zip(hash).map(|(byte, hash)| byte ^ hash));
    }
    result
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(parts: &[&[u8]]) -> [u8; SHA1_OUTPUT_LEN] {
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &parts.concat());
    let mut bytes = [0; SHA1_OUTPUT_LEN];
    bytes.copy_from_slice(hash.as_ref());
    bytes
}

#[cfg(test)]
mod tests {
    use super::super::der::element;
    use super::*;
    use proptest::prelude::*;

    /// A file with one key and its certificate, as `keytool` writes it.
    fn write(key: &[u8], certificate: &[u8], password: &str, key_password: &str) -> Vec<u8> {
        let own = utf16(key_password);
        let salt = [7; SHA1_OUTPUT_LEN];
        let encrypted = xor_with_hashes(key, salt, &own);
        let data = element(OCTET_STRING, &[&salt, &encrypted, &sha1(&[&own, key])]);
        let protected = element(SEQUENCE, &[&element(SEQUENCE, &[]), &data]);
        let sized = |bytes: &[u8]| [&(bytes.len() as u32).to_be_bytes(), bytes].concat();
        let content = [
            &MAGIC[..],
            &[0, 0, 0, 2, 0, 0, 0, 1, 0, 0, 0, 1],
            b"\x00\x01a",
            &[0; 8],
            &sized(&protected),
            &[0, 0, 0, 1],
            b"\x00\x05X.509",
            &sized(certificate),
        ]
        .concat();
        let hash = sha1(&[&utf16(password), WHITENER, &content]);
        [&content[..], &hash].concat()
    }

    proptest! {
        #[test]
        fn keystores_round_trip(
            key in prop::collection::vec(any::<u8>(), 0..99),
            certificate in prop::collection::vec(any::<u8>(), 0..99),
            password in "\\PC{0,9}",
            key_password in "\\PC{0,9}",
            at in any::<prop::sample::Index>(),
        ) {
            let mut file = write(&key, &certificate, &password, &key_password);
            let mut expected = Store::default();
            expected.add_pkcs8(key);
            expected.add_certificate(certificate);
            prop_assert_eq!(read(&file, &password, &key_password), Ok(expected));
            let other = format!("{password}x");
            prop_assert_eq!(read(&file, &other, &key_password), Err(WRONG_PASSWORD.to_owned()));
            let other = format!("{key_password}x");
            prop_assert!(read(&file, &password, &other).is_err());
            let at = at.index(file.len());
            file[at] ^= 1;
            prop_assert!(password.is_empty() || read(&file, &password, &key_password).is_err());
        }
    }
}
