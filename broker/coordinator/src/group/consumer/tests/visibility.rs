//! A pattern matches only topics that its members may describe.

use super::*;
use crate::group::modern::epoch::LEAVING;
use tidelog_broker_cluster::security::Authorizer;
use tidelog_broker_metadata::acl::{AclBinding, Operation, Pattern, Principal, ResourceType};
use tidelog_broker_metadata::config::{BrokerConfig, Source};

/// Allows each user to describe the topics with the given prefix.
fn allow(access: &Authorizer, allowed: &[(&str, &str)]) {
    let acls = allowed.iter().map(|(user, prefix)| {
        Arc::new(AclBinding {
            resource: ResourceType::Topic,
            pattern: Pattern::Prefixed((*prefix).to_owned()),
            principal: format!("User:{user}"),
            host: "*".to_owned(),
            operation: Operation::Read,
            denies: false,
        })
    });
    let mut image = MetadataImage {
        cluster_id: "c".to_owned(),
        ..Default::default()
    };
    image.access.acls = Arc::new(acls.collect());
    access.on_metadata_update(&image);
}

#[test]
fn a_pattern_matches_topics_that_all_its_members_may_describe() {
    let mut config = BrokerConfig::default();
    let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    config
        .put("authorizer.class.name", class, Source::Set)
        .unwrap();
    let access = Arc::new(Authorizer::of(&config));
    allow(&access, &[("ann", "t"), ("bob", "t1")]);
    let mut world = World::new(&[("t1", 1), ("t2", 2), ("u", 4)]);
    let [mut ann, mut bob] = ["ann", "bob"].map(|user| Client {
        regex: Some(".*".to_owned()),
        visibility: Visibility::of(&access, (&Principal::named(user), [127, 0, 0, 1].into())),
        ..Client::new(user, &[])
    });
    let round = |world: &mut World, clients: &mut [&mut Client]| {
        for _ in 0..3 {
            for client in clients.iter_mut() {
                client.heartbeat(world).unwrap();
                client.apply_assignment();
            }
        }
        clients.iter().map(|client| client.count()).sum::<usize>()
    };
    assert_eq!(round(&mut world, &mut [&mut ann]), 3);
    // The pattern is already resolved, but must not reveal topics that the new member may not
    // describe.
    assert_eq!(round(&mut world, &mut [&mut ann, &mut bob]), 1);
    bob.leave(&mut world, LEAVING).unwrap();
    assert_eq!(round(&mut world, &mut [&mut ann]), 3);

    // ACL changes arrive with a new metadata version.
    allow(&access, &[("ann", "")]);
    world.set_topic("t2", 3);
    assert_eq!(round(&mut world, &mut [&mut ann]), 8);
    allow(&access, &[]);
    world.set_topic("t2", 4);
    assert_eq!(round(&mut world, &mut [&mut ann]), 0);
}
