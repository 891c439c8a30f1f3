//! Password-based decryption for PKCS #8 and PKCS #12: PBES2 (RFC 8018), and the legacy schemes of
//! RFC 7292 that `keytool` and OpenSSL used for decades.

use super::ber;
use super::der::{OBJECT_ID, OCTET_STRING, Reader, SEQUENCE};
use aes::{Aes128, Aes192, Aes256};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, InnerIvInit, KeyInit};
use des::TdesEde3;
use md5::{Digest as _, Md5};
use rc2::Rc2;
use ring::digest::{self, SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA384, SHA512};
use ring::pbkdf2;
use std::num::NonZeroU32;

/// More iterations would delay broker startup by minutes. Typical files use tens of thousands.
const ITERATIONS_MAX: u32 = 10_000_000;

const PBES2: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 5, 13];
const PBKDF2: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 5, 12];
/// OID prefix of the legacy schemes, which differ in the last arc.
const PBES1: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 1];
const SHA1_AND_3DES: u8 = 3;
const SHA1_AND_RC2_128: u8 = 5;
const SHA1_AND_RC2_40: u8 = 6;
const DES_EDE3_CBC: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 3, 7];
/// OID prefix of AES-CBC. The last arc gives the key size.
const AES_CBC: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 1];

pub const WRONG_PASSWORD: &str = "the password is wrong";
const UNSUPPORTED: &str = "unsupported encryption algorithm: export the file again with AES-256";
const CORRUPT: &str = "the encrypted data is corrupt";

/// The purpose of a derived key, with the IDs of RFC 7292.
#[derive(Debug, Clone, Copy)]
pub enum Purpose {
    Encryption = 1,
    InitializationVector = 2,
    Integrity = 3,
}

/// Decrypts one element. `algorithm` is the content of an `AlgorithmIdentifier`.
///
/// # Errors
/// Fails if the password is wrong or the algorithm is unsupported.
pub fn decrypt(algorithm: &[u8], data: &[u8], password: &str) -> Result<Vec<u8>, String> {
    checked(&decrypt_bytes(algorithm, data, password)?)
}

/// Decrypts a key in OpenSSL's traditional PEM format. `info` is the value of its `DEK-Info` header.
///
/// # Errors
/// Fails if the password is wrong or the algorithm is unsupported.
pub fn decrypt_traditional(info: &str, data: &[u8], password: &str) -> Result<Vec<u8>, String> {
    let (name, hex) = info.split_once(',').ok_or(CORRUPT)?;
    let byte = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
    let iv: Vec<u8> = (0..hex.len())
        .step_by(2)
        .map(byte)
        .collect::<Option<_>>()
        .ok_or(CORRUPT)?;
    // This is `EVP_BytesToKey` with one iteration.
    let input = [password.as_bytes(), iv.get(..8).ok_or(CORRUPT)?].concat();
    let mut key = Md5::digest(&input).to_vec();
    key.extend(Md5::digest([&key[..], &input].concat()));
    let plain = match name {
        "DES-EDE3-CBC" => cbc::<TdesEde3>(&key[..24], &iv, data),
        "AES-128-CBC" => cbc::<Aes128>(&key[..16], &iv, data),
        "AES-192-CBC" => cbc::<Aes192>(&key[..24], &iv, data),
        "AES-256-CBC" => cbc::<Aes256>(&key, &iv, data),
        _ => Err(UNSUPPORTED.to_owned()),
    };
    checked(&plain?)
}

fn checked(plain: &[u8]) -> Result<Vec<u8>, String> {
    // One in 256 wrong passwords yields valid padding, so check the structure too.
    match ber::normalize(plain) {
        Some((der, [])) => Ok(der),
        _ => Err(WRONG_PASSWORD.to_owned()),
    }
}

fn decrypt_bytes(algorithm: &[u8], data: &[u8], password: &str) -> Result<Vec<u8>, String> {
    let mut algorithm = Reader::new(algorithm);
    let name = algorithm.expect(OBJECT_ID).ok_or(CORRUPT)?;
    let parameters = algorithm.inside(SEQUENCE).ok_or(UNSUPPORTED)?;
    if name == PBES2 {
        return decrypt_pbes2(parameters, data, password);
    }
    let kind = name.strip_prefix(PBES1).ok_or(UNSUPPORTED)?;
    let (salt, iterations) = salt_and_iterations(&mut parameters.clone())?;
    let derive = |purpose, length| {
        let (hash, salt) = (&SHA1_FOR_LEGACY_USE_ONLY, salt);
        pkcs12_key(hash, password, salt, iterations.get(), purpose, length)
    };
    let iv = derive(Purpose::InitializationVector, 8);
    match kind {
        [SHA1_AND_3DES] => cbc::<TdesEde3>(&derive(Purpose::Encryption, 24), &iv, data),
        [SHA1_AND_RC2_128] => cbc::<Rc2>(&derive(Purpose::Encryption, 16), &iv, data),
        [SHA1_AND_RC2_40] => cbc::<Rc2>(&derive(Purpose::Encryption, 5), &iv, data),
        _ => Err(UNSUPPORTED.to_owned()),
    }
}

fn salt_and_iterations<'a>(parameters: &mut Reader<'a>) -> Result<(&'a [u8], NonZeroU32), String> {
    let salt = parameters.expect(OCTET_STRING).ok_or(UNSUPPORTED)?;
    let iterations = parameters.number().ok_or(CORRUPT)?;
    Ok((salt, check_iterations(iterations)?))
}

