//! Implements [`Administration`]: shows the brokers, users and ACLs to a management interface.

use super::access::forbidden;
use super::{Core, mqtt_sessions};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_broker_cluster::audit::Change;
use tidelog_broker_cluster::controller::acls;
use tidelog_broker_metadata::acl::permissions::UserRule;
use tidelog_broker_metadata::acl::{
    ANY, AclBinding, Acls, CLUSTER, EVERYONE, Operation, Pattern, ResourceType,
};
use tidelog_broker_metadata::blocking::blocking;
use tidelog_messaging::catalog::{Kind, Queue, QueueKind, Storage};
use tidelog_messaging::{
    AclScope, Administration, Client, ClusterSummary, Error, Grant, Messaging, Names, Permission,
    Resource, Result, User,
};

const API: &str = "ImportDefinitions";

fn operations(permission: Permission) -> &'static [(Operation, ResourceType)] {
    match permission {
        Permission::Configure => &[
            (Operation::Create, ResourceType::Topic),
            (Operation::Delete, ResourceType::Topic),
        ],
        Permission::Write => &[(Operation::Write, ResourceType::Topic)],
        Permission::Read => &[
            (Operation::Read, ResourceType::Topic),
            (Operation::Read, ResourceType::Group),
        ],
    }
}

fn acls_of(grant: &Grant) -> Vec<AclBinding> {
    let acl = |&(operation, resource): &(Operation, ResourceType)| AclBinding {
        resource,
        pattern: match &grant.resources {
            Names::Literal(name) => Pattern::Literal(name.clone()),
            Names::Prefixed(prefix) => Pattern::Prefixed(prefix.clone()),
        },
        principal: format!("User:{}", grant.user),
        host: "*".to_owned(),
        operation,
        denies: false,
    };
    operations(grant.permission).iter().map(acl).collect()
}

/// Converts ACLs into grants, as [`Administration::grants`] describes.
fn grants_of(acls: &Acls) -> Vec<Grant> {
    let is_relevant = |acl: &&Arc<AclBinding>| {
        matches!(acl.resource, ResourceType::Topic | ResourceType::Group)
            && UserRule::of(acl).is_none()
    };
    let relevant = || acls.iter().filter(is_relevant);
    let denials = relevant().filter(|acl| acl.denies);
    let denied: BTreeSet<&str> = denials.map(|acl| &*acl.principal).collect();
    let is_covered = |needed: &AclBinding| {
        let patterns = [needed.pattern.clone(), Pattern::Literal(ANY.to_owned())];
        patterns.iter().any(|pattern| {
            [needed.operation, Operation::All]
                .into_iter()
                .any(|operation| {
                    let wider = AclBinding {
                        pattern: pattern.clone(),
                        operation,
                        ..needed.clone()
                    };
                    acls.get(&wider).is_some()
                })
        })
    };
    let mut grants = BTreeSet::new();
    for acl in relevant().filter(|acl| acl.principal != EVERYONE && !denied.contains(EVERYONE)) {
        let user = acl.principal.strip_prefix("User:");
        let Some(user) = user.filter(|_| !denied.contains(&*acl.principal)) else {
            continue;
        };
        let candidates =
            [Permission::Configure, Permission::Write, Permission::Read].map(|permission| Grant {
                user: user.to_owned(),
                permission,
                resources: match acl.pattern.clone() {
                    Pattern::Literal(name) => Names::Literal(name),
                    Pattern::Prefixed(prefix) => Names::Prefixed(prefix),
                },
            });
        let is_granted = |grant: &Grant| acls_of(grant).iter().all(is_covered);
        grants.extend(candidates.into_iter().filter(is_granted));
    }
    grants.into_iter().collect()
}

impl Core {
    /// Makes the core available through the broker, to the Kafka handlers and the console.
    pub fn share_until_stopped(&self) {
        let core: Arc<dyn Messaging> = Arc::new(self.clone());
        self.broker.messaging.get_or_init(|| Arc::downgrade(&core));
        self.tasks().essential("messaging", async move {
            std::future::pending::<()>().await;
            drop(core);
        });
    }

