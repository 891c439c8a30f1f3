//! The search and pagination that the lists of consumer groups and of queues share.

use super::queues::declared::DeclaredQueues;
use crate::console::{Pagination, Result, encoded};
use serde::Deserialize;
use tidelog_client::{Admin, GroupListing};
use tidelog_ops::SHARE;
use tidelog_ops::listing::{self, Gap};

/// Which of the two lists is shown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Groups,
    Queues,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct ListQuery {
    /// A substring of the name.
    find: String,
    /// The page number, from 1.
    page: Option<usize>,
}

impl ListQuery {
    fn filter(
        &self,
        kind: Kind,
        mut groups: Vec<GroupListing>,
        declared: &DeclaredQueues,
    ) -> Vec<GroupListing> {
        let find = self.find.trim().to_lowercase();
        groups.retain(|group| {
            let real = declared_name(declared, &group.group_id).filter(|_| kind == Kind::Queues);
            let mut names = real.into_iter().chain([&*group.group_id]);
            (group.kind == SHARE) == (kind == Kind::Queues)
                && names.any(|name| name.to_lowercase().contains(&find))
        });
        groups
    }
}

/// The name under which a queue was declared, if its group has an encoded form of it.
pub fn declared_name<'a>(declared: &'a DeclaredQueues, group: &str) -> Option<&'a str> {
    let name = &*declared.get(group)?.definition.name;
    (name != group).then_some(name)
}

/// The `list` field of a page that extends `group_list.html`.
pub struct GroupList {
    /// What one row is called.
    pub noun: &'static str,
    pub find: String,
    pub gap: Option<Gap>,
    pub pagination: Pagination,
}

impl GroupList {
    /// Returns the list and the groups on its requested page.
    pub async fn load(
        admin: &Admin,
        kind: Kind,
        query: ListQuery,
        declared: &mut DeclaredQueues,
    ) -> Result<(GroupList, Vec<GroupListing>)> {
        let noun = match kind {
            Kind::Groups => "group",
            Kind::Queues => "queue",
        };
        let (mut groups, gap) = listing::groups(admin).await?;
        declared.add_to(&mut groups, gap.as_ref());
        let groups = query.filter(kind, groups, declared);
        let base = format!("/ui/{noun}s?find={}&", encoded(&query.find));
        let pagination = Pagination::new(groups.len(), query.page, base);
        let shown = pagination.select(groups);
        let list = GroupList {
            noun,
            find: query.find,
            gap,
            pagination,
        };
        Ok((list, shown))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_matches_substrings_within_one_kind() {
        let groups = [
            ("Billing", "classic"),
            ("mail", "classic"),
            ("billing-eu", "consumer"),
            ("billing-jobs", SHARE),
        ];
        let groups = groups.map(|(name, kind)| {
            let mut listing = GroupListing::default();
            listing.group_id = name.to_owned();
            listing.kind = kind.to_owned();
            listing
        });
        let find = "billing ".to_owned();
        let query = ListQuery { find, page: None };
        let names = |kind| {
            let found = query
                .filter(kind, groups.to_vec(), &DeclaredQueues::default())
                .into_iter();
            found.map(|group| group.group_id).collect::<Vec<_>>()
        };
        assert_eq!(names(Kind::Groups), ["Billing", "billing-eu"]);
        assert_eq!(names(Kind::Queues), ["billing-jobs"]);
    }
}
