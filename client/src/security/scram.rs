//! SCRAM (RFC 5802; RFC 7677 for SHA-256). Both sides prove that they know the password, or keys
//! derived from it, without sending it.

use super::sasl::ScramHash;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256, Sha512};

/// The client sends no proof to a broker that requests fewer iterations (RFC 7677).
const ITERATIONS_MIN: u32 = 4096;
/// More iterations would keep the client busy for seconds.
const ITERATIONS_MAX: u32 = 1 << 20;

/// The exchange state after the client-first message.
#[derive(Debug)]
pub(super) struct Scram {
    hash: ScramHash,
    password: String,
    first_bare: String,
    nonce: String,
}

/// The exchange state after the client-final message.
#[derive(Debug)]
pub(super) struct Proven {
    signature: Vec<u8>,
}

impl Scram {
    /// Starts an exchange and returns the client-first message. `extensions` is empty or starts
    /// with a comma.
    pub(super) fn begin(
        hash: ScramHash,
        user: &str,
        password: &str,
        nonce: &str,
        extensions: &str,
    ) -> (Scram, String) {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        let first_bare = format!("n={user},r={nonce}{extensions}");
        let first = format!("n,,{first_bare}");
        let scram = Scram {
            hash,
            password: password.to_owned(),
            first_bare,
            nonce: nonce.to_owned(),
        };
        (scram, first)
    }

    /// Computes the client-final message from the server-first message. Takes milliseconds of CPU
    /// time.
    ///
    /// # Errors
    /// Describes what is wrong with the broker's message.
    pub(super) fn prove(self, server_first: &str) -> Result<(Proven, String), String> {
        let field = |name: char| {
            let mut fields = server_first.split(',');
            let found = fields.find_map(|f| f.strip_prefix(name)?.strip_prefix('='));
            found.ok_or_else(|| format!("the broker's SCRAM message has no attribute {name}"))
        };
        let nonce = field('r')?;
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err("the broker's nonce does not extend the client's nonce".to_owned());
        }
        let salt = BASE64.decode(field('s')?).map_err(|e| e.to_string())?;
        let iterations: u32 = field('i')?
            .parse()
            .map_err(|_| "the iteration count is not a number")?;
        if !(ITERATIONS_MIN..=ITERATIONS_MAX).contains(&iterations) {
            return Err(format!(
                "the broker requested {iterations} iterations; expected between \
                 {ITERATIONS_MIN} and {ITERATIONS_MAX}"
            ));
        }
        let without_proof = format!("c=biws,r={nonce}");
        let signed = format!("{},{server_first},{without_proof}", self.first_bare);
        let password = self.password.as_bytes();
        let (proof, signature) = match self.hash {
            ScramHash::Sha256 => prove_sha256(password, &salt, iterations, signed.as_bytes()),
            ScramHash::Sha512 => prove_sha512(password, &salt, iterations, signed.as_bytes()),
        };
        let last = format!("{without_proof},p={}", BASE64.encode(proof));
        Ok((Proven { signature }, last))
    }
}

impl Proven {
    /// Verifies the server signature, which proves that the broker has the credential.
    ///
    /// # Errors
    /// Describes what is wrong with the broker's message.
    pub(super) fn check(&self, server_final: &str) -> Result<(), String> {
        if let Some(error) = server_final.strip_prefix("e=") {
            return Err(error.to_owned());
        }
        let signature = server_final.strip_prefix("v=").unwrap_or_default();
        let signature = signature.split(',').next().unwrap_or_default();
        match BASE64.decode(signature) {
            Ok(signature) if signature == self.signature => Ok(()),
            _ => Err("invalid server signature: the broker does not know the password".to_owned()),
        }
    }
}

/// Derives the salted password, which is all that a broker needs. Takes milliseconds of CPU time.
pub(crate) fn salt(hash: ScramHash, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
    match hash {
        ScramHash::Sha256 => {
            pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(password, salt, iterations).to_vec()
        }
        ScramHash::Sha512 => {
            pbkdf2::pbkdf2_hmac_array::<Sha512, 64>(password, salt, iterations).to_vec()
        }
    }
}

macro_rules! prove {
    ($name:ident, $hash:ty, $bytes:literal) => {
        fn $name(
            password: &[u8],
            salt: &[u8],
            iterations: u32,
            signed: &[u8],
        ) -> (Vec<u8>, Vec<u8>) {
            let sign = |key: &[u8], text: &[u8]| {
                let Ok(mut mac) = Hmac::<$hash>::new_from_slice(key) else {
                    unreachable!("HMAC takes keys of every length");
                };
                mac.update(text);
                mac.finalize().into_bytes()
            };
            let mut salted = [0; $bytes];
            pbkdf2::pbkdf2_hmac::<$hash>(password, salt, iterations, &mut salted);
            let client_key = sign(&salted, b"Client Key");
            let stored_key = <$hash>::digest(client_key);
            let client_signature = sign(&stored_key, signed);
            let proof = client_key.iter().zip(client_signature).map(|(k, s)| k ^ s);
            let server_key = sign(&salted, b"Server Key");
            (proof.collect(), sign(&server_key, signed).to_vec())
        }
    };
}

prove!(prove_sha256, Sha256, 32);
prove!(prove_sha512, Sha512, 64);

#[cfg(test)]
mod tests {
    use super::*;

    const SERVER_FIRST: &str =
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";

    fn begin() -> (Scram, String) {
        Scram::begin(
            ScramHash::Sha256,
            "user",
            "pencil",
            "rOprNGfwEbeRWgbNEkqO",
            "",
        )
    }

    /// The example from RFC 7677.
    #[test]
    fn the_exchange_matches_rfc_7677() {
        let (scram, first) = begin();
        assert_eq!(first, "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let (proven, last) = scram.prove(SERVER_FIRST).unwrap();
        assert_eq!(
            last,
            "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
             p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
        );
        let good = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        proven.check(good).unwrap();
        for wrong in ["", "v=", "v=AAAA", "e=other-error"] {
            proven.check(wrong).unwrap_err();
        }
    }

    #[test]
    fn invalid_server_first_messages_are_rejected() {
        for wrong in [
            "r=other,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096",
            "r=rOprNGfwEbeRWgbNEkqO,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096",
            "r=rOprNGfwEbeRWgbNEkqOx,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=1",
            "r=rOprNGfwEbeRWgbNEkqOx,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=999999999",
            "r=rOprNGfwEbeRWgbNEkqOx,s=!,i=4096",
            "",
        ] {
            begin().0.prove(wrong).unwrap_err();
        }
    }

    #[test]
    fn special_characters_in_user_names_are_escaped() {
        let (_, first) = Scram::begin(ScramHash::Sha512, "a=b,c", "p", "n", ",x=y");
        assert_eq!(first, "n,,n=a=3Db=2Cc,r=n,x=y");
    }
}
