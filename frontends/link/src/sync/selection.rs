//! Finds the topics and partitions that a link selects and does not mirror.

use crate::context::{Context, Mirrored, find_mirror};
use crate::coverage::not_mirrored;
use crate::error::Result;
use crate::pattern::pattern;
use crate::peer::{EARLIEST, LATEST, Peer, PeerTopic, Topology, partitions};
use tidelog_proto_link::{Link, Mirror, MirrorState, Missing, Scope};

/// The topic of the schema registry.
pub const SCHEMAS: &str = "_schemas";

#[derive(Default)]
pub struct Unmirrored {
    /// The records of the topics that do not exist here.
    pub new: Vec<Mirror>,
    /// The topics whose names belong to other topics here.
    pub taken: Vec<String>,
    /// The topics that the source of a standby has created again, and whose old mirrors still exist.
    pub replaced: Vec<String>,
    /// The mirrors that have fewer partitions than their sources.
    pub incomplete: Vec<String>,
    /// The selected topics that do have a mirror.
    pub mirrored: Mirrored,
}

/// The record of a topic that begins to follow `source`.
pub fn new_mirror(link: &Link, name: &str, source: &PeerTopic) -> Mirror {
    Mirror {
        topic: name.to_owned(),
        link: link.name.clone(),
        source_cluster_id: link.source_cluster_id.clone(),
        source_topic_id: source.id.as_bytes().to_vec(),
        state: MirrorState::Mirroring.into(),
        is_of_whole_cluster: link.copies_everything,
        ..Mirror::default()
    }
}

pub fn unmirrored(context: &Context, link: &Link, topology: &Topology) -> Result<Unmirrored> {
    let (view, selection) = (context.host.view(), pattern(&link.topics)?);
    let mut found = Unmirrored::default();
    for (name, topic) in topology.topics.iter().filter(|(_, it)| !it.is_internal) {
        // After a reversal, a writable topic is one that the source has not taken over.
        let own = find_mirror(&view, name).filter(|it| {
            (&it.link, &it.source_cluster_id) == (&link.name, &link.source_cluster_id)
                && !(link.is_reversed && it.state() == MirrorState::Writable)
        });
        let id = topic.id.as_bytes().to_vec();
        let is_selected = !link.has_ended
            && link.switched_topic_ids.binary_search(&id).is_err()
            && selection.is_match(name);
        match (own, context.host.topic(name)) {
            (Some(own), Some(local)) => {
                let is_following = own.is_copying() && topology.source_of(own).is_some();
                if is_following && (local.partitions as usize) < topic.leaders.len() {
                    found.incomplete.push(name.clone());
                }
                if link.is_standby() && own.is_copying() && !is_following {
                    found.replaced.push(name.clone());
                }
                if is_selected {
                    found.mirrored.insert(name.clone(), id);
                }
            }
            (None, Some(_)) if is_selected => found.taken.push(name.clone()),
            (None, None) if is_selected => found.new.push(new_mirror(link, name, topic)),
            _ => {}
        }
    }
    Ok(found)
}

impl Unmirrored {
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let warning = |name| format!("topic {name} is not mirrored, because it exists here");
        self.taken.iter().map(warning)
    }

    /// The topics that only an operator can make available to the link.
    pub fn conflicts(&self) -> impl Iterator<Item = Missing> {
        let reason = "a topic of this name exists here; save its records and delete it";
        (self.taken.iter())
            .map(move |name| Missing::new(Scope::Topics, Missing::TOPIC, name, reason))
    }

    pub fn missing(&self) -> Vec<Missing> {
        let pending =
            |kind, name: &str, reason| Missing::new(Scope::Topics, kind, name, reason).pending();
        let new = self.new.iter().map(|it| &it.topic).chain(&self.replaced);
        let new = new.map(|name| not_mirrored(name));
        let incomplete = self.incomplete.iter();
        let incomplete =
            incomplete.map(|it| pending(Missing::PARTITIONS, it, "the source has more"));
        self.conflicts().chain(new).chain(incomplete).collect()
    }
}

/// Sets the offsets that the source has in the missing topics and partitions.
pub async fn count_offsets(
    context: &Context,
    (source, topology): (&Peer, &Topology),
    missing: &mut [Missing],
) {
    let of_item = |item: &Missing| {
        let first = match &*item.kind {
            Missing::TOPIC => 0,
            Missing::PARTITIONS => context.host.topic(&item.name)?.partitions as usize,
            _ => return None,
        };
        Some(partitions(
            &item.name,
            first..topology.topics.get(&item.name)?.leaders.len(),
        ))
    };
    let lists = Vec::from_iter(missing.iter().map(of_item));
    let all = Vec::from_iter(lists.iter().flatten().flatten().cloned());
    let mut starts = source.offsets_of(topology, all.clone(), EARLIEST).await;
    let mut ends = source.offsets_of(topology, all, LATEST).await;
    for (item, list) in missing.iter_mut().zip(lists) {
        let length = |it| Some(ends.take(&it).ok()? - starts.take(&it).ok()?);
        item.offsets = list.and_then(|list| list.into_iter().map(length).sum());
    }
}
