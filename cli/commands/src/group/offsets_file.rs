//! The input of `group reset-offsets --to-file`: a topic, a partition and an offset on each line.

use crate::partial::Partial;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::path::Path;
use tidelog_client::{Admin, TopicPartition};
use tidelog_ops::Offsets;

const SEPARATORS: [char; 4] = [',', ';', ' ', '\t'];

/// Reads the offsets of existing partitions. A line for any other partition is a gap.
pub async fn read(path: &Path, admin: &Admin, partial: Partial) -> Result<Offsets> {
    let shown = path.display();
    let text = tidelog_values::text::read(path).with_context(|| format!("read {shown}"))?;
    let mut lines = Vec::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.trim_matches(SEPARATORS).is_empty() {
            continue;
        }
        let (topic_partition, offset) = parse_line(line).with_context(|| {
            format!("line {number} of {shown}: expected a topic, a partition and an offset")
        })?;
        lines.push((number, topic_partition, offset));
    }
    let names: BTreeSet<_> = lines.iter().map(|(_, p, _)| p.topic.to_string()).collect();
    let topics = admin.existing_topics(&Vec::from_iter(names)).await?;
    let (mut offsets, mut gaps) = (Offsets::new(), Vec::new());
    for (number, topic_partition, offset) in lines {
        let missing = match topics
            .iter()
            .find(|topic| *topic.name == *topic_partition.topic)
        {
            None => format!("topic {:?}", topic_partition.topic),
            Some(topic) if topic.partition(topic_partition.partition).is_none() => {
                format!("partition {topic_partition}")
            }
            Some(_) => {
                offsets.insert(topic_partition, offset);
                continue;
            }
        };
        gaps.push(format!(
            "line {number} of {shown}: {missing} does not exist"
        ));
    }
    partial.check(
        "no offset was changed, because some lines cannot be applied",
        &gaps,
    )?;
    ensure!(
        !offsets.is_empty(),
        "{shown} has no offsets for existing partitions"
    );
    Ok(offsets)
}

fn parse_line(line: &str) -> Option<(TopicPartition, i64)> {
    let words = line.split(SEPARATORS).filter(|word| !word.is_empty());
    let words: Vec<&str> = words.map(|word| word.trim_matches('"')).collect();
    let &[topic, partition, offset] = &words[..] else {
        return None;
    };
    let partition: i32 = partition.parse().ok().filter(|&number| number >= 0)?;
    let offset: i64 = offset.parse().ok().filter(|&number| number >= 0)?;
    Some((TopicPartition::new(topic, partition), offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_holds_a_partition_and_its_offset() {
        let expected = Some((TopicPartition::new("orders", 3), 17));
        for line in [
            "orders 3 17",
            "orders\t3\t17",
            "orders,3,17",
            "orders;3;17",
            "\"orders\", 3, 17",
        ] {
            assert_eq!(parse_line(line), expected, "{line}");
        }
        for wrong in [
            "orders 3",
            "orders 3 17 1",
            "orders x 17",
            "orders 3 -1",
            "orders -3 1",
        ] {
            assert_eq!(parse_line(wrong), None, "{wrong}");
        }
    }
}
