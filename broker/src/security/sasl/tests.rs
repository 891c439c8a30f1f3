use super::scram::First;
use super::*;
use crate::metadata::MetadataImage;
use crate::metadata::access::users::User;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use proptest::collection::vec;
use proptest::prelude::*;
use ring::pbkdf2;
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::{Arc, LazyLock};
use tokio::runtime::{Builder, Runtime};

/// Ann's password is "pencil", for both hashes.
static IMAGE: LazyLock<Arc<MetadataImage>> = LazyLock::new(|| {
    let hashes = [ScramHash::Sha256, ScramHash::Sha512];
    let own = hashes.map(|hash| (hash, credential::of_password("pencil", hash)));
    let mut image = MetadataImage::default();
    let users = BTreeMap::from([("ann".to_owned(), User::from(own))]);
    image.access.users = Arc::new(users);
    Arc::new(image)
});

fn runtime() -> Runtime {
    let mut runtime = Builder::new_current_thread();
    runtime.build().expect("a runtime")
}

async fn next(exchange: &mut Exchange, passwords: &Passwords, message: &[u8]) -> Step {
    let knowledge = Knowledge {
        image: &IMAGE,
        passwords,
        token_secret: "",
        bearers: None,
    };
    exchange.next(&knowledge, message).await
}

async fn plain(passwords: &Passwords, message: &str) -> Result<String, Refusal> {
    let mut exchange = Exchange::new(Mechanism::Plain);
    match next(&mut exchange, passwords, message.as_bytes()).await {
        Step::LoggedIn(proof) => Ok(proof.user),
        Step::Refused(refusal) => Err(refusal),
        Step::Answer(_) => panic!("PLAIN has one message"),
    }
}

/// Computes the client-final message for the broker's challenge.
fn proof(
    (hash, repeated): (ScramHash, &str),
    password: &str,
    first_bare: &str,
    question: &str,
) -> String {
    let fields: Vec<&str> = question.split(',').map(|field| &field[2..]).collect();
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
    let said = format!("{first_bare},{question},{signed}");
    let stored_key = credential::stored_key(hash, &client_key);
    let signature = credential::sign(hash, &stored_key, said.as_bytes());
    let proof = client_key.iter().zip(signature).map(|(k, s)| k ^ s);
    format!("{signed},p={}", BASE64.encode(proof.collect::<Vec<u8>>()))
}

async fn scram(mechanism: Mechanism, user: &str, password: &str) -> (String, Step) {
    let passwords = Passwords::default();
    let mut exchange = Exchange::new(mechanism);
    let bare = format!("n={user},r=abc");
    let first = next(&mut exchange, &passwords, format!("n,,{bare}").as_bytes()).await;
    let Step::Answer(question) = first else {
        panic!("{first:?}");
    };
    let question = String::from_utf8(question).expect("text");
    let hash = mechanism.hash().expect("a SCRAM mechanism");
    // Repeat the client nonce, as librdkafka 2.0 does.
    let repeated = if mechanism == Mechanism::ScramSha256 {
        "abc"
    } else {
        ""
    };
    let proof = proof((hash, repeated), password, &bare, &question);
    let last = next(&mut exchange, &passwords, proof.as_bytes()).await;
    let after = next(&mut exchange, &passwords, proof.as_bytes()).await;
    assert!(
        matches!(after, Step::Refused(_)),
        "the exchange has finished"
    );
    (question, last)
}

