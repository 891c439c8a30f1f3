//! Reads arbitrary bytes as an object of remote storage, and as a change to the list of objects.
//! Nothing may panic, and reads of an accepted chunk must return all its batches in order.

use bytes::Bytes;
use prost::Message as _;
use tidelog_storage::log::{
    ChunkInfo, Footer, RemoteChange, RemoteChunk, RemoteRange, TRAILER_BYTES,
};

/// Returns the number of accepted chunks, which shows whether a seed is still valid.
pub fn run(data: &[u8]) -> usize {
    if let Ok(change) = RemoteChange::from_bytes(data) {
        assert_eq!(RemoteChange::from_bytes(&change.to_bytes()), Ok(change));
    }
    let size = Footer::size_from_trailer(data).ok();
    let position = size.and_then(|size| data.len().checked_sub(size as usize));
    let Some((batches, tail)) = position.map(|position| data.split_at(position)) else {
        return 0;
    };
    let Ok(mut footer) = Footer::decode(&tail[..tail.len() - TRAILER_BYTES]) else {
        return 0;
    };
    // The range that the object's name and size would give.
    let range = RemoteRange {
        base: footer.chunks.first().map_or(0, |chunk| chunk.base),
        end: footer.chunks.last().map_or(1, |chunk| chunk.end),
        bytes: batches.len() as u64,
        ..RemoteRange::default()
    };
    let accepted = check_object(batches, tail, &range);
    // Checksums stop changed bytes from reaching the later checks, so also fix them up.
    for chunk in &mut footer.chunks {
        chunk.crc = bytes_of(batches, chunk).map_or(0, crc32fast::hash);
    }
    let mut sealed = footer.encode_to_vec();
    let (length, crc) = (sealed.len() as u32, crc32fast::hash(&sealed));
    sealed.extend(length.to_le_bytes());
    sealed.extend(crc.to_le_bytes());
    sealed.extend(&tail[tail.len() - 8..]);
    let check = |is_adopted| {
        let range = RemoteRange {
            is_adopted,
            ..range
        };
        check_object(batches, &sealed, &range)
    };
    accepted + check(false) + check(true)
}

fn bytes_of<'a>(batches: &'a [u8], chunk: &ChunkInfo) -> Option<&'a [u8]> {
    let rest = batches.get(chunk.position as usize..)?;
    rest.get(..chunk.bytes as usize)
}

fn check_object(batches: &[u8], tail: &[u8], range: &RemoteRange) -> usize {
    let Ok(footer) = Footer::parse(tail, range) else {
        return 0;
    };
    let mut accepted = 0;
    for info in &footer.chunks {
        assert_eq!(footer.chunk_of(info.base), Some(info));
        assert_eq!(footer.chunk_of(info.end - 1), Some(info));
        let bytes = bytes_of(batches, info).expect("the chunk lies within the object");
        let copy = Bytes::copy_from_slice(bytes);
        if let Ok(chunk) = RemoteChunk::verify(range, &footer, *info, copy) {
            let whole = check_chunk(&chunk);
            assert_eq!(whole.len(), bytes.len());
            // Adoption changes the leader epochs.
            assert!(range.is_adopted || whole == bytes);
            accepted += 1;
        }
    }
    accepted
}

/// Returns the chunk's batches.
fn check_chunk(chunk: &RemoteChunk) -> Vec<u8> {
    let ChunkInfo { base, end, .. } = *chunk.info();
    let read_in_steps = |max_bytes| {
        let (mut next, mut bytes) = (base, Vec::new());
        while next < end {
            let read = chunk.read(next, end, max_bytes, true).expect("in memory");
            assert!(next < read.next_offset && read.next_offset <= end);
            bytes.extend(read.slices.concat());
            next = read.next_offset;
        }
        bytes
    };
    let whole = read_in_steps(usize::MAX);
    assert_eq!(read_in_steps(0), whole);
    assert_eq!(read_in_steps(300), whole);
    let last = chunk.read(end - 1, end, 0, true).expect("in memory");
    assert_eq!(last.next_offset, end);
    for from in [base, end - 1] {
        // The records themselves may be invalid.
        let _ = chunk.offset_for_timestamp(chunk.info().max_timestamp, from);
        let _ = chunk.max_timestamp_from(from);
    }
    whole
}
