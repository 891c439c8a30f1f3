use super::*;
use crate::log::Residency;
use crate::log::Slice;
use crate::test_disk::{cached, on_disk};
use crate::test_evictions::evict_all;
use proptest::prelude::*;
use std::os::unix::fs::FileExt;

/// Appends batches of 1, 2, ... records over several segments and returns their headers.
fn filled(log: &PartitionLog) -> Vec<BatchHeader> {
    for count in 1..16 {
        append(log, &Sample::of(count, 100, 1), 1);
    }
    assert!(log.segments().len() > 5);
    headers(&bytes_from(log, 0))
}

fn is_in_its_file(slice: &Slice) -> bool {
    let outgoing = crate::log::Outgoing::from(slice.clone());
    let (file, position) = outgoing.location().expect("a file location");
    let mut on_disk = vec![0; slice.len()];
    file.read_exact_at(&mut on_disk, position)
        .expect("in the file");
    on_disk == slice[..]
}

#[test]
fn a_read_begins_with_the_batch_that_holds_the_offset() {
    let dir = scratch();
    let log = open(dir.path(), None);
    let batches = filled(&log);
    for offset in 0..log.log_end_offset() {
        let read = log
            .read(offset, Offset::MAX, 1 << 20, true)
            .expect("a read");
        let first = BatchHeader::parse(&read.slices[0]).expect("a header");
        assert!(first.base_offset <= offset && offset <= first.last_offset());
        assert!(read.next_offset > offset);
        assert!(read.slices.iter().all(is_in_its_file));
        let from: Vec<_> = batches
            .iter()
            .skip_while(|b| b.last_offset() < offset)
            .collect();
        let got = headers(&read.slices.concat());
        assert!(
            got.iter().eq(from.into_iter().take(got.len())),
            "from {offset}"
        );
    }
    assert_eq!(bytes_from(&log, 0).len() as u64, log.bytes_behind(0));
}

#[test]
fn a_read_reports_whether_it_is_behind_the_last_segment() {
    let dir = scratch();
    let log = open(dir.path(), None);
    filled(&log);
    let bases: Vec<_> = log.segments().iter().map(|s| s.base_offset).collect();
    let segment_of = |offset: Offset| bases.partition_point(|base| *base <= offset);
    let (end, last) = (log.log_end_offset(), bases[bases.len() - 1]);
    for offset in 0..end {
        // Data above `upper` is invisible to the reader.
        for upper in [last, end].into_iter().filter(|upper| offset < *upper) {
            let read = log.read(offset, upper, 1, true).expect("a read");
            let expected = segment_of(offset) < segment_of(upper - 1);
            assert_eq!(read.is_behind, expected, "{offset} {upper}");
        }
        assert_eq!(log.is_behind(offset), offset < last);
    }
    assert!(!log.read(end, end, 1, true).expect("the end").is_behind);
}

#[test]
fn a_read_at_the_end_is_empty_and_out_of_range_is_an_error() {
    let dir = scratch();
    let log = open(dir.path(), None);
    assert_eq!(log.read(0, 0, 100, true).expect("empty").bytes, 0);
    filled(&log);
    let end = log.log_end_offset();
    let read = log.read(end, Offset::MAX, 100, true).expect("the end");
    assert_eq!((read.bytes, read.next_offset), (0, end));
    log.set_log_start_offset(20).expect("moved");
    for offset in [-1, 0, 19, end + 1, Offset::MAX] {
        match log.read(offset, Offset::MAX, 100, true) {
            Err(StorageError::OffsetOutOfRange {
                offset: o,
                start: 20,
                end: e,
            }) => {
                assert_eq!((o, e), (offset, end));
            }
            other => panic!("{offset}: {other:?}"),
        }
    }
}

#[test]
fn limits_apply_except_to_the_first_batch() {
    let dir = scratch();
    let log = open(dir.path(), None);
    let batches = filled(&log);
    let first = batches[0].size_in_bytes();
    let read = |max, at_least_one| log.read(0, Offset::MAX, max, at_least_one).expect("a read");
    assert_eq!(read(first - 1, false).bytes, 0);
    assert_eq!(read(first - 1, true).bytes, first);
    assert_eq!(read(0, true).bytes, first);
    assert_eq!(read(first, false).bytes, first);
    assert_eq!(
        read(first + batches[1].size_in_bytes() - 1, true).bytes,
        first
    );
    assert_eq!(
        read(first + batches[1].size_in_bytes(), true).next_offset,
        3
    );
    // No batch that starts at or after `upper` is returned.
    let below = log.read(0, 3, 1 << 20, true).expect("a read");
    assert_eq!(below.next_offset, 3);
    assert_eq!(log.read(3, 3, 1 << 20, true).expect("a read").bytes, 0);
}

