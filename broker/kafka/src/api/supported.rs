//! The table of all supported APIs.

use super::table::Api;
use super::{cluster, configs, groups, records, security, topics, transactions};
use std::sync::OnceLock;
use tidelog_values::cold::ColdSort as _;

/// All APIs, sorted by key.
pub fn all() -> &'static [&'static Api] {
    static ALL: OnceLock<Vec<&'static Api>> = OnceLock::new();
    ALL.get_or_init(|| {
        let modules = [
            records::APIS,
            groups::APIS,
            transactions::APIS,
            topics::APIS,
            configs::APIS,
            cluster::APIS,
            security::APIS,
        ];
        let mut all: Vec<_> = modules.into_iter().flatten().collect();
        all.cold_sort_by_key(|api| api.key);
        all
    })
}

/// Finds an API by its key.
pub fn find(key: i16) -> Option<&'static Api> {
    let all = all();
    let at = all.binary_search_by_key(&key, |api| api.key).ok()?;
    all.get(at).copied()
}
