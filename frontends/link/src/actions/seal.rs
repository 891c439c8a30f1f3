//! The source's side of a promotion: sets and lifts the seal of its topics.

use super::definition::check_name;
use super::plan::{Call, Plan};
use crate::context::find_mirror;
use crate::error::{Error, Result, ensure};
use std::collections::BTreeSet;
use tidelog_proto_link::{Mirror, MirrorState, Seal};

pub fn seal(call: &Call<'_>) -> Result<Plan> {
    let request = call.request;
    let seal = request
        .seal
        .as_ref()
        .filter(|_| request.topics.len() == request.topic_ids.len());
    let seal = seal.ok_or_else(|| Error::new("the request lacks the seal or a topic id"))?;
    // Both appear in the error messages of producers.
    check_name(&seal.link).and(check_name(&seal.cluster_id))?;
    let mut plan = Plan {
        seal: Some(seal.clone()).filter(|seal| seal.is_of_whole_cluster),
        ..Plan::default()
    };
    for (name, id) in request.topics.iter().zip(&request.topic_ids) {
        let Some(topic) = call
            .context
            .host
            .topic(name)
            .filter(|topic| topic.id == *id)
        else {
            ensure!(seal.is_lifted, "topic {name:?} was deleted or recreated");
            continue;
        };
        let new = || Mirror {
            topic: name.clone(),
            topic_id: topic.id,
            ..Mirror::default()
        };
        let mut mirror = find_mirror(&call.view, name).cloned().unwrap_or_else(new);
        match check(&mirror, seal) {
            Ok(()) => mirror.seal = Some(seal.clone()),
            // The seal is not in force, so there is nothing to lift.
            Err(_) if seal.is_lifted => continue,
            Err(error) => return Err(error),
        }
        plan.add(mirror, topic.partitions);
    }
    Ok(plan)
}

/// Whether `new` may replace the topic's seal. Requests may arrive late, twice and in any order.
fn check(mirror: &Mirror, new: &Seal) -> Result<()> {
    let name = &mirror.topic;
    let is_origin = matches!(mirror.state(), MirrorState::Source | MirrorState::Writable);
    ensure!(
        is_origin,
        "topic {name} is itself a mirror of link {}; promote that first",
        mirror.link
    );
    match &mirror.seal {
        Some(old) if old.cluster_id != new.cluster_id => {
            ensure!(
                old.is_lifted,
                "topic {name} is sealed for cluster {}",
                old.cluster_id
            );
        }
        Some(old) => {
            ensure!(
                new.supersedes(old),
                "the seal of topic {name} has been lifted or replaced"
            );
        }
        None => {}
    }
    Ok(())
}

/// Makes sealed topics writable again, after the promoted cluster was lost. `None` unless the
/// request names only topics that its link has sealed, or names none and the link has sealed the whole
/// cluster.
pub fn lift_by_operator(call: &Call<'_>) -> Option<Plan> {
    let (mut plan, mut names) = (Plan::default(), BTreeSet::from_iter(&call.request.topics));
    let is_own = |seal: &Seal| seal.link == call.request.link;
    if names.is_empty() {
        plan.seal = Some(call.view.seal.clone().filter(is_own)?.lifted());
        let mirrors = call.view.mirrors.iter().map(|(mirror, _)| mirror);
        let sealed = mirrors.filter(|mirror| mirror.active_seal().is_some_and(is_own));
        names.extend(sealed.map(|mirror| &mirror.topic));
    }
    for name in names {
        let mut mirror = find_mirror(&call.view, name)
            .filter(|m| !m.follows_source())?
            .clone();
        mirror
            .seal
            .as_mut()
            .filter(|seal| seal.link == call.request.link)?
            .is_lifted = true;
        plan.add(mirror, call.context.host.topic(name)?.partitions);
    }
    Some(plan)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn seal(cluster: &str, number: u64, is_lifted: bool) -> Seal {
        Seal {
            cluster_id: cluster.to_owned(),
            link: "l".to_owned(),
            number,
            is_lifted,
            is_of_whole_cluster: false,
        }
    }

    #[test]
    fn another_cluster_can_neither_take_nor_lift_a_seal() {
        let sealed = |is_lifted| Mirror {
            seal: Some(seal("b", 5, is_lifted)),
            ..Mirror::default()
        };
        assert!(check(&sealed(false), &seal("c", 9, false)).is_err());
        assert!(check(&sealed(false), &seal("c", 9, true)).is_err());
        assert_eq!(check(&sealed(true), &seal("c", 1, false)), Ok(()));
    }

    proptest! {
        #[test]
        fn the_latest_request_wins_in_any_order(requests in prop::collection::vec((0..4_u64, any::<bool>()), 1..10)) {
            let mut mirror = Mirror::default();
            for new in requests.iter().map(|(number, is_lifted)| seal("b", *number, *is_lifted)) {
                if check(&mirror, &new).is_ok() {
                    mirror.seal = Some(new);
                }
            }
            prop_assert_eq!(mirror.seal.map(|s| (s.number, s.is_lifted)), requests.into_iter().max());
        }
    }
}
