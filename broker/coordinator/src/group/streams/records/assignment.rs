//! StreamsGroupTargetAssignmentMemberValue and StreamsGroupCurrentMemberAssignmentValue.

use crate::group::modern::state::MemberState;
use crate::group::streams::member::CurrentAssignment;
use crate::group::streams::tasks::{
    Assignment, OwnedTasks, TaskId, Tasks, by_subtopology, of_subtopology,
};
use crate::{Malformed, Reader, Writer};
use std::collections::BTreeMap;

/// Tag of the epochs at which active tasks were assigned (KIP-1251).
const EPOCHS: u32 = 0;
/// Kafka's id of the first member state in streams groups.
const STABLE: i8 = 1;

pub fn encode_target(w: &mut Writer, v: &Assignment) {
    for role in [&v.active, &v.standby, &v.warmup] {
        encode_tasks(w, role);
    }
    w.no_tags();
}

pub fn decode_target(r: &mut Reader<'_>) -> Result<Assignment, Malformed> {
    Ok(Assignment {
        active: decode_tasks(r)?,
        standby: decode_tasks(r)?,
        warmup: decode_tasks(r)?,
    })
}

pub fn encode_current(w: &mut Writer, v: &CurrentAssignment) {
    w.i32(v.epoch)
        .i32(v.previous_epoch)
        .i8(v.state.code(STABLE));
    for owned in [&v.assigned, &v.revoking] {
        encode_active(w, &owned.active);
        encode_tasks(w, &owned.standby);
        encode_tasks(w, &owned.warmup);
    }
    w.no_tags();
}

pub fn decode_current(r: &mut Reader<'_>) -> Result<CurrentAssignment, Malformed> {
    let epoch = r.i32()?;
    let (previous_epoch, state) = (r.i32()?, MemberState::from_code(r.i8()?, STABLE));
    let mut owned = || -> Result<OwnedTasks, Malformed> {
        Ok(OwnedTasks {
            active: decode_active(r, epoch)?,
            standby: decode_tasks(r)?,
            warmup: decode_tasks(r)?,
        })
    };
    Ok(CurrentAssignment {
        epoch,
        previous_epoch,
        state,
        assigned: owned()?,
        revoking: owned()?,
    })
}

fn encode_tasks(w: &mut Writer, tasks: &Tasks) {
    w.array_of(true, &by_subtopology(tasks), |w, (id, partitions)| {
        w.string(true, id);
        w.array_of(true, partitions, |w, partition| {
            w.i32(*partition);
        });
        w.no_tags();
    });
}

fn decode_tasks(r: &mut Reader<'_>) -> Result<Tasks, Malformed> {
    let all = r.array_of(true, |r| {
        let (id, partitions) = (r.string(true)?, r.array_of(true, Reader::i32)?);
        r.skip_tagged()?;
        Ok(of_subtopology(&id, partitions).collect::<Vec<_>>())
    })?;
    Ok(all.into_iter().flatten().collect())
}

fn encode_active(w: &mut Writer, tasks: &BTreeMap<TaskId, i32>) {
    w.array_of(
        true,
        &by_subtopology(tasks.keys()),
        |w, (id, partitions)| {
            w.string(true, id);
            w.array_of(true, partitions, |w, partition| {
                w.i32(*partition);
            });
            // The keys are in order of subtopology and partition, and so are the epochs.
            let of_part = tasks.iter().filter(|(task, _)| task.subtopology == *id);
            let epochs: Vec<i32> = of_part.map(|(_, epoch)| *epoch).collect();
            w.unsigned_varint(1);
            super::tag(w, EPOCHS, |w| {
                w.array_of(true, &epochs, |w, epoch| {
                    w.i32(*epoch);
                });
            });
        },
    );
}

/// Kafka before 4.3 wrote no assignment epochs; the member epoch is then used for all tasks.
fn decode_active(
    r: &mut Reader<'_>,
    member_epoch: i32,
) -> Result<BTreeMap<TaskId, i32>, Malformed> {
    let all = r.array_of(true, |r| {
        let (id, partitions) = (r.string(true)?, r.array_of(true, Reader::i32)?);
        let mut epochs = Vec::new();
        r.tagged(|tag, r| {
            if tag == EPOCHS {
                epochs = r.nullable_array_of(true, Reader::i32)?.unwrap_or_default();
            }
            Ok(())
        })?;
        let epochs = epochs.into_iter().chain(std::iter::repeat(member_epoch));
        Ok(of_subtopology(&id, partitions)
            .zip(epochs)
            .collect::<Vec<_>>())
    })?;
    Ok(all.into_iter().flatten().collect())
}
