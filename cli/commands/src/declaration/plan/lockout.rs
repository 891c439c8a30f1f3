//! Finds the changes that can lock out the user who applies them.

use super::{Action, Change};
use crate::declaration::entry::{Entries, Entry};
use crate::declaration::kind::Kind;
use tidelog_client::{AclBinding, Operation, ResourceType};

/// The user who runs the command.
#[derive(Debug, Default)]
pub struct Caller {
    /// `None` if the broker derives the name, as from a certificate or a token.
    pub user: Option<String>,
    /// Whether the caller is known to be a super user.
    pub is_super_user: bool,
    /// Whether the brokers are known to deny access to a resource without ACLs.
    pub is_denied_by_default: bool,
}

impl Caller {
    pub fn is(&self, entry: &Entry) -> bool {
        entry.kind == Kind::User && self.user.as_deref() == Some(entry.name())
    }

    fn is_named_by(&self, acl: &AclBinding) -> bool {
        acl.principal
            .strip_prefix("User:")
            .is_some_and(|name| name == "*" || Some(name) == self.user.as_deref())
    }

    /// Explains how a change can leave the caller unable to undo it.
    pub fn lockout(
        &self,
        change: &Change<'_>,
        before: &Entries,
        after: &Entries,
    ) -> Option<String> {
        if self.is(change.entry) && change.action != Action::Create {
            return Some("it replaces or removes your own password".to_owned());
        }
        let on_cluster =
            |entry: &Entry| entry.acl().filter(|acl| acl.kind == ResourceType::Cluster);
        let acl = on_cluster(change.entry).filter(|_| !self.is_super_user)?;
        let covers =
            |acl: &AclBinding, operation: Operation| acl.operation.covers(operation, acl.denies);
        let may_be_own = self.user.is_none() || self.is_named_by(&acl);
        let stays_allowed = after.values().filter_map(on_cluster).any(|acl| {
            !acl.denies
                && acl.host == "*"
                && self.is_named_by(&acl)
                && covers(&acl, Operation::Alter)
        });
        let locks_out = if change.action == Action::Delete {
            !acl.denies && may_be_own && covers(&acl, Operation::Alter) && !stays_allowed
        } else {
            let ends_default =
                !self.is_denied_by_default && before.values().find_map(on_cluster).is_none();
            let is_needed = covers(&acl, Operation::Alter) || covers(&acl, Operation::Describe);
            (acl.denies && may_be_own && is_needed) || (ends_default && !stays_allowed)
        };
        locks_out.then(|| "you can lose the permission to change ACLs".to_owned())
    }
}