    fn check_may_grant(&self, client: &Client) -> Result<()> {
        if !self.broker.access.is_enabled() {
            let reason = "authorization is disabled, so the cluster has no ACLs";
            return Err(Error::Invalid(reason.to_owned()));
        }
        let subject = (Kind::Namespace, &*client.namespace);
        self.authorize_on_cluster(client, API, Operation::Alter, subject)
    }

    async fn create_acls(
        &self,
        client: &Client,
        grants: &[Grant],
        is_dry_run: bool,
    ) -> Result<usize> {
        let image = self.image().await?;
        self.check_may_grant(client)?;
        let (mut missing, mut incomplete) = (Vec::new(), 0);
        for grant in grants {
            let mut acls = acls_of(grant);
            acls.retain(|acl| image.access.acls.get(acl).is_none());
            incomplete += usize::from(!acls.is_empty());
            missing.extend(acls);
        }
        if is_dry_run {
            return Ok(incomplete);
        }
        let results = acls::create(&self.broker.cluster, &missing).await;
        let session = self.audited_session(client);
        for (acl, result) in missing.iter().zip(&results) {
            let (Pattern::Literal(name) | Pattern::Prefixed(name)) = &acl.pattern;
            let change = Change {
                resource: "Rule",
                name: name.clone(),
                requested: format!("create {acl}"),
                rejection: result.as_ref().err().map(|error| error.message.clone()),
            };
            self.broker.audit.record_change(&session, API, &change);
        }
        match results.into_iter().find_map(|result| result.err()) {
            Some(error) => Err(Error::Unavailable(error.message)),
            None => Ok(incomplete),
        }
    }
}

impl Administration for Core {
    fn cluster(&self) -> ClusterSummary {
        let cluster = &self.broker.cluster;
        let (image, alive) = (cluster.metadata.load(), cluster.node.alive_brokers());
        let brokers = image.brokers.keys().map(|id| (id.0, alive.contains(id)));
        ClusterSummary {
            id: image.cluster_id.clone(),
            local_broker: cluster.id.0,
            brokers: brokers.collect(),
        }
    }

    fn leader_of(&self, queue: &Queue) -> Option<i32> {
        let cluster = &self.broker.cluster;
        let image = cluster.metadata.load();
        let topic = image.topic_by_id(uuid::Uuid::from_bytes(queue.topic_id))?;
        let index = match queue.storage {
            Storage::Pooled { partition } => usize::try_from(partition).ok()?,
            _ => 0,
        };
        let led = cluster.node.leader_of(topic.partitions.get(index)?.group)?;
        Some(led.leader.0)
    }

    fn users(&self, caller: &User) -> Vec<String> {
        let mut names = BTreeSet::from([caller.name.clone()]);
        let cluster = (ResourceType::Cluster, CLUSTER);
        if self.is_allowed(caller, Operation::Describe, cluster) {
            let image = self.broker.cluster.metadata.load();
            names.extend(image.access.users.keys().cloned());
        }
        names.into_iter().collect()
    }

    fn was_removed(&self, user: &str, since_ms: i64) -> bool {
        let image = self.broker.cluster.metadata.load();
        image.access.was_removed(user, since_ms)
    }

    fn may_describe_cluster(&self, user: &User) -> bool {
        self.is_allowed(user, Operation::Describe, (ResourceType::Cluster, CLUSTER))
    }

    fn is_administrator(&self, user: &User) -> bool {
        self.is_allowed(user, Operation::Alter, (ResourceType::Cluster, CLUSTER))
    }

    fn has_permission(&self, user: &User, permission: Permission, resource: &str) -> bool {
        let mut needed = operations(permission).iter();
        needed.all(|&(operation, kind)| self.is_allowed(user, operation, (kind, resource)))
    }

