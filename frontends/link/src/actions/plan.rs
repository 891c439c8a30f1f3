//! The input and the result of an action.

use crate::check::access;
use crate::context::{Context, Warnings, find_link, find_mirror, mirrors_of};
use crate::error::{Error, Result, ensure};
use crate::peer::Peer;
use crate::status;
use tidelog_broker_api::link::LinkView;
use tidelog_client::ErrorCode;
use tidelog_proto_link::{Coverage, Link, LinkRequest, Mirror, Missing, Seal, TopicStatus};

pub struct Call<'a> {
    pub context: &'a Context,
    pub request: &'a LinkRequest,
    /// Has all changes that were committed before the request.
    pub view: LinkView,
}

#[derive(Default)]
pub struct Plan {
    pub link: Option<Link>,
    /// The affected topics in their new state. Those without an id are only reported.
    pub topics: Vec<TopicStatus>,
    pub warnings: Warnings,
    /// What the link selects and does not copy.
    pub missing: Vec<Missing>,
    /// The new seal of the whole cluster.
    pub seal: Option<Seal>,
}

/// A description of the link.
pub struct Selected {
    pub topics: Vec<TopicStatus>,
    pub coverage: Coverage,
    pub warnings: Warnings,
}

impl Plan {
    pub fn add(&mut self, mirror: Mirror, partition_count: u32) {
        self.topics.push(TopicStatus {
            mirror,
            partition_count,
            ..TopicStatus::default()
        });
    }
}

impl Call<'_> {
    pub fn link(&self) -> Result<Link> {
        let link = find_link(&self.view, &self.request.link).map(|link| (**link).clone());
        link.ok_or_else(|| Error {
            code: ErrorCode::RESOURCE_NOT_FOUND,
            message: format!("link {:?} does not exist", self.request.link),
        })
    }

    /// Fails if the link copies ACLs that this cluster would not enforce, unless the request accepts that.
    pub async fn check_authorizer(&self, link: &Link, source: &Peer) -> Result<()> {
        if self.request.skips_acls {
            return Ok(());
        }
        let unenforced = access::unenforced(self.context, link, source).await?;
        unenforced.map_or(Ok(()), |missing| Err(Error::new(missing.to_string())))
    }

    /// The topics that the request names, or all of the link, with their partitions.
    pub async fn selected(&self, link: &Link) -> Result<Selected> {
        let own = mirrors_of(&self.view, link);
        for name in &self.request.topics {
            let is_own = own
                .binary_search_by_key(&name, |mirror| &mirror.topic)
                .is_ok();
            ensure!(
                is_own,
                "topic {name:?} does not belong to link {}",
                link.name
            );
        }
        let mut described =
            status::gather(self.context, &link.name, self.request.topics.clone()).await;
        let topics = &mut described.topics;
        topics.retain(|topic| topic.mirror.source_cluster_id == link.source_cluster_id);
        let coverage = described.links.pop().and_then(|link| link.coverage);
        Ok(Selected {
            topics: described.topics,
            coverage: coverage.unwrap_or_default(),
            warnings: described.warnings.into_iter().map(|it| it.text).collect(),
        })
    }

    /// Stores the records that the plan changes, and gives its topics their new versions.
    pub async fn store(&self, plan: &mut Plan) -> Result<()> {
        let host = &self.context.host;
        if let Some(seal) = plan
            .seal
            .clone()
            .filter(|it| self.view.seal.as_ref() != Some(it))
        {
            host.seal_cluster(seal).await?;
        }
        let view = host.view();
        let link = plan
            .link
            .clone()
            .filter(|link| find_link(&view, &link.name).is_none_or(|known| **known != *link));
        let mut changed: Vec<&mut Mirror> = plan
            .topics
            .iter_mut()
            .map(|topic| &mut topic.mirror)
            .collect();
        changed.retain(|mirror| {
            !mirror.topic_id.is_empty() && find_mirror(&view, &mirror.topic) != Some(mirror)
        });
        if link.is_some() || !changed.is_empty() {
            let mirrors = changed.iter().map(|mirror| (**mirror).clone()).collect();
            host.update(link, mirrors).await?;
        }
        // The stored version is at least this one, and the replaced one is lower.
        changed.into_iter().for_each(|mirror| mirror.version += 1);
        Ok(())
    }
}
