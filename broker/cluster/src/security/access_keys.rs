//! The ids and secrets of access keys. A secret is derived from the secret that all brokers share,
//! as the password of a delegation token is, so a broker can also check signatures made with it.

use super::sasl::credential::constant_time_eq;
use super::tokens::hmac_of;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use tidelog_broker_metadata::metadata::access::Access;
use tidelog_broker_metadata::metadata::access::keys::AccessKeyRecord;
use uuid::Uuid;

const ID_PREFIX: &str = "TL";
const ID_DIGITS: usize = 32;
/// These make 40 characters, as in the secrets of AWS.
const SECRET_BYTES: usize = 30;

pub fn new_id() -> String {
    format!("{ID_PREFIX}{:X}", Uuid::new_v4().simple())
}

/// Whether [`new_id`] could have returned this.
pub fn is_id(text: &str) -> bool {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'A'..=b'F');
    let digits = text.strip_prefix(ID_PREFIX);
    digits.is_some_and(|digits| digits.len() == ID_DIGITS && digits.bytes().all(is_digit))
}

/// The secret depends on the user too, so that importing an id for another user reveals nothing.
pub fn secret_of(broker_secret: &str, key: &AccessKeyRecord) -> String {
    let input = format!("access key {} {}", key.id, key.user);
    BASE64.encode(&hmac_of(broker_secret, &input)[..SECRET_BYTES])
}

/// The key with this id and secret. There is none while `broker_secret` is empty.
pub fn verify<'a>(
    broker_secret: &str,
    access: &'a Access,
    id: &str,
    secret: &str,
) -> Option<&'a AccessKeyRecord> {
    let is_equal = |expected: &str| constant_time_eq(expected.as_bytes(), secret.as_bytes());
    find_proven(broker_secret, access, id, &is_equal)
}

/// Like [`verify`], for a proof of the secret, such as a signature.
pub fn find_proven<'a>(
    broker_secret: &str,
    access: &'a Access,
    id: &str,
    is_proven: &dyn Fn(&str) -> bool,
) -> Option<&'a AccessKeyRecord> {
    let key = access.keys.get(id).filter(|_| !broker_secret.is_empty())?;
    is_proven(&secret_of(broker_secret, key)).then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn key(id: &str, user: &str) -> AccessKeyRecord {
        AccessKeyRecord {
            id: id.to_owned(),
            user: user.to_owned(),
            created_ms: 0,
        }
    }

    #[test]
    fn a_key_accepts_only_its_own_secret() {
        let own = key("TL1", "ann");
        let access = Access {
            keys: Arc::new([(own.id.clone(), own.clone())].into_iter().collect()),
            ..Access::default()
        };
        // Issued secrets must stay valid in later builds.
        let secret = "EMRNSv8ZsKqQI3n1qFiwlXNBMU-p97l8olafIbr6";
        assert_eq!(secret_of("shared", &own), secret);
        assert_eq!(verify("shared", &access, "TL1", secret), Some(&own));
        assert_eq!(verify("shared", &access, "TL2", secret), None);
        assert_eq!(verify("", &access, "TL1", &secret_of("", &own)), None);
        for wrong in [
            String::new(),
            secret_of("other", &own),
            secret_of("shared", &key("TL1", "bob")),
            secret_of("shared", &key("TL2", "ann")),
        ] {
            assert_eq!(verify("shared", &access, "TL1", &wrong), None);
        }
    }

    #[test]
    fn ids_have_one_form() {
        let id = new_id();
        assert!(is_id(&id) && id != new_id());
        assert!(!is_id(&id[..33]) && !is_id(&id.to_lowercase()) && !is_id(&format!("{id} ann")));
    }
}