/// A segment is mapped in windows of 4 MiB.
#[test]
fn a_read_spans_mapped_windows() {
    let dir = scratch();
    let log = open_with(dir.path(), LogConfig::default(), None).expect("the log opens");
    for _ in 0..20 {
        append(&log, &Sample::of(1, 700_000, 1), 1);
    }
    assert_eq!(log.segments().len(), 1);
    let batch = log.bytes_behind(0) as usize / 20;
    log.prefetch(0, 20 * batch);
    for (from, count) in [(0, 20), (3, 12), (19, 1)] {
        let read = log.read(from, Offset::MAX, count * batch, false);
        let read = read.expect("a read");
        assert_eq!(read.bytes, count * batch);
        assert_eq!(read.next_offset, from + count as Offset);
        assert!(read.slices.iter().all(is_in_its_file));
        let got = headers(&read.slices.concat());
        let offsets = got.iter().map(|b| b.base_offset);
        assert!(offsets.eq(from..read.next_offset));
    }
}

#[test]
fn slices_outlive_the_segment() {
    let dir = scratch();
    let log = open(dir.path(), None);
    filled(&log);
    let read = log.read(0, Offset::MAX, 1_500, true).expect("a read");
    let before = read.slices.concat();
    log.set_log_start_offset(log.log_end_offset())
        .expect("moved");
    flush(&log);
    log.release_idle();
    log.release_idle();
    drop(log);
    assert_eq!(read.slices.concat(), before);
}

#[test]
fn readers_see_whole_batches_while_others_are_written() {
    let dir = scratch();
    let log = open(dir.path(), None);
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let mut next = 0;
            while next < 400 {
                let read = log.read(next, Offset::MAX, 700, true).expect("a read");
                for header in headers(&read.slices.concat()) {
                    assert_eq!(header.base_offset, next);
                    next = header.last_offset() + 1;
                }
            }
        });
        for _ in 0..200 {
            append(&log, &Sample::of(2, 60, 1), 1);
        }
        reader.join().expect("the reader did not panic");
    });
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn reads_match_a_list_of_batches(
        batches in prop::collection::vec((1..6_usize, 0..400_usize), 1..40),
        reads in prop::collection::vec((0..=100_u8, 0..=100_u8, 0..3_000_usize, any::<bool>()), 1..40),
    ) {
        let dir = scratch();
        let log = open(dir.path(), None);
        for (count, bytes) in &batches {
            append(&log, &Sample::of(*count, *bytes, 1), 1);
        }
        let end = log.log_end_offset();
        let all = headers(&bytes_from(&log, 0));
        for (from, upper, max, at_least_one) in reads {
            let from = end * i64::from(from) / 100;
            let upper = end * i64::from(upper) / 100;
            let read = log.read(from, upper, max, at_least_one).expect("within the log");
            let got = headers(&read.slices.concat());
            let mut size = 0;
            let fits = |b: &&BatchHeader| {
                size += b.size_in_bytes();
                b.base_offset < upper && (size <= max || (at_least_one && size == b.size_in_bytes()))
            };
            let due: Vec<_> = all.iter().filter(|_| from < upper)
                .skip_while(|b| b.last_offset() < from).take_while(fits).copied().collect();
            // A read spans only a few segments, so it may return a non-empty prefix.
            prop_assert_eq!(&got[..], &due[..got.len().min(due.len())]);
            prop_assert_eq!(got.is_empty(), due.is_empty());
        }
    }
}

/// Every byte of a batch is verified, even if the batch is larger than the copy buffer.
#[test]
fn a_corrupt_byte_is_detected_at_any_position() {
    let dir = scratch();
    let log = open_with(dir.path(), LogConfig::default(), None).expect("the log opens");
    for bytes in [10, 300_000, 1_000, 130_000] {
        append(&log, &Sample::of(1, bytes, 1), 1);
    }
    let all = log.read(0, Offset::MAX, 1 << 20, false).expect("a read");
    assert_eq!(all.next_offset, 4);
    let file = log.segments_from(0)[0].file().expect("its file");
    let mut begin = 0;
    for (offset, header) in (0..).zip(headers(&all.slices.concat())) {
        let end = begin + header.size_in_bytes() as u64;
        for position in [begin + 21, (begin + end) / 2, end - 1] {
            let mut byte = [0];
            file.read_exact_at(&mut byte, position).expect("a byte");
            file.write_all_at(&[!byte[0]], position)
                .expect("corrupt a byte");
            super::repair::trust_suspects(&log, offset);
            let read = log.read(0, Offset::MAX, 1 << 20, false);
            match offset {
                0 => assert!(matches!(read, Err(StorageError::Corrupt { .. }))),
                _ => assert_eq!(read.expect("the preceding batches").next_offset, offset),
            }
            file.write_all_at(&byte, position)
                .expect("restore the byte");
        }
        begin = end;
    }
}

#[test]
fn evicted_pages_are_detected() {
    let Some(dir) = on_disk() else { return };
    let log = open_with(dir.path(), LogConfig::default(), None).expect("the log opens");
    for _ in 0..4 {
        append(&log, &Sample::of(1, 700_000, 1), 1);
    }
    let file = log.segments_from(0)[0].file().expect("its file");
    assert_eq!(log.residency(0, u64::MAX), Residency::Cached);
    evict_all(&file);
    assert_eq!(log.residency(0, u64::MAX), Residency::Evicted);

    // A short range has a single probe. It starts a read, which can end before the probe returns.
    evict_all(&file);
    let residency = log.residency(3, 1);
    let was_read = cached(&file, 3 * 700_000..4 * 700_000).is_none_or(|pages| pages.all > 0);
    assert!(residency == Residency::Evicted || residency == Residency::Cached && was_read);
}