    fn authorize_group(&self, client: &Client, api: &str, group: &str) -> Result<()> {
        match self.decide(client, api, Operation::Read, (ResourceType::Group, group)) {
            true => Ok(()),
            false => Err(forbidden(Operation::Read, Kind::Queue, group)),
        }
    }

    fn delete_mqtt_session<'a>(
        &'a self,
        client: &'a Client,
        client_id: &'a str,
    ) -> BoxFuture<'a, Result<bool>> {
        mqtt_sessions::delete(self, client, client_id).boxed()
    }

    fn grants(&self, caller: &User) -> Vec<Grant> {
        let image = self.broker.cluster.metadata.load_full();
        let cluster = (ResourceType::Cluster, CLUSTER);
        match self.is_allowed(caller, Operation::Describe, cluster) {
            true => blocking(|| grants_of(&image.access.acls)),
            false => Vec::new(),
        }
    }

    fn acl_scope(&self, client: &Client) -> Result<AclScope> {
        self.check_may_grant(client)?;
        let image = self.broker.cluster.metadata.load_full();
        let catalog = &image.catalog;
        let namespaces: Vec<String> = catalog.namespaces().map(str::to_owned).collect();
        let mut resources = Vec::new();
        let mut add = |name: &str, entry: Option<(&str, &str)>| {
            let entry = entry.map(|(namespace, name)| (namespace.to_owned(), name.to_owned()));
            let name = name.to_owned();
            resources.push(Resource { name, entry });
        };
        blocking(|| {
            for topic in image.topics.values() {
                // A topic that a queue has adopted remains a topic of Kafka applications.
                let queue = catalog.queue_of_group(&topic.name);
                if queue.is_none_or(|queue| queue.storage != Storage::Own) {
                    add(&topic.name, None);
                }
            }
            for queue in catalog.queues() {
                let name = match &queue.definition.kind {
                    QueueKind::Forwarder { exchange } => exchange,
                    _ => &queue.definition.name,
                };
                add(&queue.resource, Some((&queue.definition.namespace, name)));
            }
            for namespace in &namespaces {
                let named = catalog.exchanges_in(namespace);
                for (exchange, resource) in named.filter(|(e, _)| !e.name.is_empty()) {
                    add(resource, Some((namespace, &exchange.name)));
                }
            }
        });
        Ok(AclScope {
            namespaces,
            resources,
        })
    }

    fn grant<'a>(
        &'a self,
        client: &'a Client,
        grants: &'a [Grant],
        is_dry_run: bool,
    ) -> BoxFuture<'a, Result<usize>> {
        self.create_acls(client, grants, is_dry_run).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_never_allow_more_than_the_acls() {
        let grant = |user: &str, permission| Grant {
            user: user.to_owned(),
            permission,
            resources: Names::Prefixed("shop.".to_owned()),
        };
        let mut all = acls_of(&grant("whole", Permission::Read));
        all.extend(acls_of(&grant("half", Permission::Configure)).pop());
        all.extend(acls_of(&grant("denied", Permission::Write)));
        let write = |user| acls_of(&grant(user, Permission::Write)).remove(0);
        all.push(AclBinding {
            pattern: Pattern::Literal("shop.secrets".to_owned()),
            denies: true,
            ..write("denied")
        });
        all.push(AclBinding {
            host: "127.0.0.1".to_owned(),
            ..write("local")
        });
        all.push(AclBinding {
            operation: Operation::All,
            ..write("all")
        });
        let mut acls = Acls::default();
        for acl in all {
            acls.insert(Arc::new(acl));
        }
        let expected = [
            grant("all", Permission::Configure),
            grant("all", Permission::Write),
            grant("whole", Permission::Read),
        ];
        assert_eq!(grants_of(&acls), expected);
        acls.insert(Arc::new(AclBinding {
            denies: true,
            ..write("*")
        }));
        assert_eq!(grants_of(&acls), []);
    }
}