/// # Errors
/// Fails if the iteration count is zero or exceeds the limit.
pub fn check_iterations(iterations: u32) -> Result<NonZeroU32, String> {
    let iterations = NonZeroU32::new(iterations).filter(|n| n.get() <= ITERATIONS_MAX);
    iterations
        .ok_or_else(|| format!("the key derivation needs more than {ITERATIONS_MAX} iterations"))
}

fn decrypt_pbes2(
    mut parameters: Reader<'_>,
    data: &[u8],
    password: &str,
) -> Result<Vec<u8>, String> {
    let mut derivation = parameters.inside(SEQUENCE).ok_or(CORRUPT)?;
    let mut encryption = parameters.inside(SEQUENCE).ok_or(CORRUPT)?;
    if derivation.expect(OBJECT_ID) != Some(PBKDF2) {
        return Err(UNSUPPORTED.to_owned());
    }
    let mut derivation = derivation.inside(SEQUENCE).ok_or(CORRUPT)?;
    let (salt, iterations) = salt_and_iterations(&mut derivation)?;
    // Skip the key length, which the cipher determines.
    derivation.optional(super::der::INTEGER);
    let hash = match derivation.optional(SEQUENCE) {
        None => pbkdf2::PBKDF2_HMAC_SHA1,
        Some(hash) => match Reader::new(hash).expect(OBJECT_ID).and_then(<[u8]>::last) {
            Some(7) => pbkdf2::PBKDF2_HMAC_SHA1,
            Some(9) => pbkdf2::PBKDF2_HMAC_SHA256,
            Some(10) => pbkdf2::PBKDF2_HMAC_SHA384,
            Some(11) => pbkdf2::PBKDF2_HMAC_SHA512,
            _ => return Err(UNSUPPORTED.to_owned()),
        },
    };
    let derive = |length| {
        let mut key = vec![0; length];
        pbkdf2::derive(hash, iterations, salt, password.as_bytes(), &mut key);
        key
    };
    let cipher = encryption.expect(OBJECT_ID).ok_or(CORRUPT)?;
    let iv = encryption.expect(OCTET_STRING).ok_or(UNSUPPORTED)?;
    match (cipher, cipher.strip_prefix(AES_CBC)) {
        (DES_EDE3_CBC, _) => cbc::<TdesEde3>(&derive(24), iv, data),
        (_, Some([2])) => cbc::<Aes128>(&derive(16), iv, data),
        (_, Some([22])) => cbc::<Aes192>(&derive(24), iv, data),
        (_, Some([42])) => cbc::<Aes256>(&derive(32), iv, data),
        _ => Err(UNSUPPORTED.to_owned()),
    }
}

/// Decrypts in CBC mode and removes the padding.
fn cbc<C: BlockCipherDecrypt + KeyInit>(
    key: &[u8],
    iv: &[u8],
    data: &[u8],
) -> Result<Vec<u8>, String> {
    let cipher = C::new_from_slice(key).map_err(|_| CORRUPT)?;
    let cipher = cbc::Decryptor::inner_iv_slice_init(cipher, iv).map_err(|_| CORRUPT)?;
    let mut data = data.to_vec();
    let plain = cipher.decrypt_padded::<Pkcs7>(&mut data);
    let length = plain.map_err(|_| WRONG_PASSWORD)?.len();
    data.truncate(length);
    Ok(data)
}

/// The hash algorithm with the OID `name`.
pub fn hash(name: &[u8]) -> Option<&'static digest::Algorithm> {
    match name {
        [0x2b, 14, 3, 2, 26] => Some(&SHA1_FOR_LEGACY_USE_ONLY),
        [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, 1] => Some(&SHA256),
        [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, 2] => Some(&SHA384),
        [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, 3] => Some(&SHA512),
        _ => None,
    }
}

/// Derives a key from a password (RFC 7292, appendix B.2).
pub fn pkcs12_key(
    hash: &'static digest::Algorithm,
    password: &str,
    salt: &[u8],
    iterations: u32,
    purpose: Purpose,
    length: usize,
) -> Vec<u8> {
    let block = hash.block_len();
    // Repeats the bytes to fill whole blocks.
    let fill = |bytes: &[u8]| -> Vec<u8> {
        let length = bytes.len().next_multiple_of(block);
        bytes.iter().copied().cycle().take(length).collect()
    };
    let password = password.encode_utf16().chain([0]);
    let password: Vec<u8> = password.flat_map(u16::to_be_bytes).collect();
    let mut input = [fill(salt), fill(&password)].concat();
    let purpose = vec![purpose as u8; block];
    let mut key = Vec::new();
    while key.len() < length {
        let mut hashed = digest::digest(hash, &[&purpose[..], &input].concat());
        for _ in 1..iterations {
            hashed = digest::digest(hash, hashed.as_ref());
        }
        key.extend(hashed.as_ref());
        let added: Vec<u8> = hashed
            .as_ref()
            .iter()
            .copied()
            .cycle()
            .take(block)
            .collect();
        for block in input.chunks_mut(block) {
            let mut carry = 1;
            for (byte, added) in block.iter_mut().zip(&added).rev() {
                let sum = u16::from(*byte) + u16::from(*added) + carry;
                *byte = sum as u8;
                carry = sum >> 8;
            }
        }
    }
    key.truncate(length);
    key
}
