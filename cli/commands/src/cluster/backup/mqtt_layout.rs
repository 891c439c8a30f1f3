//! The history of MQTT's routes, which says where the messages and retained values of each name are.
//! The MQTT adapter defines its format. It names topics by id, and records by offset, so a restore
//! translates it.

use super::manifest::{Manifest, TopicEntry};
use super::omissions::Omissions;
use super::records::RecordsReader;
use super::translate::{NewOffsets, Translation};
use anyhow::{Context, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message;
use std::path::Path;
use std::sync::Arc;
use tidelog_client::{Admin, TopicInfo};
use tidelog_values::clock::now_ms;

const DOCUMENT: &str = "mqtt-layout";
/// What a report calls the layout if it is missing.
const PART: &str = "earlier MQTT routes";

/// A part of an exported catalog.
#[derive(Message)]
struct Part {
    #[prost(message, optional, tag = "8")]
    document: Option<Document>,
}

#[derive(Message)]
struct Document {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "bytes", tag = "3")]
    value: Bytes,
}

#[derive(Message)]
pub struct History {
    #[prost(message, repeated, tag = "1")]
    generations: Vec<Generation>,
    #[prost(message, repeated, tag = "2")]
    cuts: Vec<Cut>,
}

#[derive(Message)]
struct Generation {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(string, tag = "2")]
    routes: String,
    #[prost(int64, tag = "3")]
    started_ms: i64,
    #[prost(message, repeated, tag = "4")]
    starts: Vec<Offsets>,
    #[prost(message, repeated, tag = "5")]
    ends: Vec<Offsets>,
    #[prost(bool, tag = "6")]
    is_closed: bool,
}

#[derive(Message)]
struct Cut {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(uint64, tag = "2")]
    generation: u64,
    #[prost(message, repeated, tag = "3")]
    ends: Vec<Offsets>,
}

#[derive(Message)]
struct Offsets {
    #[prost(string, tag = "1")]
    topic: String,
    #[prost(bytes = "vec", tag = "2")]
    topic_id: Vec<u8>,
    #[prost(int64, repeated, tag = "3")]
    offsets: Vec<i64>,
}

impl History {
    /// Removes the layout from the parts of an exported catalog.
    pub fn take(parts: &mut Vec<Bytes>) -> Result<Option<History>> {
        for index in 0..parts.len() {
            let document = Part::decode(parts[index].clone())?.document;
            if let Some(document) = document.filter(|it| it.name == DOCUMENT) {
                parts.remove(index);
                return Ok(Some(History::decode(document.value)?));
            }
        }
        Ok(None)
    }

    fn lists(&mut self) -> impl Iterator<Item = &mut Vec<Offsets>> {
        let of_generations = self
            .generations
            .iter_mut()
            .flat_map(|it| [&mut it.starts, &mut it.ends]);
        of_generations.chain(self.cuts.iter_mut().map(|cut| &mut cut.ends))
    }

    /// Returns the form in a backup of `topics`, without the offsets in their deleted predecessors.
    pub fn saved(mut self, topics: &[Arc<TopicInfo>]) -> String {
        for list in self.lists() {
            list.retain(|it| topics.iter().any(|topic| it.topic_id == topic.id));
        }
        STANDARD.encode(self.encode_to_vec())
    }

    /// Returns the backup's layout, followed by the cluster's present routes. It is `None` if that
    /// says no more than those routes do.
    pub async fn plan(
        manifest: &Manifest,
        admin: &Admin,
        omissions: &mut Omissions,
    ) -> Result<Option<History>> {
        const CORRUPT: &str = "the backup's MQTT routes are corrupt";
        let Some(saved) = &manifest.mqtt_layout else {
            return Ok(None);
        };
        let mut history =
            History::decode(&*STANDARD.decode(saved).context(CORRUPT)?).context(CORRUPT)?;
        let Some(mut exported) = omissions.tolerate(PART, admin.export_catalog().await)? else {
            return Ok(None);
        };
        let present = History::take(&mut exported.parts)?.and_then(|mut it| it.generations.pop());
        if let Some((present, last)) = present.zip(history.generations.last())
            && present.routes != last.routes
        {
            history.generations.push(Generation {
                number: last.number + 1,
                routes: present.routes,
                started_ms: now_ms(),
                ..Generation::default()
            });
        }
        Ok((history.generations.len() > 1 || !history.cuts.is_empty()).then_some(history))
    }

    /// The topics in which the layout names offsets.
    pub fn topics<'a>(&mut self, manifest: &'a Manifest) -> Vec<&'a TopicEntry> {
        let all = manifest.topics.iter();
        all.filter(|topic| self.lists().flatten().any(|it| it.topic == topic.name))
            .collect()
    }

    /// Stores the layout. Its `topics` must exist, but have no records yet, because brokers rank the
    /// retained values by the layout as soon as they are written.
    pub async fn restore(
        mut self,
        (dir, topics): (&Path, &[&TopicEntry]),
        admin: &Admin,
        omissions: &mut Omissions,
    ) -> Result<()> {
        for topic in topics {
            let id = admin.describe_topic(&topic.name).await?.id;
            self.translate(dir, topic, id)?;
        }
        let document = Some(Document {
            name: DOCUMENT.to_owned(),
            value: self.encode_to_vec().into(),
        });
        let parts = [Part { document }.encode_to_vec().into()];
        omissions
            .tolerate(PART, admin.import_catalog(&parts).await)
            .map(drop)
    }

    fn translate(&mut self, dir: &Path, topic: &TopicEntry, id: [u8; 16]) -> Result<()> {
        let mut all = Vec::from_iter(self.lists().flatten().filter(|it| it.topic == topic.name));
        let mut new_offsets = NewOffsets::default();
        for (index, entry) in topic.partitions.iter().enumerate() {
            let mut translation =
                Translation::new(all.iter().filter_map(|it| it.offsets.get(index).copied()));
            let mut reader = RecordsReader::open(dir, entry)?;
            while let Some((offset, _)) = reader.next()? {
                translation.record(offset);
            }
            new_offsets.insert(&topic.name, index as i32, translation);
        }
        for it in &mut all {
            it.topic_id = id.into();
            for (partition, offset) in (0..).zip(&mut it.offsets) {
                *offset = new_offsets.get(&topic.name, partition, *offset)?;
            }
        }
        Ok(())
    }
}
