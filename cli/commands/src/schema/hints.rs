//! Remedies for the errors of a schema registry.

use std::sync::OnceLock;
use tidelog_client::ErrorKind;
use tidelog_client::schemas::{Error, codes};

static WITHHELD: OnceLock<&'static str> = OnceLock::new();

/// Records why this process sends no credentials to the registry.
pub(crate) fn set_withheld(reason: &'static str) {
    WITHHELD.get_or_init(|| reason);
}

pub(crate) fn remedy(error: &Error) -> Option<&'static str> {
    Some(match error {
        Error::Unreachable {
            kind: Some(ErrorKind::UnknownIssuer),
            ..
        } => {
            "trust the registry's CA with --tls-ca FILE, or with `authorities` in the profile's \
             registry"
        }
        Error::Unreachable {
            kind: Some(ErrorKind::Refused),
            ..
        } => {
            "is the registry running? `tidelog dev --enable registry` starts a local one, and \
             --registry selects another"
        }
        Error::InvalidResponse(_) => {
            "is that the URL of a schema registry? Tidelog's needs schema.registry.enable=true"
        }
        Error::Rejected { status: 401, .. } => WITHHELD.get().copied().unwrap_or(
            "authenticate with --sasl-user NAME and --sasl-password-file FILE, with a profile, or \
             with USER:PASSWORD@ in the URL",
        ),
        Error::Rejected { code, .. } => match *code {
            codes::VERSION_NOT_FOUND => "`tidelog schema list --versions` shows the versions",
            codes::REFERENCED => "`tidelog schema get SUBJECT:VERSION --long` shows their ids",
            _ => return None,
        },
        _ => return None,
    })
}
