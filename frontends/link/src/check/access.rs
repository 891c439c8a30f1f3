//! Finds what the two clusters' access control keeps from a link: the topics and groups that the source
//! hides from it, and the ACLs that this cluster would not enforce.

use crate::context::Context;
use crate::error::Result;
use crate::pattern::bounds;
use crate::peer::Peer;
use tidelog_client::{AclBindingFilter, ErrorCode};
use tidelog_ops::acl::visibility;
use tidelog_proto_link::{Link, Missing, Scope};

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
    const REASON: &str = "unlike its source, this cluster has none, so every client could use every topic; set authorizer.class.name and super.users on the brokers, or pass --skip-acls";
    let is_unenforced = (link.copies_everything || link.copies_acls)
        && !link.has_ended
        && !has_authorizer(&context.peer(None).await?).await?
        && has_authorizer(source).await?;
    Ok(is_unenforced.then(|| Missing::new(Scope::Acls, "authorizer", "", REASON)))
}
