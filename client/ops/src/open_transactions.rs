//! Finds the open transactions that hold records back, and the coordinators that know them.

use crate::position::{Position, find_committed, find_uncommitted};
use crate::{Offsets, boxed};
use tidelog_client::{
    AclBindingFilter, Admin, Error, ErrorCode, NamePattern, ResourceType, Result, StartPosition,
    TopicPartition, TransactionFilters, TransactionListing,
};

/// A notice names at most this many partitions.
const NAMED_MAX: usize = 4;
const STATE_TOPIC: &str = "__transaction_state";

/// Returns the offsets at which open transactions stop `read_committed` consumers.
///
/// # Errors
/// Fails if a partition's leader does not respond.
#[boxed]
pub async fn first_offsets(admin: &Admin, partitions: &[TopicPartition]) -> Result<Offsets> {
    let latest = Position::At(StartPosition::Latest);
    // In this order, records that arrive in between are not taken for hidden ones.
    let ends = find_uncommitted(admin, partitions, latest).await?;
    let mut stable = find_committed(admin, partitions, latest).await?;
    stable.retain(|partition, offset| ends.get(partition).is_some_and(|end| *offset < *end));
    Ok(stable)
}

/// Lists the result of [`first_offsets`] for a notice. `None` if it is empty.
#[must_use]
pub fn listed(first_offsets: &Offsets) -> Option<String> {
    let named = first_offsets.iter().take(NAMED_MAX);
    let mut parts = Vec::from_iter(named.map(|(name, at)| format!("{name} from offset {at}")));
    let others = first_offsets.len() - parts.len();
    parts.extend((others > 0).then(|| format!("{others} more")));
    (!parts.is_empty()).then(|| parts.join(", "))
}

/// Returns the leader and the epoch of each shard of the transaction coordinators.
async fn coordinators(admin: &Admin) -> Result<Vec<(Option<i32>, i32)>> {
    let topic = match admin.describe_topic(STATE_TOPIC).await {
        Err(Error::UnknownTopic { .. }) => return Ok(Vec::new()),
        topic => topic?,
    };
    Ok(Vec::from_iter(topic.partitions.iter().map(|shard| {
        let leader = shard.leader.filter(|id| !shard.offline.contains(id));
        (leader, shard.leader_epoch)
    })))
}

/// Lists transactions, and says whether every coordinator has contributed. Each broker lists the shards
/// that it leads, and none reports an error for a shard that is between two leaders. The answer is
/// `None` if the shards cannot be described.
///
/// # Errors
/// Fails if a broker does not respond.
#[boxed]
pub async fn list(
    admin: &Admin,
    filters: &TransactionFilters,
) -> Result<(Vec<TransactionListing>, Option<bool>)> {
    let before = coordinators(admin).await.ok();
    let listed = admin.list_transactions(filters).await?;
    let after = coordinators(admin).await.ok();
    let is_complete = before
        .zip(after)
        .map(|(before, after)| before == after && after.iter().all(|(leader, _)| leader.is_some()));
    Ok((listed, is_complete))
}

/// What the coordinators know about a producer's open transaction in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Coordination {
    /// The coordinator of this transactional id will end it.
    Running(String),
    /// No coordinator knows it.
    Hanging,
    /// It may belong to a transactional id that the user may not describe.
    MayBeHidden,
    /// A coordinator may be missing from the answer.
    Uncertain,
}

/// Asks the coordinators about the producer's transaction in `partition`.
///
/// # Errors
/// Fails if a broker does not respond.
#[boxed]
pub async fn coordination(
    admin: &Admin,
    partition: &TopicPartition,
    producer_id: i64,
) -> Result<Coordination> {
    let mut filters = TransactionFilters::default();
    filters.producer_ids = vec![producer_id];
    let (all, is_complete) = list(admin, &filters).await?;
    for listed in all {
        let transaction = admin.describe_transaction(&listed.transactional_id).await?;
        if transaction.partitions.contains(partition) {
            return Ok(Coordination::Running(listed.transactional_id));
        }
    }
    Ok(match is_complete {
        Some(true) if hides_ids(admin).await? => Coordination::MayBeHidden,
        Some(true) => Coordination::Hanging,
        _ => Coordination::Uncertain,
    })
}

/// Returns whether ACLs may hide a transactional id from the user. It asks for one id of each set that
/// the ACLs tell apart, as [`visibility`](crate::acl::visibility) does for topics.
async fn hides_ids(admin: &Admin) -> Result<bool> {
    let acls = match admin.describe_acls(&AclBindingFilter::default()).await {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => return Ok(false),
        acls => acls?,
    };
    let of_ids = acls
        .into_iter()
        .filter(|acl| acl.kind == ResourceType::TransactionalId);
    let mut sets = Vec::from_iter(of_ids.map(|acl| acl.names));
    sets.push(NamePattern::Prefixed(String::new()));
    for names in sets {
        let id = match names {
            NamePattern::Prefixed(start) => format!("{start}~"),
            literal => literal.name().to_owned(),
        };
        match admin.describe_transaction(&id).await {
            Err(error)
                if error.code() == Some(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED) =>
            {
                return Ok(true);
            }
            Err(error) if error.code() != Some(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND) => {
                return Err(error);
            }
            _ => {}
        }
    }
    Ok(false)
}
