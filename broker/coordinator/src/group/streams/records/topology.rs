//! StreamsGroupTopologyValue.

use super::{pairs, read_pairs};
use crate::group::streams::topology::{Copartitioned, InternalTopic, Subtopology, Topology};
use crate::{Malformed, Reader, Writer};

pub fn encode(w: &mut Writer, v: &Topology) {
    w.i32(v.epoch);
    w.array_of(true, &v.subtopologies, |w, (id, part)| {
        w.string(true, id);
        names(w, &part.sources);
        names(w, &part.source_regexes);
        topics(w, &part.changelogs);
        names(w, &part.repartition_sinks);
        topics(w, &part.repartition_sources);
        w.array_of(true, &part.copartitioned, |w, group| {
            let Copartitioned {
                sources,
                source_regexes,
                repartition_sources,
            } = group;
            for indexes in [sources, source_regexes, repartition_sources] {
                w.array_of(true, indexes, |w, index| {
                    w.i16(*index);
                });
            }
            w.no_tags();
        });
        w.no_tags();
    });
    w.no_tags();
}

fn names(w: &mut Writer, names: &[String]) {
    w.array_of(true, names, |w, name| {
        w.string(true, name);
    });
}

fn topics(w: &mut Writer, topics: &[InternalTopic]) {
    w.array_of(true, topics, |w, topic| {
        w.string(true, &topic.name)
            .i32(topic.partitions)
            .i16(topic.replication_factor);
        pairs(w, &topic.configs);
        w.no_tags();
    });
}

pub fn decode(r: &mut Reader<'_>) -> Result<Topology, Malformed> {
    Ok(Topology {
        epoch: r.i32()?,
        subtopologies: r.array_of(true, read_part)?.into_iter().collect(),
    })
}

fn read_part(r: &mut Reader<'_>) -> Result<(String, Subtopology), Malformed> {
    let id = r.string(true)?;
    let part = Subtopology {
        sources: read_names(r)?,
        source_regexes: read_names(r)?,
        changelogs: read_topics(r)?,
        repartition_sinks: read_names(r)?,
        repartition_sources: read_topics(r)?,
        copartitioned: r.array_of(true, |r| {
            let group = Copartitioned {
                sources: r.array_of(true, Reader::i16)?,
                source_regexes: r.array_of(true, Reader::i16)?,
                repartition_sources: r.array_of(true, Reader::i16)?,
            };
            r.skip_tagged()?;
            Ok(group)
        })?,
    };
    r.skip_tagged()?;
    Ok((id, part))
}

fn read_names(r: &mut Reader<'_>) -> Result<Vec<String>, Malformed> {
    r.array_of(true, |r| r.string(true))
}

fn read_topics(r: &mut Reader<'_>) -> Result<Vec<InternalTopic>, Malformed> {
    r.array_of(true, |r| {
        let topic = InternalTopic {
            name: r.string(true)?,
            partitions: r.i32()?,
            replication_factor: r.i16()?,
            configs: read_pairs(r)?,
        };
        r.skip_tagged()?;
        Ok(topic)
    })
}
