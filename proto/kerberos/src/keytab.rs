//! Reads the keys of a service from a keytab in MIT's format, version 2, which Heimdal and Active
//! Directory's `ktpass` write too.

use crate::principal::Principal;
use crate::refusal::Refusal;
use bytes::Buf as _;
use kerbcore::KerberosKey;
use kerbcore::acceptor::KU_TICKET;
use kerbcore::types::EncryptedData;
use std::ops::RangeInclusive;

/// The encryption types with AES (RFC 3962 and RFC 8009).
pub(crate) const AES: RangeInclusive<i32> = 17..=20;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeytabError {
    #[error("the file is not a keytab")]
    Format,
    #[error("the keytab is truncated or corrupt")]
    Corrupt,
    #[error("the keytab has no AES key for {0}; `klist -ke FILE` lists its keys")]
    NoKey(String),
    #[error(
        "the keytab has keys for {0} in several realms: choose one with sasl.kerberos.principal"
    )]
    SeveralRealms(String),
}

#[derive(Debug)]
struct Entry {
    principal: Principal,
    version: u32,
    key: KerberosKey,
}

/// The AES keys of one service. There is at least one, and all have the same realm.
#[derive(Debug)]
pub struct Keytab(Vec<Entry>);

fn counted<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = bytes.try_get_u16().ok()?;
    bytes.split_off(..usize::from(length))
}

/// The inner `None` is a key of another encryption type.
fn entry(mut bytes: &[u8]) -> Option<Option<Entry>> {
    let count = bytes.try_get_u16().ok()?;
    let mut text = || Some(String::from_utf8_lossy(counted(&mut bytes)?).into_owned());
    let realm = text()?;
    let components = (0..count).map(|_| text()).collect::<Option<_>>()?;
    let _name_type_and_time = bytes.try_get_u64().ok()?;
    let short_version = bytes.try_get_u8().ok()?;
    let encryption_type = bytes.try_get_u16().ok()?.into();
    let key = counted(&mut bytes)?;
    if !AES.contains(&encryption_type) {
        return Some(None);
    }
    let version = bytes.try_get_u32().ok().filter(|version| *version != 0);
    Some(Some(Entry {
        principal: Principal { components, realm },
        version: version.unwrap_or(short_version.into()),
        key: KerberosKey::from_i32(encryption_type, key.to_vec()).ok()?,
    }))
}

impl Keytab {
    /// Keeps the keys of `service`, which is `SERVICE`, `SERVICE/HOST` or `SERVICE/HOST@REALM`.
    ///
    /// # Errors
    /// Fails if the file is malformed, has no such key, or has such keys in several realms.
    pub fn parse(file: &[u8], service: &str) -> Result<Keytab, KeytabError> {
        let mut rest = file.strip_prefix(&[5, 2]).ok_or(KeytabError::Format)?;
        let mut entries = Vec::new();
        // A negative size marks a removed entry, and 0 the end.
        while let Ok(size) = rest.try_get_i32()
            && size != 0
        {
            let bytes = rest
                .split_off(..size.unsigned_abs() as usize)
                .ok_or(KeytabError::Corrupt)?;
            if size > 0 {
                entries.extend(entry(bytes).ok_or(KeytabError::Corrupt)?);
            }
        }
        entries.retain(|entry| {
            let name = entry.principal.to_string();
            name.strip_prefix(service)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '@']))
        });
        // The order of the entries must not decide whose users the rule `DEFAULT` accepts.
        if entries
            .windows(2)
            .any(|pair| pair[0].principal.realm != pair[1].principal.realm)
        {
            return Err(KeytabError::SeveralRealms(service.to_owned()));
        }
        match entries.is_empty() {
            true => Err(KeytabError::NoKey(service.to_owned())),
            false => Ok(Keytab(entries)),
        }
    }

    /// The realm of the service.
    pub fn realm(&self) -> &str {
        &self.0[0].principal.realm
    }

    /// In Active Directory, all names of an account share its key. The name in a ticket is not
    /// protected, so only the key shows which service the ticket is for.
    fn decrypt_for_alias(&self, alias: &Principal, ticket: &EncryptedData) -> Option<Vec<u8>> {
        if !alias.realm.eq_ignore_ascii_case(self.realm()) {
            return None;
        }
        self.0
            .iter()
            .filter(|entry| entry.key.enctype().to_i32() == ticket.etype)
            .find_map(|entry| entry.key.decrypt(KU_TICKET, &ticket.cipher).ok())
    }

    pub(crate) fn decrypt(
        &self,
        service: Principal,
        ticket: &EncryptedData,
    ) -> Result<Vec<u8>, Refusal> {
        // Active Directory ignores the case of names, and repeats the client's spelling.
        let name = service.to_string();
        let mut keys = Vec::from_iter(
            self.0
                .iter()
                .filter(|entry| entry.principal.to_string().eq_ignore_ascii_case(&name)),
        );
        if keys.is_empty() {
            return self
                .decrypt_for_alias(&service, ticket)
                .ok_or(Refusal::OtherService(service));
        }
        let (version, encryption_type) = (ticket.kvno.unwrap_or(0), ticket.etype);
        if !AES.contains(&encryption_type) {
            return Err(Refusal::EncryptionType(encryption_type));
        }
        keys.retain(|entry| entry.key.enctype().to_i32() == encryption_type);
        let unknown = Refusal::UnknownKey {
            version,
            encryption_type,
        };
        // A keytab that was made from a password often has a wrong version, so the newest key stands in.
        let best = keys
            .iter()
            .max_by_key(|entry| (entry.version == version, entry.version));
        let Some(entry) = best else {
            return Err(unknown);
        };
        entry
            .key
            .decrypt(KU_TICKET, &ticket.cipher)
            .map_err(|_| match entry.version == version {
                true => Refusal::Integrity("ticket"),
                false => unknown,
            })
    }
}
