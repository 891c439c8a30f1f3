//! Finds the queues whose dead letters move with a user's permissions.

use crate::color::plain;
use bytes::Bytes;
use prost::Message;
use tidelog_client::Admin;

/// The fields of an exported catalog that name the owners of dead letters.
#[derive(Clone, PartialEq, Message)]
struct Part {
    #[prost(message, repeated, tag = "4")]
    queues: Vec<Queue>,
}

#[derive(Clone, PartialEq, Message)]
struct Queue {
    #[prost(string, tag = "12")]
    resource: String,
    #[prost(message, optional, tag = "21")]
    dead_letter_owner: Option<Owner>,
}

#[derive(Clone, PartialEq, Message)]
struct Owner {
    #[prost(string, tag = "1")]
    name: String,
}

pub struct Owners(Vec<Queue>);

impl Owners {
    /// The result is empty if the cluster does not export a catalog.
    pub async fn read(admin: &Admin) -> Owners {
        match admin.export_catalog().await {
            Ok(exported) => Owners::decode(&exported.parts),
            Err(_) => Owners(Vec::new()),
        }
    }

    fn decode(parts: &[Bytes]) -> Owners {
        let parts = parts.iter().filter_map(|part| Part::decode(&part[..]).ok());
        Owners(parts.flat_map(|part| part.queues).collect())
    }

    pub fn queues_of(&self, user: &str) -> Vec<&str> {
        let is_owned = |queue: &&Queue| {
            queue
                .dead_letter_owner
                .as_ref()
                .is_some_and(|owner| owner.name == user)
        };
        self.0
            .iter()
            .filter(is_owned)
            .map(|queue| queue.resource.as_str())
            .collect()
    }
}

/// Warns of the queues of a user who is being removed.
pub fn warn(user: &str, queues: &[&str]) {
    if !queues.is_empty() {
        eprintln!(
            "tidelog: {} owns the dead letters of {}, which wait once its permissions are gone; \
             repeat a setting with `tidelog queue alter` to take them over",
            plain(user),
            plain(&queues.join(", ")),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_has_the_queues_whose_dead_letters_it_owns() {
        let queues = [
            ("a", Some("ann")),
            ("b", Some("bob")),
            ("c", None),
            ("d", Some("ann")),
        ];
        let parts = queues.map(|(resource, owner)| {
            let queues = vec![Queue {
                resource: resource.to_owned(),
                dead_letter_owner: owner.map(|name| Owner {
                    name: name.to_owned(),
                }),
            }];
            Bytes::from(Part { queues }.encode_to_vec())
        });
        assert_eq!(Owners::decode(&parts).queues_of("ann"), ["a", "d"]);
    }
}
