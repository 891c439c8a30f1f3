//! Runs the fuzz targets (`tests/fuzz/`) briefly, on their seeds and on mutations of them.

use crate::fuzz_seeds::corpus;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

#[path = "../../tests/fuzz/checks/journal_reader.rs"]
mod journal_reader;
#[path = "../../tests/fuzz/checks/record_batch.rs"]
mod record_batch;
#[path = "../../tests/fuzz/checks/remote_object.rs"]
pub(crate) mod remote_object;

/// One mutation of an input.
#[derive(Debug, Clone)]
enum Edit {
    Set(Index, u8),
    Flip(Index, u32),
    Insert(Index, Vec<u8>),
    Remove(Index, usize),
    Truncate(Index),
}

impl Edit {
    fn apply(&self, bytes: &mut Vec<u8>) {
        let end = bytes.len();
        let (Edit::Set(at, _)
        | Edit::Flip(at, _)
        | Edit::Insert(at, _)
        | Edit::Remove(at, _)
        | Edit::Truncate(at)) = self;
        let at = at.index(end + 1);
        match self {
            Edit::Set(_, value) => bytes.iter_mut().skip(at).take(1).for_each(|b| *b = *value),
            Edit::Flip(_, bit) => bytes
                .iter_mut()
                .skip(at)
                .take(1)
                .for_each(|b| *b ^= 1 << bit),
            Edit::Insert(_, more) => drop(bytes.splice(at..at, more.iter().copied())),
            Edit::Remove(_, count) => drop(bytes.drain(at..end.min(at + count))),
            Edit::Truncate(_) => bytes.truncate(at),
        }
    }
}

fn any_edit() -> impl Strategy<Value = Edit> {
    let at = any::<Index>;
    // Lengths, counts and offsets fail at their boundary values.
    let extreme = select(vec![0, 1, 0x7f, 0x80, 0xfe, 0xff]);
    prop_oneof![
        (at(), extreme).prop_map(|(at, value)| Edit::Set(at, value)),
        (at(), 0..8u32).prop_map(|(at, bit)| Edit::Flip(at, bit)),
        (at(), vec(any::<u8>(), 1..9)).prop_map(|(at, more)| Edit::Insert(at, more)),
        (at(), 1..9usize).prop_map(|(at, count)| Edit::Remove(at, count)),
        at().prop_map(Edit::Truncate),
    ]
}

/// The seeds of a target, each with a few mutations.
fn any_input(target: &str) -> impl Strategy<Value = Vec<u8>> + use<> {
    let files = std::fs::read_dir(corpus(target)).expect("the seeds");
    let read = files.map(|file| std::fs::read(file.expect("a seed").path()).expect("its bytes"));
    let mut seeds: Vec<Vec<u8>> = read.collect();
    seeds.sort();
    let edited = |(mut bytes, edits): (Vec<u8>, Vec<Edit>)| {
        edits.iter().for_each(|edit| edit.apply(&mut bytes));
        bytes
    };
    (select(seeds), vec(any_edit(), 0..6)).prop_map(edited)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn any_bytes_can_be_read_as_a_journal(bytes in any_input("journal_reader")) {
        journal_reader::run(&bytes);
    }

    #[test]
    fn any_bytes_can_be_checked_as_a_batch(bytes in any_input("record_batch")) {
        record_batch::run(&bytes);
    }

    #[test]
    fn any_bytes_can_be_read_as_a_remote_object(bytes in any_input("remote_object")) {
        remote_object::run(&bytes);
    }
}
