//! The Kerberos settings of a listener.

pub use super::kerberos_rules::KerberosRules;

use super::table::broker_name;
use super::{BrokerConfig, ConfigError};
use std::path::PathBuf;

const MECHANISMS: &str = broker_name("sasl.enabled.mechanisms");
const KEYTAB: &str = broker_name("sasl.kerberos.keytab");
const PRINCIPAL: &str = broker_name("sasl.kerberos.principal");
const RULES: &str = broker_name("sasl.kerberos.principal.to.local.rules");
const SERVICE: &str = broker_name("sasl.kerberos.service.name");

#[derive(Debug)]
pub struct KerberosSettings {
    pub keytab: PathBuf,
    /// The broker's principal, or only the service with which it begins.
    pub service: String,
    pub rules: KerberosRules,
}

impl BrokerConfig {
    /// The settings of a listener that offers GSSAPI.
    ///
    /// # Errors
    /// Fails if no keytab is set, or a rule is invalid.
    pub fn kerberos_settings(&self, listener: &str) -> Result<KerberosSettings, ConfigError> {
        let get = |setting| self.effective_for(listener, setting);
        if get(KEYTAB).value.is_empty() {
            let reason = format!("GSSAPI needs the broker's Kerberos keys: set {KEYTAB}");
            return Err(self.invalid_setting(&get(MECHANISMS), reason));
        }
        let service = match get(PRINCIPAL).value {
            "" => get(SERVICE).value,
            principal => principal,
        };
        let rules = KerberosRules::parse(get(RULES).value);
        Ok(KerberosSettings {
            keytab: get(KEYTAB).value.into(),
            service: service.to_owned(),
            rules: rules.map_err(|reason| self.invalid_setting(&get(RULES), reason))?,
        })
    }

    /// The error for a listener whose keytab cannot be used.
    pub fn invalid_keytab(&self, listener: &str, reason: String) -> ConfigError {
        self.invalid_setting(&self.effective_for(listener, KEYTAB), reason)
    }
}
