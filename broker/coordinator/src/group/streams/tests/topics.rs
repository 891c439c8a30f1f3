//! Partition counts of internal topics.

use super::{internal, with_topic, word_count};
use crate::group::streams::topics::{TopicProblem, configure};
use crate::group::streams::topology::{Copartitioned, InternalTopic, Subtopology, Topology};
use kafka_protocol::error::ResponseError;
use tidelog_broker_metadata::metadata::MetadataImage;

fn image(topics: &[(&str, usize)]) -> MetadataImage {
    let image = MetadataImage::default();
    topics
        .iter()
        .fold(image, |image, (name, size)| with_topic(&image, name, *size))
}

/// One subtopology joins `a` with the repartition topic `r`, which another subtopology writes from
/// `b`.
fn join(partitions_of_r: i32) -> Topology {
    let writes = Subtopology {
        sources: vec!["b".to_owned()],
        repartition_sinks: vec!["r".to_owned()],
        ..Subtopology::default()
    };
    let joins = Subtopology {
        sources: vec!["a".to_owned()],
        repartition_sources: vec![InternalTopic {
            partitions: partitions_of_r,
            ..internal("r")
        }],
        copartitioned: vec![Copartitioned {
            sources: vec![0],
            repartition_sources: vec![0],
            ..Copartitioned::default()
        }],
        ..Subtopology::default()
    };
    Topology {
        epoch: 0,
        subtopologies: [("0".to_owned(), writes), ("1".to_owned(), joins)].into(),
    }
}

#[test]
fn copartitioned_topics_have_the_same_size() {
    let image = image(&[("a", 4), ("b", 2)]);
    let configured = configure(&join(0), &image).unwrap();
    assert_eq!(configured.partitions["r"], 4);
    assert_eq!(configured.parts["0"].tasks, 2);
    assert_eq!(configured.parts["1"].tasks, 4);
    let fixed = configure(&join(3), &image).unwrap();
    assert!(
        matches!(fixed.problem, Some(TopicProblem::IncorrectlyPartitioned(why)) if why.contains("a has 4, r has 3"))
    );
    assert!(configure(&join(4), &image).unwrap().parts["1"].tasks == 4);
}

#[test]
fn internal_topics_of_the_wrong_size_are_reported() {
    let image = image(&[("in", 4), ("words", 4), ("counts", 2)]);
    let configured = configure(&word_count(), &image).unwrap();
    let problem = configured.problem.expect("a problem");
    assert!(
        matches!(problem, TopicProblem::IncorrectlyPartitioned(why) if why.contains("counts has 2"))
    );
    assert!(configured.missing.is_empty() && configured.parts.is_empty());
}

#[test]
fn a_cycle_takes_the_size_of_its_input() {
    // The second subtopology reads its own output.
    let mut topology = word_count();
    let counts = topology.subtopologies.get_mut("1").unwrap();
    counts.repartition_sources.push(internal("again"));
    counts.repartition_sinks.push("again".to_owned());
    let configured = configure(&topology, &image(&[("in", 3)])).unwrap();
    assert_eq!(configured.partitions["again"], 3);
    // Without an external source, the partition count cannot be determined.
    topology.subtopologies.remove("0");
    let counts = topology.subtopologies.get_mut("1").unwrap();
    counts.repartition_sources.remove(0);
    let rejection = configure(&topology, &image(&[])).unwrap_err();
    assert_eq!(rejection.error, ResponseError::StreamsInvalidTopology);
}

#[test]
fn invalid_topologies_are_rejected() {
    let mut topology = word_count();
    assert!(topology.check().is_ok());
    topology.subtopologies.get_mut("1").unwrap().changelogs[0].partitions = 2;
    assert!(
        topology
            .check()
            .unwrap_err()
            .message
            .contains("counts has 2")
    );
    let mut topology = join(0);
    let joins = topology.subtopologies.get_mut("1").unwrap();
    joins.copartitioned[0].sources.push(9);
    assert!(topology.check().is_err());
    topology
        .subtopologies
        .insert("2".to_owned(), Subtopology::default());
    assert!(topology.check().is_err());
}
