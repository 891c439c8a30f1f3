//! The first level of each command, by the table in [`super`].

use crate::metadata::catalog::commands::CatalogChange;
use crate::metadata::command::{Command, CreatePartitions, TopicRecord};
use crate::metadata::version::{FIRST_WITH_ERASURES, FIRST_WITH_GROUPS};

impl Command {
    /// The first `metadata.version` with this command.
    pub fn version(&self) -> u32 {
        match self {
            Command::AlterAccessState(_) => FIRST_WITH_GROUPS,
            Command::AlterErasures(_) => FIRST_WITH_ERASURES,
            Command::AlterAcls(alter) if alter.add.iter().any(|acl| acl.is_confirmed) => {
                FIRST_WITH_GROUPS
            }
            Command::AlterTokens(alter) if alter.add.iter().any(|it| it.has_unshared_name) => {
                FIRST_WITH_GROUPS
            }
            Command::AlterUsers(alter) if alter.has_rotation() => FIRST_WITH_GROUPS,
            Command::CreateTopic(TopicRecord { partitions, .. })
            | Command::CreatePartitions(CreatePartitions { partitions, .. })
                if partitions.iter().any(|partition| partition.home.is_some()) =>
            {
                10
            }
            Command::CreateTopic(topic) if topic.remote.is_some_and(|r| r.is_read_only) => 8,
            Command::CreateTopic(topic) if topic.remote.is_some() => 7,
            Command::FinishPurge(_) | Command::ClaimStore(_) => 7,
            Command::AlterCatalog(alter)
                if (alter.change.as_ref()).is_some_and(CatalogChange::has_policy_for_roles) =>
            {
                9
            }
            Command::AlterCatalog(alter)
                if matches!(alter.change, Some(CatalogChange::SetDocument(_))) =>
            {
                8
            }
            Command::AlterCatalog(alter)
                if alter.topic.is_some()
                    && matches!(alter.change, Some(CatalogChange::Restore(_))) =>
            {
                8
            }
            Command::AlterCatalog(alter)
                if (alter.change.as_ref()).is_some_and(CatalogChange::has_rabbitmq_options) =>
            {
                8
            }
            Command::AlterUsers(alter) if alter.has_imported() => 8,
            Command::AlterCatalog(alter) if alter.author.is_some() => 8,
            Command::AlterUsers(alter) if alter.now_ms.is_some() => 8,
            Command::AlterCatalog(_) | Command::AlterAccessKeys(_) => 7,
            Command::AlterLinks(alter) if alter.has_standby_fields() => 8,
            Command::AlterLinks(_) => 7,
            Command::ReplaceBroker(_) | Command::FinishRebuild(_) | Command::RestoreReplicas(_) => {
                8
            }
            Command::BeginRecovery(begin) if begin.is_restored => 9,
            Command::BeginRecovery(_) | Command::AdvanceRecovery(_) => 8,
            Command::ReleaseCluster(release) if release.reclaims_store => 10,
            Command::ReleaseCluster(_) | Command::FinishMatch(_) => 9,
            Command::RecordDowntimes(_) => 9,
            Command::LoseReplicas(_) => 9,
            Command::UnregisterBroker(unregister) if unregister.needs_decommission => 9,
            Command::AlterReassignments(alter)
                if alter.changes.iter().any(|c| c.automatic.is_some()) =>
            {
                10
            }
            Command::Migrate(migrate) => migrate.level,
            Command::RegisterBroker(_)
            | Command::CreateTopic(_)
            | Command::DeleteTopic(_)
            | Command::CreatePartitions(_)
            | Command::AlterConfigs(_)
            | Command::AllocateProducerIds(_)
            | Command::AlterGroupConfigs(_)
            | Command::AlterReassignments(_)
            | Command::FinishReassignment(_)
            | Command::ReplicaRemoved(_)
            | Command::UnregisterBroker(_) => 1,
            Command::UpdateFeatures(_) => 2,
            Command::FinishSpread(_) => 2,
            Command::AlterUsers(_)
            | Command::AlterAcls(_)
            | Command::AlterQuotas(_)
            | Command::AlterTokens(_) => 5,
        }
    }
}
