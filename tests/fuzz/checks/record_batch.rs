//! Validates arbitrary bytes as a produced record batch. Validation must not panic, and an accepted
//! batch must be consistent with its header.

use tidelog_storage::batch::{
    HEADER_BYTES, LENGTH_PREFIX_BYTES, batch_crc, for_each_record, validate_produced,
};

const MAX_BYTES: usize = 1 << 20;

pub fn run(data: &[u8]) {
    check_batch(data);
    if data.len() >= HEADER_BYTES {
        // Fix up the length, magic and checksum, so that the later checks are reached.
        let mut batch = data.to_vec();
        let length = (batch.len() - LENGTH_PREFIX_BYTES) as i32;
        batch[8..12].copy_from_slice(&length.to_be_bytes());
        batch[16] = 2;
        let crc = batch_crc(&batch);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        check_batch(&batch);
    }
}

fn check_batch(bytes: &[u8]) {
    let header = validate_produced(bytes, MAX_BYTES);
    let mut count = 0;
    let walked = for_each_record(bytes, |_| {
        count += 1;
        true
    });
    if let Ok(header) = header {
        assert_eq!(header.size_in_bytes(), bytes.len());
        assert_eq!(header.last_offset_delta, header.record_count - 1);
        assert!(count <= header.record_count);
        assert!(walked.is_err() || count == header.record_count);
    }
}
