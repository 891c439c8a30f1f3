//! Plays the KDC and the client, so that arbitrary bytes also reach the parsers behind the encryption.

use super::{Keytab, Negotiation, Refusal, ReplayCache};
use kerbcore::der::{
    TAG_BIT_STRING, application, encode_general_string as text, encode_generalized_time as time,
    encode_integer as integer, encode_sequence, explicit, tlv,
};
use kerbcore::messages::Ticket;
use kerbcore::types::{Checksum, EncryptedData, EncryptionKey, PrincipalName};
use kerbcore::{Enctype, KerberosKey, gss};

/// 2030-01-01T12:00:00Z.
pub const NOW: i64 = 1_893_499_200;

/// The places at which [`Login::run`] lets its caller change the bytes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Part {
    Keytab,
    Ticket,
    Authenticator,
    First,
    Choice,
    Last,
}

pub const PARTS: [Part; 6] = [
    Part::Keytab,
    Part::Ticket,
    Part::Authenticator,
    Part::First,
    Part::Choice,
    Part::Last,
];

#[derive(Clone)]
pub struct Login {
    pub encryption_type: i32,
    pub session_type: i32,
    /// The keytab has the versions 1 and 2.
    pub version: u8,
    pub service: &'static str,
    pub client: &'static str,
    pub author: &'static str,
    pub flags: u32,
    /// Hours and minutes on the day of [`NOW`].
    pub start: &'static str,
    pub end: &'static str,
    pub clock: &'static str,
    pub is_mutual: bool,
}

pub const VALID: Login = Login {
    encryption_type: 18,
    session_type: 18,
    version: 2,
    service: "kafka/host",
    client: "ann",
    author: "ann",
    flags: 0,
    start: "1100",
    end: "1300",
    clock: "1200",
    is_mutual: false,
};

fn key(encryption_type: i32, byte: u8) -> KerberosKey {
    let kind = Enctype::from_i32(encryption_type).unwrap();
    KerberosKey::new(kind, vec![byte; kind.key_len()]).unwrap()
}

fn name(text: &str) -> PrincipalName {
    PrincipalName {
        name_type: 1,
        name_string: text.split('/').map(str::to_owned).collect(),
    }
}

fn structure(tag: u8, fields: &[(u8, Vec<u8>)]) -> Vec<u8> {
    let fields = fields.iter().flat_map(|(tag, value)| explicit(*tag, value));
    application(tag, &encode_sequence(&Vec::from_iter(fields)))
}

fn bits(flags: u32) -> Vec<u8> {
    tlv(TAG_BIT_STRING, &[&[0][..], &flags.to_be_bytes()].concat())
}

fn at(clock: &str) -> Vec<u8> {
    time(&format!("20300101{clock}00Z"))
}

fn seal(key: &KerberosKey, usage: u32, kvno: Option<u32>, plain: &[u8]) -> EncryptedData {
    let confounder = vec![0; key.enctype().confounder_len()];
    EncryptedData {
        etype: key.enctype().to_i32(),
        kvno,
        cipher: key.encrypt_with_confounder(usage, &confounder, plain),
    }
}

fn keytab() -> Vec<u8> {
    // The file begins with a removed entry.
    let mut file = vec![5, 2, 0xff, 0xff, 0xff, 0xfe, 0, 0];
    for (service, version) in [(b"kafka", 1), (b"kafka", 2), (b"other", 2)] {
        for kind in [17, 18, 19, 20, 23] {
            let key = key(kind.into(), version);
            let numbers = [version, 0, kind, 0, key.key().len() as u8];
            let entry = [
                &b"\0\x02\0\x01R\0\x05"[..],
                service,
                b"\0\x04host",
                &[0; 8],
                &numbers,
                key.key(),
            ]
            .concat();
            file.extend((entry.len() as u32).to_be_bytes());
            file.extend(entry);
        }
    }
    file
}

