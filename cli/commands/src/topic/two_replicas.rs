//! The note for topics with two replicas, which survive a failure in Apache Kafka but not in Tidelog.

use crate::cluster::diagnosis::is_tidelog;
use tidelog_client::Admin;

/// Prints the note on standard error, unless the cluster is known not to be Tidelog.
pub async fn warn(admin: &Admin) {
    if let Ok(cluster) = admin.describe_cluster().await
        && is_tidelog(admin, &cluster).await != Some(false)
    {
        eprintln!(
            "tidelog: a topic with two replicas is unavailable after the loss of either broker, \
             because Tidelog needs a majority; `tidelog topic move TOPIC --replication-factor 3` \
             makes it survive one failure"
        );
    }
}
