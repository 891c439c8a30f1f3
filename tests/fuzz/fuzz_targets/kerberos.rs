#![no_main]

#[path = "../checks/kerberos.rs"]
mod kerberos;

use tidelog_kerberos::{Keytab, Negotiation, Refusal, ReplayCache};

libfuzzer_sys::fuzz_target!(|data: &[u8]| kerberos::run(data));
