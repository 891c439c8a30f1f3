//! Lets an administrator delete an MQTT session, which frees its client id.

use super::Core;
use tidelog_broker_cluster::audit::Change;
use tidelog_broker_metadata::acl::Operation;
use tidelog_messaging::catalog::Kind;
use tidelog_messaging::{
    Claim, Claimed, Client, Connections as _, EntryKey, KeyedStore as _, MQTT_SESSIONS, OwnedWrite,
    OwnershipChange, Result,
};

const API: &str = "DeleteMqttSession";

/// Deletes the session of an MQTT client, and returns whether it existed.
pub async fn delete(core: &Core, client: &Client, client_id: &str) -> Result<bool> {
    core.authorize_on_cluster(
        client,
        API,
        Operation::Alter,
        (Kind::Namespace, &client.namespace),
    )?;
    let deleted = fence_and_delete(core, client, client_id).await;
    let change = Change {
        resource: "MqttSession",
        name: client_id.to_owned(),
        requested: "delete".to_owned(),
        rejection: deleted.as_ref().err().map(ToString::to_string),
    };
    let session = core.audited_session(client);
    core.broker.audit.record_change(&session, API, &change);
    deleted
}

async fn fence_and_delete(core: &Core, client: &Client, client_id: &str) -> Result<bool> {
    let key = EntryKey {
        table: MQTT_SESSIONS,
        name: client_id,
    };
    let mut claim = Claim {
        owner: core.new_owner().await?,
        replaces: None,
        user: None,
    };
    loop {
        match core.claim_entry(key, claim).await? {
            Claimed::Refused | Claimed::Full => return Ok(false),
            Claimed::HeldBy(holder) => claim.replaces = Some(holder),
            Claimed::Granted(fields) => {
                let deletion = OwnedWrite {
                    owner: claim.owner,
                    sequence: 1,
                    changes: Vec::new(),
                    ownership: OwnershipChange::Delete,
                };
                let is_deleted = core.write_entry(key, deletion).await?;
                if let Some(holder) = claim.replaces {
                    // The error is ignored, because a connection that is not reached ends with its
                    // next write.
                    let reason = "an administrator has deleted the session";
                    let _ = core.close_connection(&client.user, holder, reason).await;
                }
                if is_deleted {
                    let deletions = &core.broker.keyed.deletions;
                    deletions.report(MQTT_SESSIONS, (client_id.to_owned(), fields));
                    return Ok(true);
                }
            }
        }
    }
}
