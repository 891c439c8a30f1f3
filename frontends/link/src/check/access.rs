//! Finds what the two clusters' access control keeps from a link: the topics and groups that the source
//! hides from it, and the ACLs that this cluster would not enforce.

use crate::context::Context;
use crate::error::Result;
use crate::pattern::bounds;
use crate::peer::Peer;
use tidelog_client::{AclBindingFilter, ErrorCode};
use tidelog_ops::acl::visibility;
use tidelog_proto_link::{Definition, DefinitionKind, Link, Missing, Scope};

/// The kind of the entry that [`hidden`] returns.
pub const HIDDEN: &str = "permissions";

/// Reports if the source may hide selected topics, or groups, from the link's user.
pub async fn hidden(link: &Link, source: &Peer) -> Result<Option<Missing>> {
    if link.has_ended {
        return Ok(None);
    }
    let reason = visibility::hidden(&source.0, &bounds(&link.topics)).await?;
    Ok(reason.map(|reason| Missing::new(Scope::Topics, HIDDEN, "", reason)))
}

async fn has_authorizer(cluster: &Peer) -> Result<bool> {
    match cluster.0.describe_acls(&AclBindingFilter::default()).await {
        Ok(_) => Ok(true),
        Err(error) => match error.code() {
            Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => Ok(true),
            Some(ErrorCode::SECURITY_DISABLED) => Ok(false),
            _ => Err(error.into()),
        },
    }
}

/// Reports if the link copies ACLs that only its source enforces.
pub async fn unenforced(context: &Context, link: &Link, source: &Peer) -> Result<Option<Missing>> {
    let is_unenforced = (link.copies_everything || link.copies_acls)
        && !link.has_ended
        && !has_authorizer(&context.peer(None).await?).await?
        && has_authorizer(source).await?;
    Ok(is_unenforced.then(missing_authorizer))
}

/// Like [`unenforced`], but for a source that is lost. A standby judges by the ACLs that it has stored.
pub async fn unenforced_copies(context: &Context, link: &Link) -> Result<Option<Missing>> {
    let is_copy = link.is_standby() || link.copies_acls;
    if !is_copy || link.has_ended || has_authorizer(&context.peer(None).await?).await? {
        return Ok(None);
    }
    let is_acl = |it: &Definition| {
        matches!(
            it.kind(),
            DefinitionKind::Denial | DefinitionKind::Permission
        )
    };
    let has_acls = !link.is_standby() || context.host.definitions().all.iter().any(is_acl);
    Ok(has_acls.then(missing_authorizer))
}

fn missing_authorizer() -> Missing {
    let reason = "unlike its source, this cluster has none, so every client could use every topic; set authorizer.class.name and super.users on the brokers, or pass --skip-acls";
    Missing::new(Scope::Acls, "authorizer", "", reason)
}
