//! The information that a management interface needs besides the catalog: the brokers, the users
//! and their permissions.

use crate::catalog::Queue;
use crate::definitions::Client;
use crate::{Result, User};
use futures_util::future::BoxFuture;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterSummary {
    pub id: String,
    /// The id of the broker that has made the summary.
    pub local_broker: i32,
    /// Each broker's id, and whether it is reachable.
    pub brokers: Vec<(i32, bool)>,
}

/// A permission on queues and exchanges.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    /// Stands for the ACL operations Create and Delete on the topic.
    Configure,
    /// Stands for the ACL operation Write on the topic.
    Write,
    /// Stands for the ACL operation Read on the topic and the group.
    Read,
}

/// A set of names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Names {
    Literal(String),
    Prefixed(String),
}

/// A user's permission on derived names. It stands for the ACLs that [`Permission`] lists.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Grant {
    pub user: String,
    pub permission: Permission,
    pub resources: Names,
}

/// A name that ACLs apply to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resource {
    pub name: String,
    /// The namespace and the name of the queue or exchange. It is `None` for any other topic.
    pub entry: Option<(String, String)>,
}

/// Everything that an ACL could cover.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AclScope {
    pub namespaces: Vec<String>,
    pub resources: Vec<Resource>,
}

pub trait Administration: Send + Sync + 'static {
    fn cluster(&self) -> ClusterSummary;
    /// Returns the broker that leads the queue's first partition.
    fn leader_of(&self, queue: &Queue) -> Option<i32>;

    /// Returns the sorted names of the users who have a password, and of the caller. Without
    /// Describe on the cluster, it returns only the caller.
    fn users(&self, caller: &User) -> Vec<String>;
    /// Returns whether the user was removed at or after this time, in milliseconds since the Unix
    /// epoch. A user who merely has no password, as with OAuth, does not count as removed.
    fn was_removed(&self, user: &str, since_ms: i64) -> bool;
    /// Returns whether the user has Alter on the cluster. The check is not audited.
    fn is_administrator(&self, user: &User) -> bool;

    /// Returns whether the user has Describe on the cluster. The check is not audited.
    fn may_describe_cluster(&self, user: &User) -> bool;
    /// Returns whether the user has the permission on a derived name. The check is not audited.
    fn has_permission(&self, user: &User, permission: Permission, resource: &str) -> bool;

    /// Checks that the client has Read on a group, which stands for a name that it wants to use.
    fn authorize_group(&self, client: &Client, api: &str, group: &str) -> Result<()>;

    /// Deletes the session of an MQTT client with its will, and closes its connection. Returns
    /// whether it existed. The client needs Alter on the cluster.
    fn delete_mqtt_session<'a>(
        &'a self,
        client: &'a Client,
        client_id: &'a str,
    ) -> BoxFuture<'a, Result<bool>>;

    /// Returns the grants that the ACLs of single users amount to, sorted. They never allow more
    /// than the ACLs do, so they omit ACLs for certain hosts, and users whom any deny ACL on topics
    /// or groups affects. The literal `*` stands for all names. The result is empty without
    /// Describe on the cluster.
    fn grants(&self, caller: &User) -> Vec<Grant>;

    /// Returns everything that an ACL could cover. The client needs Alter on the cluster. Fails
    /// with `Invalid` if authorization is disabled.
    fn acl_scope(&self, client: &Client) -> Result<AclScope>;
    /// Creates the ACLs of the grants, and returns how many of the grants were not complete before.
    /// With `is_dry_run`, it only counts them. Fails as [`Administration::acl_scope`] does.
    fn grant<'a>(
        &'a self,
        client: &'a Client,
        grants: &'a [Grant],
        is_dry_run: bool,
    ) -> BoxFuture<'a, Result<usize>>;
}
