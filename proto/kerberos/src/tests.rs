//! Tests the refusals with tickets of a simulated KDC. `tests/interop/kerberos.sh` uses a real one.

#[path = "../../../tests/fuzz/checks/kerberos.rs"]
mod checks;

use crate::{Keytab, KeytabError, Negotiation, Principal, Refusal, ReplayCache};
use checks::{Login, NOW, Part, VALID};
use proptest::collection::vec;
use proptest::prelude::*;
use std::cell::Cell;
use std::collections::BTreeSet;

fn outcome(login: &Login, part: Part, edit: impl Fn(&mut Vec<u8>)) -> Result<String, Refusal> {
    login.run(&ReplayCache::new(9), part, edit)
}

#[test]
fn every_aes_type_and_every_key_version_is_accepted_once() {
    for encryption_type in 17..=20 {
        for (version, is_mutual) in [(1, false), (2, true)] {
            let login = Login {
                encryption_type,
                session_type: encryption_type,
                version,
                is_mutual,
                ..VALID
            };
            let seen = ReplayCache::new(9);
            assert_eq!(
                login.run(&seen, Part::First, |_| {}).as_deref(),
                Ok("ann@R")
            );
            // Bytes that no checksum covers do not make the message a new one.
            let again = login.run(&seen, Part::First, |bytes| bytes.push(0));
            assert!(matches!(again, Err(Refusal::Replay(_))));
        }
    }
}

#[test]
fn another_name_with_a_key_of_the_service_is_accepted() {
    for version in [1, 2] {
        let login = Login {
            service: "kafka/balancer",
            version,
            ..VALID
        };
        assert_eq!(outcome(&login, Part::First, |_| {}).as_deref(), Ok("ann@R"));
    }
}

#[test]
fn each_refusal_has_its_reason() {
    type Change = fn(&mut Login);
    let cases: [(Change, &str); 12] = [
        (
            |it| (it.service, it.version) = ("other/host", 3),
            "is for other/host@R",
        ),
        (|it| it.version = 3, "no key of version 3"),
        (|it| it.encryption_type = 23, "type 23 is not"),
        (|it| it.session_type = 23, "type 23 is not"),
        (|it| it.end = "1154", "has expired"),
        (|it| it.start = "1206", "not valid yet"),
        (|it| it.flags = 1 << 24, "not valid yet"),
        (|it| it.clock = "1206", "by 360 s"),
        (|it| it.clock = "1154", "by -360 s"),
        (|it| it.clock = "1é0", "time is malformed"),
        (|it| it.author = "admin", "another client"),
        (|it| it.client = "ann@OTHER", "within a component"),
    ];
    for (change, reason) in cases {
        let mut login = VALID;
        change(&mut login);
        let refusal = outcome(&login, Part::First, |_| {})
            .expect_err(reason)
            .to_string();
        assert!(refusal.contains(reason), "{refusal}");
    }
    assert_eq!(
        outcome(&VALID, Part::Choice, |bytes| bytes[0] = 4),
        Err(Refusal::SecurityLayer)
    );
}

#[test]
fn a_keytab_with_two_realms_needs_a_principal() {
    let mut file = vec![5_u8, 2];
    for realm in *b"PR" {
        file.extend_from_slice(&[0, 0, 0, 47, 0, 2, 0, 1, realm]);
        file.extend_from_slice(b"\0\x05kafka\0\x04host");
        file.extend_from_slice(&[0; 8]);
        file.extend_from_slice(&[1, 0, 17, 0, 16]);
        file.extend_from_slice(&[7; 16]);
    }
    let error = Keytab::parse(&file, "kafka").expect_err("two realms");
    assert_eq!(error, KeytabError::SeveralRealms("kafka".to_owned()));
    let keytab = Keytab::parse(&file, "kafka/host@R").expect("one realm");
    assert_eq!(keytab.realm(), "R");
}

#[test]
fn a_rotated_last_message_is_accepted() {
    let rotate = |bytes: &mut Vec<u8>| {
        bytes[7] = 12;
        bytes[16..].rotate_right(12);
    };
    assert!(outcome(&VALID, Part::Last, rotate).is_ok());
}

#[test]
fn a_truncated_or_changed_message_is_refused() {
    let login = Login {
        encryption_type: 19,
        session_type: 19,
        ..VALID
    };
    // Kerberos does not protect the options, the service's name and its type, the key version and one
    // encryption type.
    for (part, unprotected_bytes) in [(Part::First, 17), (Part::Last, 0)] {
        let length = Cell::new(0);
        outcome(&login, part, |bytes| length.set(bytes.len())).expect("valid");
        let mut accepted = 0;
        for at in 0..length.get() {
            assert!(outcome(&login, part, |bytes| bytes.truncate(at)).is_err());
            accepted += usize::from(outcome(&login, part, |bytes| bytes[at] ^= 1).is_ok());
        }
        assert_eq!(accepted, unprotected_bytes, "{part:?}");
    }
}

proptest! {
    #[test]
    fn arbitrary_changes_authenticate_no_other_client(head: [u8; 4], bytes in vec(any::<u8>(), 0..4)) {
        checks::run(&[&head[..], &[bytes.len() as u8], &bytes].concat());
    }

    #[test]
    fn a_full_cache_accepts_no_replay_and_locks_no_other_client_out(
        steps in vec((0..20_i64, -6..12_i64, 0..3_u8), 0..80),
    ) {
        let client = |name: &str| Principal { components: vec![name.into()], realm: "R".into() };
        let (cache, mut accepted, mut now) = (ReplayCache::new(4), BTreeSet::new(), NOW);
        for (pause, time, byte) in steps {
            now += pause;
            let stamp = (NOW + 50 * time, [byte; 12]);
            if (stamp.0 - now).abs() <= 300 && cache.insert(&client("busy"), stamp, now) {
                prop_assert!(accepted.insert(stamp));
            }
        }
        prop_assert!(cache.insert(&client("calm"), (now - 300, [0; 12]), now));
    }
}