/// RFC 7677.
#[test]
fn the_conversation_is_that_of_the_standard() {
    let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").expect("base64");
    let mut salted = [0; 32];
    let iterations = NonZeroU32::new(4096).expect("non-zero");
    let algorithm = pbkdf2::PBKDF2_HMAC_SHA256;
    pbkdf2::derive(algorithm, iterations, &salt, b"pencil", &mut salted);
    let kept = credential::of_salted(&salted, salt, 4096, ScramHash::Sha256);
    assert!(credential::is_of(&kept, b"pencil", ScramHash::Sha256));

    let first = || First::read(b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO").expect("a message");
    assert_eq!(first().user, "user");
    let nonce = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    let challenge = || first().challenge(kept.clone(), ScramHash::Sha256, nonce);
    let (asked, question) = challenge();
    assert_eq!(
        question,
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
    );
    let right = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                 p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    let answer = asked.answer(right.as_bytes());
    let expected = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
    assert_eq!(answer.as_deref(), Ok(expected));
    let proof = right.find("p=").expect("a proof");
    for wrong in [
        right.replace("p=d", "p=e"),
        right.replace("k0,", "k1,"),
        right[..proof].to_owned() + "p=",
        right[..proof].to_owned(),
    ] {
        assert!(challenge().0.answer(wrong.as_bytes()).is_err(), "{wrong}");
    }
}

#[test]
fn names_and_wishes_are_read_as_they_are_meant() {
    let read = |message: &str| First::read(message.as_bytes());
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
fn the_same_users_log_in_by_every_mechanism() {
    runtime().block_on(async {
        let passwords = Passwords::default();
        for _ in 0..2 {
            assert_eq!(
                plain(&passwords, "\0ann\0pencil").await.as_deref(),
                Ok("ann")
            );
        }
        let wrong = plain(&passwords, "\0ann\0pen").await.expect_err("rejected");
        let nobody = plain(&passwords, "\0bob\0pencil").await;
        let nobody = nobody.expect_err("rejected");
        assert_eq!(wrong.told, nobody.told, "the client sees the same error");
        assert_ne!(
            wrong.reason, nobody.reason,
            "the log shows different reasons"
        );
        assert!(plain(&passwords, "bob\0ann\0pencil").await.is_err());

        for mechanism in [Mechanism::ScramSha256, Mechanism::ScramSha512] {
            let (question, last) = scram(mechanism, "ann", "pencil").await;
            assert!(matches!(last, Step::LoggedIn(proof) if proof.user == "ann"));
            let (_, wrong) = scram(mechanism, "ann", "pen").await;
            let (other, nobody) = scram(mechanism, "bob", "pencil").await;
            assert!(matches!(wrong, Step::Refused(_)) && matches!(nobody, Step::Refused(_)));
            assert_eq!(question.len(), other.len(), "{question} {other}");
            let salt = |question: String| question.split(',').nth(1).map(str::to_owned);
            let (again, _) = scram(mechanism, "bob", "pencil").await;
            assert_eq!(salt(other), salt(again), "an unknown user's salt is stable");
        }
    });
}

#[test]
fn a_password_that_was_changed_is_not_remembered() {
    runtime().block_on(async {
        let passwords = Passwords::default();
        let users = |password| {
            let credential = credential::of_password(password, ScramHash::Sha256);
            let own = User::from([(ScramHash::Sha256, credential)]);
            Arc::new(BTreeMap::from([("ann".to_owned(), own)]))
        };
        let (before, after) = (users("old"), users("new"));
        assert!(passwords.is_right(&before, "ann", b"old").await);
        assert!(!passwords.is_right(&after, "ann", b"old").await);
        assert!(passwords.is_right(&after, "ann", b"new").await);
        assert!(!passwords.is_right(&Arc::default(), "ann", b"new").await);

        // A different password for each mechanism, as Kafka's tools allow.
        let other = credential::of_password("other", ScramHash::Sha512);
        let mut both = BTreeMap::clone(&after);
        both.entry("ann".to_owned())
            .or_default()
            .insert(ScramHash::Sha512, other);
        let both = Arc::new(both);
        for (password, is_right) in [
            ("new", true),
            ("other", true),
            ("new", true),
            ("old", false),
        ] {
            let found = passwords.is_right(&both, "ann", password.as_bytes()).await;
            assert_eq!(found, is_right, "{password}");
        }
    });
}

#[test]
fn the_final_message_must_repeat_the_header() {
    let hash = ScramHash::Sha256;
    let kept = &IMAGE.access.users["ann"][&hash];
    // `proof` always sends `c=biws`, which stands for `n,,`.
    for (header, is_accepted) in [("n,,", true), ("y,,", false), ("n,a=ann,", false)] {
        let bare = "n=ann,r=abc";
        let first = First::read(format!("{header}{bare}").as_bytes()).expect("a message");
        let (challenge, question) = first.challenge(kept.clone(), hash, "def");
        let last = proof((hash, ""), "pencil", bare, &question);
        assert_eq!(
            challenge.answer(last.as_bytes()).is_ok(),
            is_accepted,
            "{header}"
        );
    }
    let first = First::read(b"y,a=ann,n=ann,r=abc").expect("a message");
    let (challenge, _) = first.challenge(kept.clone(), hash, "def");
    let last = format!("c={},r=abcdef,p=", BASE64.encode("y,a=ann,"));
    assert_eq!(
        challenge.answer(last.as_bytes()),
        Err("wrong password".to_owned())
    );
}

#[test]
fn a_refused_token_is_told_before_the_login_fails() {
    runtime().block_on(async {
        let passwords = Passwords::default();
        let mut exchange = Exchange::new(Mechanism::OAuthBearer);
        let first = b"n,,\x01auth=Bearer a.b.c\x01\x01";
        let told = next(&mut exchange, &passwords, first).await;
        assert_eq!(told, Step::Answer(oauth::INVALID.into()));
        let last = next(&mut exchange, &passwords, b"\x01").await;
        assert!(matches!(
            last,
            Step::Refused(Refusal {
                told: Some(oauth::INVALID),
                ..
            })
        ));
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    /// Arbitrary messages never authenticate a client that does not know the password.
    #[test]
    fn no_bytes_log_anybody_in(
        mechanism in 0..4_usize,
        begins_well in any::<bool>(),
        messages in vec(vec(prop_oneof![Just(0), Just(1), Just(b','), Just(b'='), any::<u8>()], 0..60), 1..4),
    ) {
        let passwords = Passwords::default();
        let mut exchange = Exchange::new(Mechanism::ALL[mechanism]);
        runtime().block_on(async {
            if begins_well {
                next(&mut exchange, &passwords, b"n,,n=ann,r=x").await;
            }
            for message in &messages {
                let step = next(&mut exchange, &passwords, message).await;
                assert!(!matches!(step, Step::LoggedIn(_)), "{message:?}");
            }
        });
    }
}
