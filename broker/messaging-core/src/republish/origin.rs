//! The header `tl.origin` of a dead letter. Its words are the queue's share group and, if the queue
//! stored the message, the id of its topic, the partition and the offset.

use tidelog_messaging::catalog::Queue;
use tidelog_messaging::{Message, ORIGIN_EXTENSION, Position};
use uuid::Uuid;

pub struct Origin {
    pub group: String,
    pub record: Option<([u8; 16], Position)>,
}

impl Origin {
    pub fn of(queue: &Queue, position: Option<Position>) -> Origin {
        Origin {
            group: queue.resource.clone(),
            record: position.map(|position| (queue.topic_id, position)),
        }
    }

    /// Replaces any earlier origin, including one that the message's publisher has written.
    pub fn write(self, message: &mut Message) {
        let mut text = self.group;
        if let Some((topic, Position { partition, offset })) = self.record {
            text += &format!(" {} {partition} {offset}", Uuid::from_bytes(topic).simple());
        }
        message.clear_origin();
        message
            .extensions
            .push((ORIGIN_EXTENSION.to_owned(), text.into()));
    }

    pub fn read(message: &Message) -> Option<Origin> {
        let mut words = str::from_utf8(message.extension(ORIGIN_EXTENSION)?)
            .ok()?
            .split(' ');
        let group = words.next()?.to_owned();
        let mut record = || {
            let topic = Uuid::try_parse(words.next()?).ok()?.into_bytes();
            let (partition, offset) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
            Some((topic, Position { partition, offset }))
        };
        Some(Origin {
            group,
            record: record(),
        })
    }
}
