//! Copies the source's definitions, and follows its deletions of topics.

use super::differences::{Differences, differences, find, is_protected};
use super::export::listing;
use super::removals::{Ids, Removals};
use crate::context::{Context, Warnings, blocking, find_mirror, mirrors_of};
use crate::error::{Error, Result, ensure};
use crate::peer::Peer;
use crate::status::names;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidelog_ops::link::{call, request};
use tidelog_proto_link::{
    Action, Definition, DefinitionKind, DefinitionsPage, DefinitionsRequest, Failure, Link,
    LinkRequest, Mirror, MirrorState, Missing, Scope,
};
use tokio::time::Instant;

/// A command ends with the change that takes it past one of these limits.
const COMMAND_BYTES: usize = 128 << 10;
const COMMAND_CHANGES: usize = 500;
/// Replacing a queue or an exchange removes its bindings, which the next pass restores.
const PASSES_MAX: usize = 3;
/// Changes that were refused are proposed again when either side has changed, or after this time.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Permissions come last, so they are the first to lose their protection beyond this number.
const OWN_MARKS_MAX: usize = 50_000;
const TOPICS_PER_REQUEST: usize = 1000;
const SECRET_KEY: &str = "delegation.token.secret.key";

/// The result of comparing two lists of definitions.
struct Compared {
    /// The digests of both lists, and whether removals were held back.
    inputs: (u64, u64, bool),
    at: Instant,
    refused: Vec<Missing>,
    own_users: Vec<String>,
    /// The removals that wait for a barrier.
    waiting: Ids,
}

#[derive(Default)]
pub struct DefinitionSync {
    /// The source's list, and its digest.
    source: (Arc<Vec<Definition>>, u64),
    compared: Option<Compared>,
    /// The source's documents, as of the last round.
    pub documents: Vec<Definition>,
}

async fn read_page(
    source: &Peer,
    link: &Link,
    wanted: DefinitionsRequest,
) -> Result<DefinitionsPage> {
    let request = LinkRequest {
        definitions: Some(wanted),
        ..request(Action::ExportDefinitions, "")
    };
    let response = call(&source.0, &request).await?;
    ensure!(
        response.cluster_id == link.source_cluster_id,
        "the source's address belongs to another cluster"
    );
    (response.definitions).ok_or_else(|| Error::new("the source has sent no definitions"))
}

/// Reads all pages, and returns them as one.
async fn read_all(
    source: &Peer,
    link: &Link,
    mut wanted: DefinitionsRequest,
) -> Result<DefinitionsPage> {
    let mut all = read_page(source, link, wanted.clone()).await?;
    while all.has_more {
        (wanted.digest, wanted.from) = (all.digest, all.definitions.len() as u64);
        let page = read_page(source, link, wanted.clone()).await?;
        all.definitions.extend(page.definitions);
        all.has_more = page.has_more;
    }
    Ok(all)
}

/// Those of the topics that the source is known to have deleted.
pub async fn deleted_topics(
    source: &Peer,
    link: &Link,
    names: &[String],
) -> Result<BTreeSet<String>> {
    let mut deleted = BTreeSet::new();
    for chunk in names.chunks(TOPICS_PER_REQUEST) {
        let wanted = DefinitionsRequest {
            absent_topics: chunk.to_vec(),
            ..DefinitionsRequest::default()
        };
        deleted.extend(read_page(source, link, wanted).await?.deleted_topics);
    }
    Ok(deleted)
}

/// Proposes the changes in their order, and returns those that were refused.
async fn propose(context: &Context, link: &Link, changes: &[Definition]) -> Result<Vec<Missing>> {
    let (mut rest, mut refused) = (changes, Vec::new());
    while !rest.is_empty() {
        let mut bytes = 0;
        let fitting = rest.iter().take(COMMAND_CHANGES).take_while(|change| {
            let has_room = bytes < COMMAND_BYTES;
            bytes += change.name.len() + change.value.len();
            has_room
        });
        let (part, later) = rest.split_at(fitting.count());
        ensure!(context.host.is_controller(), "the controller has changed");
        let outcomes = context
            .host
            .copy_definitions(link.name.clone(), part.to_vec());
        for (change, reason) in part.iter().zip(outcomes.await?) {
            let item =
                |reason| Missing::new(Scope::State, change.kind().name(), &change.name, reason);
            // A new queue waits for the mirror of its topic.
            refused.extend(reason.map(|reason| item(reason).pending()));
        }
        rest = later;
    }
    Ok(refused)
}