impl Login {
    fn first_message(
        &self,
        session: &KerberosKey,
        edited: impl Fn(Part, Vec<u8>) -> Vec<u8>,
    ) -> Vec<u8> {
        let shared = EncryptionKey {
            keytype: self.session_type,
            keyvalue: session.key().to_vec(),
        };
        let fields = [
            (0, bits(self.flags)),
            (1, shared.encode()),
            (2, text("R")),
            (3, name(self.client).encode()),
            (4, Vec::new()),
            (5, at(self.start)),
            (7, at(self.end)),
        ];
        let plain = edited(Part::Ticket, structure(3, &fields));
        let ticket = Ticket {
            tkt_vno: 5,
            realm: "R".to_owned(),
            sname: name(self.service),
            enc_part: seal(
                &key(self.encryption_type, self.version),
                2,
                Some(self.version.into()),
                &plain,
            ),
        };
        let mut options = Checksum {
            cksumtype: 0x8003,
            checksum: vec![0; 24],
        };
        options.checksum[20] = 2 * u8::from(self.is_mutual);
        let fields = [
            (0, integer(5)),
            (1, text("R")),
            (2, name(self.author).encode()),
            (3, options.encode()),
            (4, integer(0)),
            (5, at(self.clock)),
            (6, shared.encode()),
            (7, integer(9)),
        ];
        let authenticator = seal(
            session,
            11,
            None,
            &edited(Part::Authenticator, structure(2, &fields)),
        );
        let fields = [
            (0, integer(5)),
            (1, integer(14)),
            (2, bits(0)),
            (3, ticket.encode()),
            (4, authenticator.encode()),
        ];
        edited(
            Part::First,
            gss::initial_context_token(gss::TOK_ID_AP_REQ, &structure(14, &fields)),
        )
    }

    /// Runs the whole exchange, and returns the client's name.
    pub fn run(
        &self,
        seen: &ReplayCache,
        part: Part,
        edit: impl Fn(&mut Vec<u8>),
    ) -> Result<String, Refusal> {
        let edited = |other: Part, mut bytes: Vec<u8>| {
            if other == part {
                edit(&mut bytes);
            }
            bytes
        };
        let keytab = Keytab::parse(&edited(Part::Keytab, keytab()), "kafka")
            .map_err(|_| Refusal::Malformed("keytab"))?;
        let session = key(self.session_type, 7);
        let (mut negotiation, _) =
            Negotiation::accept(&self.first_message(&session, edited), &keytab, seen, NOW)?;
        if self.is_mutual {
            negotiation.respond(&[])?;
        }
        let choice = edited(Part::Choice, b"\x01\0\0\0admin".to_vec());
        let mut header = [5, 4, 0, 0xff, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 9];
        let checksum = session.checksum(24, &[&choice[..], &header].concat());
        header[5] = checksum.len() as u8;
        assert_eq!(
            negotiation.respond(&edited(
                Part::Last,
                [&header[..], &choice, &checksum].concat()
            ))?,
            None
        );
        Ok(negotiation.client().to_string())
    }
}

/// The first bytes choose a part of a valid exchange and a range in it, which the others replace.
pub fn run(data: &[u8]) {
    let [part, kind, high, low, removed, inserted @ ..] = data else {
        return;
    };
    let encryption_type = 17 + i32::from(kind % 4);
    let login = Login {
        encryption_type,
        session_type: encryption_type,
        is_mutual: kind & 4 != 0,
        ..VALID
    };
    let result = login.run(
        &ReplayCache::new(1),
        PARTS[usize::from(*part) % PARTS.len()],
        |bytes| {
            let start = usize::from(u16::from_be_bytes([*high, *low])) % bytes.len();
            let end = bytes.len().min(start + usize::from(*removed));
            bytes.splice(start..end, inserted.iter().copied());
        },
    );
    // The ticket and the authenticator both have the name, so no single change yields another one.
    assert!(result.ok().is_none_or(|client| client == "ann@R"));
}
