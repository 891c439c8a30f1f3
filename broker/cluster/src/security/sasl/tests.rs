use super::scram::ClientFirst;
use super::*;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use proptest::collection::vec;
use proptest::prelude::*;
use ring::pbkdf2;
use std::num::NonZeroU32;
use std::sync::{Arc, LazyLock};
use tidelog_broker_metadata::config::Mechanism;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::access::users::{ScramHash, User, Users};
use tidelog_messaging::{HashAlgorithm, PasswordHash};
use tokio::runtime::{Builder, Runtime};

/// Ann's password is "pencil", for both hashes. So is Dan's, who has an imported hash of it.
static IMAGE: LazyLock<Arc<MetadataImage>> = LazyLock::new(|| {
    let hashes = [ScramHash::Sha256, ScramHash::Sha512];
    let own = hashes.map(|hash| (hash, credential::from_password("pencil", hash)));
    let mut image = MetadataImage::default();
    let digest = ring::digest::digest(&ring::digest::SHA256, b"saltpencil");
    let hash = PasswordHash::parse(HashAlgorithm::Sha256, &[b"salt", digest.as_ref()].concat());
    let hashed = [(imported::HASH, imported::from_hash(&hash.expect("a hash")))];
    let users = Users::from_iter([
        ("ann".to_owned(), User::from(own)),
        ("dan".to_owned(), User::from(hashed)),
    ]);
    image.access.users = Arc::new(users);
    Arc::new(image)
});

fn runtime() -> Runtime {
    let mut runtime = Builder::new_current_thread();
    runtime.build().expect("a runtime")
}

async fn next(exchange: &mut Exchange, passwords: &Passwords, message: &[u8]) -> Step {
    let context = AuthContext {
        image: &IMAGE,
        passwords,
        token_secret: "",
        oauth_validator: None,
        kerberos: None,
    };
    exchange.next(&context, message).await
}

async fn plain(passwords: &Passwords, message: &str) -> Result<String, AuthFailure> {
    let mut exchange = Exchange::new(Mechanism::Plain);
    match next(&mut exchange, passwords, message.as_bytes()).await {
        Step::Authenticated(proof) => Ok(proof.user),
        Step::Failed(failure) => Err(failure),
        Step::Challenge(_) => panic!("PLAIN has one message"),
    }
}

/// Computes the client-final message for the broker's challenge.
fn proof(
    (hash, repeated): (ScramHash, &str),
    password: &str,
    first_bare: &str,
    server_first: &str,
) -> String {
    let fields: Vec<&str> = server_first.split(',').map(|field| &field[2..]).collect();
    let salt = BASE64.decode(fields[1]).expect("base64");
    let iterations = fields[2].parse().expect("a number");
    let mut salted = vec![0; credential::hash_bytes(hash)];
    let algorithm = match hash {
        ScramHash::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        _ => pbkdf2::PBKDF2_HMAC_SHA256,
    };
    let iterations = NonZeroU32::new(iterations).expect("non-zero");
    let password = password.as_bytes();
    pbkdf2::derive(algorithm, iterations, &salt, password, &mut salted);
    let client_key = credential::sign(hash, &salted, b"Client Key");
    let signed = format!("c=biws,r={repeated}{}", fields[0]);
    let auth_message = format!("{first_bare},{server_first},{signed}");
    let stored_key = credential::stored_key(hash, &client_key);
    let signature = credential::sign(hash, &stored_key, auth_message.as_bytes());
    let proof = client_key.iter().zip(signature).map(|(k, s)| k ^ s);
    format!("{signed},p={}", BASE64.encode(proof.collect::<Vec<u8>>()))
}

async fn scram(mechanism: Mechanism, user: &str, password: &str) -> (String, Step) {
    let passwords = Passwords::default();
    let mut exchange = Exchange::new(mechanism);
    let bare = format!("n={user},r=abc");
    let first = next(&mut exchange, &passwords, format!("n,,{bare}").as_bytes()).await;
    let Step::Challenge(server_first) = first else {
        panic!("{first:?}");
    };
    let server_first = String::from_utf8(server_first).expect("text");
    let hash = mechanism.hash().expect("a SCRAM mechanism");
    // Repeat the client nonce, as librdkafka 2.0 does.
    let repeated = if mechanism == Mechanism::ScramSha256 {
        "abc"
    } else {
        ""
    };
    let proof = proof((hash, repeated), password, &bare, &server_first);
    let last = next(&mut exchange, &passwords, proof.as_bytes()).await;
    let after = next(&mut exchange, &passwords, proof.as_bytes()).await;
    assert!(
        matches!(after, Step::Failed(_)),
        "the exchange has finished"
    );
    (server_first, last)
}