pub async fn copy_documents(
    context: &Context,
    link: &Link,
    documents: &[Definition],
) -> Result<()> {
    let own = listing(context).await?;
    let changed = documents
        .iter()
        .filter(|it| find(&own.0.all, it.key()) != Some(it));
    let changed = Vec::from_iter(changed.cloned());
    match propose(context, link, &changed).await?.first() {
        Some(refused) => Err(Error::new(format!("cannot copy {refused}"))),
        None => Ok(()),
    }
}

/// The value of [`Link::own_marks`] for a standby that takes over now.
pub async fn protected_marks(context: &Context, link: &Link) -> Result<Vec<u64>> {
    let own = listing(context).await?;
    let has_marks = own.0.copied_from == link.source_cluster_id;
    let protected = own.0.all.iter().filter(|it| is_protected(it));
    let mut marks = Vec::from_iter(protected.map(Definition::mark));
    marks.retain(|mark| !has_marks || own.0.marks.binary_search(mark).is_err());
    marks.truncate(OWN_MARKS_MAX);
    marks.sort_unstable();
    Ok(marks)
}

/// Marks what the source has copied from this cluster before the link was reversed, so that the
/// changes and deletions that it has made since apply here.
async fn adopt_marks(context: &Context, link: &Link, source: &Peer) -> Result<()> {
    let wanted = DefinitionsRequest {
        marks_of: Some(context.host.view().cluster_id),
        ..DefinitionsRequest::default()
    };
    let listed = read_all(source, link, wanted).await?.definitions;
    let mut marks = Vec::from_iter(listed.iter().flat_map(Definition::listed_marks));
    // The link that has taken over may have another name.
    for earlier in &context.host.view().links {
        marks.retain(|mark| earlier.own_marks.binary_search(mark).is_err());
    }
    propose(context, link, &Vec::from_iter(Definition::of_marks(&marks))).await?;
    let adopted = Link {
        adopts_marks: false,
        ..link.clone()
    };
    Ok(context.host.update(Some(adopted), Vec::new()).await?)
}

impl DefinitionSync {
    /// Returns what is missing. The changes that a later round may apply are pending.
    pub async fn copy(
        &mut self,
        context: &Context,
        link: &Link,
        source: &Peer,
        removals: &mut Removals,
        warnings: &mut Warnings,
    ) -> Result<Vec<Missing>> {
        if link.adopts_marks {
            adopt_marks(context, link, source).await?;
        }
        // Before the request, so that a mirror that the source does not list is not a newer one.
        let view = context.host.view();
        let wanted = DefinitionsRequest {
            digest: self.source.1,
            ..DefinitionsRequest::default()
        };
        let page = read_all(source, link, wanted).await?;
        let mut missing = Vec::new();
        if page.secret_key_mark != context.host.secret_key_mark() {
            let reason = "it differs between the clusters, so access keys and the secrets of webhooks do not work here";
            warnings.insert(format!("{SECRET_KEY}: {reason}"));
            missing.extend(
                (page.uses_secret_key)
                    .then(|| Missing::new(Scope::State, "setting", SECRET_KEY, reason)),
            );
        }
        if page.digest != self.source.1 {
            let is_sorted = page.definitions.is_sorted_by(|a, b| a.key() < b.key());
            ensure!(is_sorted, "the source's definitions are not sorted");
            let documents = page.definitions.iter();
            self.documents = Vec::from_iter(
                documents
                    .filter(|it| it.kind() == DefinitionKind::Document)
                    .cloned(),
            );
            self.source = (Arc::new(page.definitions), page.digest);
        }
        let lost = self
            .follow_deletions(context, (link, source), mirrors_of(&view, link), removals)
            .await?;
        let topics = self
            .source
            .0
            .iter()
            .take_while(|it| it.kind() == DefinitionKind::Topic);
        for topic in topics.filter(|it| context.host.topic(&it.name).is_none()) {
            let reason =
                "it is not mirrored yet; if that lasts, the link's user may lack Describe on it";
            missing.push(Missing::new(Scope::State, Missing::TOPIC, &topic.name, reason).pending());
        }
        let compared = self
            .follow_changes(context, link, !lost.is_empty(), &removals.released)
            .await?;
        removals.waiting.extend(&compared.waiting);
        for name in &compared.own_users {
            warnings.insert(format!("user {name} is this cluster's own, and keeps its password; salted passwords cannot be compared, so remove the user here to make the link copy the source's password"));
        }
        missing.extend(lost);
        missing.extend(compared.refused.iter().cloned());
        Ok(missing)
    }

