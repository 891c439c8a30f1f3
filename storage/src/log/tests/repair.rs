use super::*;

/// Flips one bit on disk, `at` bytes into the first batch that contains or follows `offset`.
pub(super) fn corrupt(log: &PartitionLog, offset: Offset, at: u64) {
    use std::os::unix::fs::FileExt;
    let segment = log
        .segments()
        .into_iter()
        .rev()
        .find(|s| s.base_offset <= offset)
        .expect("a segment");
    let bytes = std::fs::read(&segment.path).expect("readable");
    let mut position = 0;
    for header in headers(&bytes) {
        if header.last_offset() >= offset {
            break;
        }
        position += header.size_in_bytes() as u64;
    }
    let file = std::fs::OpenOptions::new()
        .write(true)
        .open(&segment.path)
        .expect("writable");
    let at = position + at;
    file.write_all_at(&[bytes[at as usize] ^ 4], at)
        .expect("corrupt the batch");
}

fn filled(dir: &Path) -> PartitionLog {
    let log = open(dir, None);
    for count in 1..16 {
        append(&log, &Sample::of(count, 100, 1), 1);
    }
    log
}

/// The batches that another replica returns for `range`.
pub(super) fn copy(from: &PartitionLog, range: &ByteRange) -> Vec<u8> {
    let mut out = Vec::new();
    let mut next = range.from;
    while out.len() < range.bytes {
        let read = from
            .read(next, Offset::MAX, range.bytes - out.len(), true)
            .expect("a read");
        read.slices.iter().for_each(|s| out.extend_from_slice(s));
        next = read.next_offset;
    }
    out
}

#[test]
fn corrupt_records_are_never_served_and_can_be_repaired() {
    // Bytes of the base offset, the length, the CRC, the record count and a record.
    for at in [7, 11, 18, 60, 90] {
        for offset in [0, 1, 17, 40, 100, 119] {
            let (dir, other) = (scratch(), scratch());
            let (log, peer) = (filled(dir.path()), filled(other.path()));
            let whole = bytes_from(&peer, 0);
            corrupt(&log, offset, at);
            let error = log.read(offset, Offset::MAX, 1 << 20, true);
            assert!(
                matches!(error, Err(StorageError::Corrupt { .. })),
                "byte {at} of the batch of {offset}: {error:?}"
            );
            // Earlier batches are still readable.
            let read = log.read(0, Offset::MAX, 1 << 20, true);
            assert!(offset == 0 || read.is_ok_and(|r| r.next_offset <= offset));

            let range = log.byte_range_of(offset).expect("a byte range");
            let mut batches = copy(&peer, &range);
            batches[20] ^= 1;
            assert!(
                log.repair(&range, &batches).is_err(),
                "a corrupt replacement is rejected"
            );
            batches[20] ^= 1;
            log.repair(&range, &batches).expect("repair the range");
            assert_eq!(bytes_from(&log, 0), whole);
        }
    }
}

#[test]
fn batches_of_another_range_are_rejected() {
    let dir = scratch();
    let log = filled(dir.path());
    let whole = bytes_from(&log, 0);
    let range = log.byte_range_of(40).expect("a byte range");
    let other = log.byte_range_of(100).expect("a byte range");
    assert_ne!(range, other);
    for batches in [&copy(&log, &other)[..], &[][..], &copy(&log, &range)[1..]] {
        assert!(log.repair(&range, batches).is_err());
    }
    assert_eq!(bytes_from(&log, 0), whole);
}
