//! Writes the audit events of an order, whose command cannot reach the broker's audit log.

use std::path::Path;
use tidelog_broker_cluster::audit::{Audit, Change};
use tidelog_broker_metadata::acl::CLUSTER;
use tidelog_broker_metadata::config::BrokerConfig;
use tidelog_replication::forced::RecoveryOrder;
use tidelog_replication::{Node, ReplicationError};

/// An order that a starting broker has found.
pub struct AuditedOrder<'a> {
    audit: &'a Audit,
    order: RecoveryOrder,
}

impl<'a> AuditedOrder<'a> {
    /// Records the order in the data directory, if there is one. Call before the node starts, so that
    /// a crash during the recovery cannot suppress the event.
    pub fn find(config: &BrokerConfig, audit: &'a Audit) -> Option<AuditedOrder<'a>> {
        // The node refuses to start with an unreadable order.
        let order = RecoveryOrder::read(Path::new(&config.fixed.data_dir)).ok()??;
        let found = AuditedOrder { audit, order };
        audit.record_order(found.order.uid, &found.change(None), false);
        Some(found)
    }

    /// Records whether the start of the node has carried out the order.
    pub fn conclude(self, started: Result<&Node, &ReplicationError>) {
        let rejection = match started {
            Ok(node) if node.metadata_recoveries().len() > self.order.position => None,
            Ok(_) => Some("the order was cancelled".to_owned()),
            Err(error) => Some(error.to_string()),
        };
        self.audit
            .record_order(self.order.uid, &self.change(rejection), true);
    }

    fn change(&self, rejection: Option<String>) -> Change {
        let option = if self.order.is_restored {
            " --restored"
        } else {
            ""
        };
        Change {
            resource: "Cluster",
            name: CLUSTER.to_owned(),
            requested: format!(
                "force-recover{option} without the brokers {:?}",
                self.order.lost
            ),
            rejection,
        }
    }
}
