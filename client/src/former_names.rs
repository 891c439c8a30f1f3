//! The names that released versions had. Programs that use them keep compiling.

use crate::{
    AclBinding, AclBindingFilter, Admin, GroupListing, GroupSummary, Result, TopicPartition,
};
use std::collections::BTreeMap;

// Re-exports instead of type aliases, through which variants could not be imported.
pub use crate::{
    AclBinding as Rule, AclBindingFilter as RuleFilter, ConfigDescription as ConfigExplained,
    GroupSummary as GroupGlance, RecordPage as Excerpt, ResourceType as ResourceKind,
};

impl Admin {
    #[doc(hidden)]
    #[deprecated = "use `describe_acls`"]
    pub async fn describe_rules(&self, filter: &AclBindingFilter) -> Result<Vec<AclBinding>> {
        self.describe_acls(filter).await
    }

    #[doc(hidden)]
    #[deprecated = "use `create_acls`"]
    pub async fn create_rules(&self, acls: &[AclBinding]) -> Result<()> {
        self.create_acls(acls).await
    }

    #[doc(hidden)]
    #[deprecated = "use `delete_acls`"]
    pub async fn delete_rules(&self, filters: &[AclBindingFilter]) -> Result<Vec<AclBinding>> {
        self.delete_acls(filters).await
    }

    #[doc(hidden)]
    #[deprecated = "use `summarize_groups`"]
    pub async fn glance(&self, groups: &[GroupListing]) -> Vec<GroupSummary> {
        self.summarize_groups(groups).await
    }

    #[doc(hidden)]
    #[deprecated = "use `redeliver`"]
    pub async fn offer_again(
        &self,
        group_id: &str,
        records: &BTreeMap<TopicPartition, Vec<i64>>,
    ) -> Result<BTreeMap<TopicPartition, Vec<i64>>> {
        self.redeliver(group_id, records).await
    }
}
