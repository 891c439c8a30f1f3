//! Refuses GSSAPI at the start of a build without Kerberos. The types have no values.

use std::sync::Arc;
use tidelog_broker_metadata::config::kerberos::KerberosSettings;

#[derive(Debug)]
pub enum Acceptor {}

#[derive(Debug)]
pub enum Login {}

impl Acceptor {
    pub fn new(_: KerberosSettings) -> Result<Acceptor, String> {
        Err("this build lacks Kerberos: build with the feature `kerberos`".to_owned())
    }

    pub async fn accept(self: Arc<Self>, _: &[u8]) -> Result<(Login, Vec<u8>), String> {
        match *self {}
    }
}

impl Login {
    pub fn user(&self) -> &str {
        match *self {}
    }

    pub fn respond(&mut self, _: &[u8]) -> Result<Option<Vec<u8>>, String> {
        match *self {}
    }
}