/// RFC 7677.
#[test]
fn the_exchange_matches_the_rfc_example() {
    let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").expect("base64");
    let mut salted = [0; 32];
    let iterations = NonZeroU32::new(4096).expect("non-zero");
    let algorithm = pbkdf2::PBKDF2_HMAC_SHA256;
    pbkdf2::derive(algorithm, iterations, &salt, b"pencil", &mut salted);
    let stored = credential::from_salted(&salted, salt, 4096, ScramHash::Sha256);
    assert!(credential::matches_password(
        &stored,
        b"pencil",
        ScramHash::Sha256
    ));

    let first = || ClientFirst::read(b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO").expect("a message");
    assert_eq!(first().user, "user");
    let nonce = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    let challenge = || first().challenge(stored.clone(), ScramHash::Sha256, nonce);
    let (pending, server_first) = challenge();
    assert_eq!(
        server_first,
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
    );
    let right = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                 p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    let server_final = pending.verify(right.as_bytes());
    let expected = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
    assert_eq!(server_final.as_deref(), Ok(expected));
    let proof = right.find("p=").expect("a proof");
    for wrong in [
        right.replace("p=d", "p=e"),
        right.replace("k0,", "k1,"),
        right[..proof].to_owned() + "p=",
        right[..proof].to_owned(),
    ] {
        assert!(challenge().0.verify(wrong.as_bytes()).is_err(), "{wrong}");
    }
}

#[test]
fn parses_user_names_and_extensions() {
    let read = |message: &str| ClientFirst::read(message.as_bytes());
    let token = read("n,a=a=3Db=2Cc,n=a=3Db=2Cc,r=x,tokenauth=true").expect("a message");
    assert!(token.by_token && token.user == "a=b,c");
    assert!(!read("y,,n=a,r=x").expect("a message").by_token);
    for wrong in [
        "",
        "n,,",
        "n,,n=a",
        "n,,n=,r=x",
        "n,,n=a,r=",
        "n,a=b,n=a,r=x",
        "n,b,n=a,r=x",
        "n,,n=a=b,r=x",
        "n,,m=1,n=a,r=x",
        "p=tls-unique,,n=a,r=x",
    ] {
        assert!(read(wrong).is_err(), "{wrong}");
    }
    let bearer = oauth::read(b"n,a=ann,\x01auth=Bearer a.b.c\x01traceId=1\x01\x01");
    let bearer = bearer.expect("a message");
    assert_eq!((&*bearer.user, bearer.token), ("ann", "a.b.c"));
    for wrong in ["", "n,,\u{1}\u{1}", "n,,\u{1}auth=Basic a\u{1}\u{1}", "n,,"] {
        assert!(oauth::read(wrong.as_bytes()).is_err(), "{wrong}");
    }
}

#[test]
fn the_same_users_authenticate_with_every_mechanism() {
    runtime().block_on(async {
        let passwords = Passwords::default();
        for _ in 0..2 {
            assert_eq!(
                plain(&passwords, "\0ann\0pencil").await.as_deref(),
                Ok("ann")
            );
        }
        let wrong = plain(&passwords, "\0ann\0pen").await.expect_err("rejected");
        let unknown = plain(&passwords, "\0bob\0pencil").await;
        let unknown = unknown.expect_err("rejected");
        assert_eq!(
            wrong.client_message, unknown.client_message,
            "the client sees the same error"
        );
        assert_ne!(
            wrong.reason, unknown.reason,
            "the log shows different reasons"
        );
        assert!(plain(&passwords, "bob\0ann\0pencil").await.is_err());

        for mechanism in [Mechanism::ScramSha256, Mechanism::ScramSha512] {
            let (server_first, last) = scram(mechanism, "ann", "pencil").await;
            assert!(matches!(last, Step::Authenticated(proof) if proof.user == "ann"));
            let (_, wrong) = scram(mechanism, "ann", "pen").await;
            let (other, unknown) = scram(mechanism, "bob", "pencil").await;
            assert!(matches!(wrong, Step::Failed(_)) && matches!(unknown, Step::Failed(_)));
            assert_eq!(server_first.len(), other.len(), "{server_first} {other}");
            let salt = |server_first: String| server_first.split(',').nth(1).map(str::to_owned);
            let (again, _) = scram(mechanism, "bob", "pencil").await;
            assert_eq!(salt(other), salt(again), "an unknown user's salt is stable");
        }
    });
}

#[test]
fn an_imported_hash_works_with_plain_and_looks_like_no_user_to_scram() {
    runtime().block_on(async {
        let passwords = Passwords::default();
        assert_eq!(
            plain(&passwords, "\0dan\0pencil").await.as_deref(),
            Ok("dan")
        );
        assert!(plain(&passwords, "\0dan\0pen").await.is_err());
        let (challenge, last) = scram(Mechanism::ScramSha256, "dan", "pencil").await;
        let (of_unknown, _) = scram(Mechanism::ScramSha256, "bob", "pencil").await;
        assert!(matches!(last, Step::Failed(_)));
        assert_eq!(challenge.len(), of_unknown.len(), "{challenge}");
    });
}

#[test]
fn changing_a_password_invalidates_the_cache() {
    runtime().block_on(async {
        let passwords = Passwords::default();
        let users = |password| {
            let credential = credential::from_password(password, ScramHash::Sha256);
            let own = User::from([(ScramHash::Sha256, credential)]);
            Arc::new(Users::from_iter([("ann".to_owned(), own)]))
        };
        let (before, after) = (users("old"), users("new"));
        assert!(passwords.verify(&before, "ann", b"old").await);
        assert!(!passwords.verify(&after, "ann", b"old").await);
        assert!(passwords.verify(&after, "ann", b"new").await);
        assert!(!passwords.verify(&Arc::default(), "ann", b"new").await);

        // A different password for each mechanism, as Kafka's tools allow.
        let other = credential::from_password("other", ScramHash::Sha512);
        let mut both = Users::clone(&after);
        both.get_or_default("ann".to_owned())
            .insert(ScramHash::Sha512, other);
        let both = Arc::new(both);
        for (password, is_valid) in [
            ("new", true),
            ("other", true),
            ("new", true),
            ("old", false),
        ] {
            let found = passwords.verify(&both, "ann", password.as_bytes()).await;
            assert_eq!(found, is_valid, "{password}");
        }
    });
}

#[test]
fn the_final_message_must_repeat_the_header() {
    let hash = ScramHash::Sha256;
    let stored = &IMAGE.access.users["ann"][&hash];
    // `proof` always sends `c=biws`, which stands for `n,,`.
    for (header, is_accepted) in [("n,,", true), ("y,,", false), ("n,a=ann,", false)] {
        let bare = "n=ann,r=abc";
        let first = ClientFirst::read(format!("{header}{bare}").as_bytes()).expect("a message");
        let (challenge, server_first) = first.challenge(stored.clone(), hash, "def");
        let last = proof((hash, ""), "pencil", bare, &server_first);
        assert_eq!(
            challenge.verify(last.as_bytes()).is_ok(),
            is_accepted,
            "{header}"
        );
    }
    let first = ClientFirst::read(b"y,a=ann,n=ann,r=abc").expect("a message");
    let (challenge, _) = first.challenge(stored.clone(), hash, "def");
    let last = format!("c={},r=abcdef,p=", BASE64.encode("y,a=ann,"));
    assert_eq!(
        challenge.verify(last.as_bytes()),
        Err("wrong password".to_owned())
    );
}

#[test]
fn an_invalid_token_is_reported_before_authentication_fails() {
    runtime().block_on(async {
        let passwords = Passwords::default();
        let mut exchange = Exchange::new(Mechanism::OAuthBearer);
        let first = b"n,,\x01auth=Bearer a.b.c\x01\x01";
        let step = next(&mut exchange, &passwords, first).await;
        assert_eq!(step, Step::Challenge(oauth::INVALID.into()));
        let last = next(&mut exchange, &passwords, b"\x01").await;
        assert!(matches!(
            last,
            Step::Failed(AuthFailure {
                client_message: Some(oauth::INVALID),
                ..
            })
        ));
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    /// Arbitrary messages never authenticate a client that does not know the password.
    #[test]
    fn arbitrary_bytes_never_authenticate(
        mechanism in 0..4_usize,
        valid_first_message in any::<bool>(),
        messages in vec(vec(prop_oneof![Just(0), Just(1), Just(b','), Just(b'='), any::<u8>()], 0..60), 1..4),
    ) {
        let passwords = Passwords::default();
        let mut exchange = Exchange::new(Mechanism::ALL[mechanism]);
        runtime().block_on(async {
            if valid_first_message {
                next(&mut exchange, &passwords, b"n,,n=ann,r=x").await;
            }
            for message in &messages {
                let step = next(&mut exchange, &passwords, message).await;
                assert!(!matches!(step, Step::Authenticated(_)), "{message:?}");
            }
        });
    }
}