    /// Deletes the mirrors of the topics that the source has deleted. Returns those that it lacks
    /// without a deletion, as after the restore of its disks.
    async fn follow_deletions(
        &self,
        context: &Context,
        (link, source): (&Link, &Peer),
        mut mirrors: Vec<&Mirror>,
        removals: &mut Removals,
    ) -> Result<Vec<Missing>> {
        // A diverged mirror has records that an operator must save first.
        let is_absent = |mirror: &&Mirror| {
            let listed = find(
                &self.source.0,
                (DefinitionKind::Topic.into(), &mirror.topic),
            );
            mirror.state() == MirrorState::Mirroring
                && matches!(mirror.failure(), Failure::None | Failure::SourceGone)
                && listed.is_none_or(|listed| listed.value != mirror.source_topic_id)
        };
        mirrors.retain(is_absent);
        let deleted = deleted_topics(source, link, &names(&mirrors)).await?;
        let (view, mut lost) = (context.host.view(), Vec::new());
        for mirror in mirrors {
            let name = &mirror.topic;
            let current = find_mirror(&view, name).filter(|it| it.topic_id == mirror.topic_id);
            if !deleted.contains(name) {
                let reason = "the source has lost it without a deletion, so the link removes nothing; fail over, or delete the mirror";
                lost.push(Missing::new(Scope::State, Missing::TOPIC, name, reason));
            } else if let Some(current) = current.filter(|it| it.state() == MirrorState::Mirroring)
                && removals.admits_mirror(current)
            {
                tracing::info!(
                    link = link.name,
                    topic = name,
                    "deleting a mirror, as its source was"
                );
                // The source has no such topic, so its absence here is no gap.
                context.report(&link.name, |report| report.findings.mirrored.remove(name));
                context.host.delete_mirror(current.clone()).await?;
            }
        }
        Ok(lost)
    }

    async fn follow_changes(
        &mut self,
        context: &Context,
        link: &Link,
        holds_removals: bool,
        released: &Ids,
    ) -> Result<&Compared> {
        let mut previous = self.compared.take();
        for _ in 0..PASSES_MAX {
            let own = listing(context).await?;
            let inputs = (self.source.1, own.1, holds_removals);
            let is_current = |it: &mut Compared| {
                it.inputs == inputs
                    && it.waiting.is_disjoint(released)
                    && (it.refused.is_empty() || it.at.elapsed() < RETRY_INTERVAL)
            };
            if let Some(current) = previous.take_if(is_current) {
                return Ok(self.compared.insert(current));
            }
            // The marks of a link to another cluster do not count.
            let (source, has_marks) = (
                self.source.0.clone(),
                own.0.copied_from == link.source_cluster_id,
            );
            let listed = own.clone();
            let Differences {
                mut additions,
                removals,
                own_users,
            } = blocking(move || {
                let marks = if has_marks { &own.0.marks[..] } else { &[] };
                differences(&source, &own.0.all, marks)
            })
            .await?;
            let mut held = Removals {
                released: released.clone(),
                ..Removals::default()
            };
            additions.retain(|wanted| match find(&listed.0.all, wanted.key()) {
                Some(stored) if context.host.replaces_queue(stored, wanted) => {
                    held.admits_definition(stored)
                }
                _ => true,
            });
            additions.extend(
                removals
                    .into_iter()
                    .filter(|it| !holds_removals && held.admits_definition(it)),
            );
            previous = Some(Compared {
                inputs,
                at: Instant::now(),
                waiting: held.waiting,
                refused: propose(context, link, &additions).await?,
                own_users,
            });
        }
        Ok(self.compared.insert(previous.expect("a pass has run")))
    }
}
