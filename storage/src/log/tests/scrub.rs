//! Tests that a scrub finds every changed byte of a log, and nothing in an intact one.

use super::*;
use crate::log::scrub::{Damage, Scrub};
use proptest::prelude::*;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

/// Small batches and some that span several steps, in several segments and epochs.
fn filled(dir: &Path) -> Arc<PartitionLog> {
    let config = LogConfig {
        segment_bytes: 40_000,
        ..small()
    };
    let log = open_with(dir, config, None).expect("opened");
    for i in 0..60 {
        let bytes = if i % 16 == 5 { 6_000 } else { 90 };
        append(&log, &Sample::of(3, bytes, i * 10), 1 + i as i32 / 25);
    }
    flush(&log);
    Arc::new(log)
}

/// The damage from the offset `from` on, and the verified bytes.
fn scrub(log: &Arc<PartitionLog>, from: Offset) -> (Vec<Damage>, u64) {
    let (mut scrub, mut found, mut bytes) = (Scrub::new(log.clone(), from), Vec::new(), 0);
    while !scrub.is_finished() {
        let step = scrub.step(1).expect("a step");
        bytes += step.bytes;
        found.extend(step.damage);
        if let Some(Damage::Batch(_)) = step.damage {
            scrub.skip_damage();
        }
    }
    (found, bytes)
}

#[test]
fn an_intact_log_has_no_damage_wherever_a_scrub_begins() {
    let dir = scratch();
    let log = filled(dir.path());
    assert_eq!(scrub(&log, 0), (Vec::new(), log.size_bytes()));
    for from in 0..=log.log_end_offset() {
        assert_eq!(scrub(&log, from).0, [], "{from}");
    }
}

#[test]
fn a_wrong_index_entry_before_a_corrupt_batch_is_found_in_the_same_pass() {
    let dir = scratch();
    let log = filled(dir.path());
    let path = log.segments()[0].path.clone();
    let write = |suffix, bytes: &[u8], position| {
        let file = std::fs::File::options()
            .write(true)
            .open(path.with_extension(suffix));
        file.and_then(|file| file.write_all_at(bytes, position))
            .expect("written");
    };
    write("index", &[0; 8], 8);
    let intact = std::fs::read(&path).expect("read");
    write("log", b"wrong", intact.len() as u64 - 5);
    let (mut scrub, mut found) = (Scrub::new(log.clone(), 0), Vec::new());
    while !scrub.is_finished() {
        if let Some(damage) = scrub.step(1).expect("a step").damage {
            found.push(damage);
            write("log", &intact, 0);
        }
    }
    assert_eq!(found, [Damage::Batch(60), Damage::Index(0)]);
}

#[test]
fn a_wrong_index_is_found_although_another_file_has_been_repaired_meanwhile() {
    for has_corrupt_batch in [false, true] {
        let dir = scratch();
        let log = filled(dir.path());
        let path = |suffix| log.segments()[0].path.with_extension(suffix);
        let write = |suffix, bytes: &[u8], position| {
            let file = std::fs::File::options().write(true).open(path(suffix));
            file.and_then(|file| file.write_all_at(bytes, position))
                .expect("written");
        };
        let [batches, times] =
            ["log", "timeindex"].map(|it| std::fs::read(path(it)).expect("read"));
        write("index", &[0; 8], 8);
        std::fs::write(path("timeindex"), []).expect("truncated");
        if has_corrupt_batch {
            write("log", b"wrong", batches.len() as u64 - 5);
        }
        let (mut scrub, mut found) = (Scrub::new(log.clone(), 0), None);
        while !scrub.is_finished() {
            let damage = scrub.step(1).expect("a step").damage;
            write("timeindex", &times, 0);
            if damage.is_some() {
                write("log", &batches, 0);
                found = damage;
            }
        }
        assert_eq!(found, Some(Damage::Index(0)), "{has_corrupt_batch}");
    }
}

#[test]
fn a_scrub_follows_deletions_and_appends() {
    let dir = scratch();
    let log = filled(dir.path());
    let mut scrub = Scrub::new(log.clone(), 0);
    while !scrub.is_finished() {
        assert_eq!(scrub.step(1).expect("a step").damage, None);
        append(&log, &Sample::of(3, 90, 1_000), 3);
        let start = log.log_start_offset() + 20;
        log.set_log_start_offset(start).expect("moved");
    }
}

#[test]
fn missing_and_short_files_are_damage() {
    for (suffix, length) in [
        ("log", None),
        ("log", Some(5_000)),
        ("index", None),
        ("timeindex", Some(12)),
    ] {
        let dir = scratch();
        let log = filled(dir.path());
        let path = log.segments()[0].path.with_extension(suffix);
        match length {
            Some(length) => (std::fs::File::options().write(true).open(&path))
                .and_then(|file| file.set_len(length)),
            None => std::fs::remove_file(&path),
        }
        .expect("damaged");
        let is_index = matches!(scrub(&log, 0).0[0], Damage::Index(0));
        assert_eq!(is_index, suffix != "log", "{suffix} {length:?}");
    }
}

proptest! {
    #[test]
    fn a_flipped_bit_is_found_in_any_header_record_or_index(
        suffix in prop::sample::select(vec!["log", "log", "index", "timeindex"]),
        place: prop::sample::Index,
        header_byte in prop::option::of(0..21_usize),
        bit in 0..8_u8,
    ) {
        let dir = scratch();
        let log = filled(dir.path());
        let path = log.segments()[0].path.with_extension(suffix);
        let bytes = std::fs::read(&path).expect("read");
        let mut position = place.index(bytes.len());
        let mut expected = Damage::Index(0);
        if suffix == "log" {
            let mut start = 0;
            for header in headers(&bytes) {
                if position < start + header.size_in_bytes() {
                    position = header_byte.map_or(position, |byte| start + byte);
                    expected = Damage::Batch(header.base_offset);
                    break;
                }
                start += header.size_in_bytes();
            }
        }
        let file = std::fs::File::options().write(true).open(&path).expect("opened");
        file.write_all_at(&[bytes[position] ^ (1_u8 << bit)], position as u64).expect("written");
        prop_assert_eq!(scrub(&log, 0).0.first().copied(), Some(expected));
    }
}
