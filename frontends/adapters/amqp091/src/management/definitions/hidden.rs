//! Finds out whether ACLs hide queues or exchanges from the user of an export.

use crate::management::request::Call;
use std::collections::HashSet;
use tidelog_messaging::Client;
use tidelog_messaging::catalog::DEFAULT_NAMESPACE;

/// `clients` has the virtual hosts that the user sees of `vhost`, or of all.
pub fn warning(call: &Call, clients: &[Client], vhost: Option<&str>) -> Option<String> {
    let core = call.core();
    if !core.is_authorization_enabled() {
        return None;
    }
    let scope = core
        .is_administrator(&call.user)
        .then(|| core.acl_scope(&call.client(DEFAULT_NAMESPACE)));
    let Some(Ok(scope)) = scope else {
        let reason = "ACLs may hide queues and exchanges from the user, who needs Alter on the cluster to rule that out";
        return Some(reason.to_owned());
    };
    let mut visible = HashSet::new();
    for client in clients {
        let key = |name: &String| (client.namespace.clone(), name.clone());
        visible.extend(
            core.queues(client)
                .iter()
                .map(|it| key(&it.definition.name)),
        );
        visible.extend(core.exchanges(client).iter().map(|it| key(&it.name)));
    }
    let entries = scope.resources.into_iter().filter_map(|it| it.entry);
    let exported = entries.filter(|(namespace, _)| vhost.is_none_or(|it| it == namespace));
    let hidden = exported.filter(|key| !visible.contains(key)).count();
    (hidden > 0).then(|| format!("ACLs hide {hidden} queues or exchanges from the user"))
}
