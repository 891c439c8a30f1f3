//! Tests the cursor against the model of a partition.

use super::cursor::*;
use crate::console::records::model::Model;
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 300,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// Each record is read once and in order, for any batch sizes and gaps.
    #[test]
    fn both_directions_read_each_record_once(
        batches in proptest::collection::vec((0i64..2_000, 1usize..20, 0usize..300), 0..30),
        cut in (0i64..3_000, 0i64..3_000),
        bytes in 1usize..5_000,
        offsets in 1i64..100,
        open in 0i64..500,
    ) {
        let mut model = Model::default();
        for (gap, count, size) in batches {
            model.skip(gap);
            model.write(&vec![vec![b'x'; size]; count]);
        }
        model.stable = model.end() - open.min(model.end());
        let range = cut.0.min(cut.1)..cut.0.max(cut.1).min(model.end());
        let expected: Vec<i64> = model
            .offsets()
            .filter(|offset| range.contains(offset) && *offset < model.stable)
            .collect();
        let step = Step { bytes, offsets };
        for direction in [Direction::Forward, Direction::Backward] {
            let mut cursor = Cursor::new(direction, step, range.clone());
            let mut read = Vec::new();
            let mut reads = 0;
            while !cursor.is_done() {
                let found = cursor.take(model.read(cursor.next_offset(), bytes));
                read.extend(found.iter().map(|found| found.record.offset));
                reads += 1;
                prop_assert!(reads < 3_000, "the cursor does not terminate: {cursor:?}");
            }
            if direction == Direction::Backward {
                read.reverse();
            }
            prop_assert_eq!(&read, &expected, "{:?}", direction);
        }
    }
}

#[test]
fn reading_backward_takes_few_steps() {
    let mut model = Model::default();
    for _ in 0..10_000 {
        model.write(&[vec![b'x'; 100]]);
    }
    let step = Step {
        bytes: 64 << 10,
        offsets: 50,
    };
    let mut cursor = Cursor::new(Direction::Backward, step, 0..10_000);
    let read = [(), ()].map(|()| {
        cursor
            .take(model.read(cursor.next_offset(), step.bytes))
            .len()
    });
    assert_eq!(read, [1, 50]);
    // A huge gap is crossed in few reads.
    model.skip(1 << 40);
    model.write(&[vec![b'x'; 100]]);
    let mut cursor = Cursor::new(Direction::Backward, step, 0..model.end());
    let mut reads = 0;
    while cursor.remaining().end > 10_000 {
        cursor.take(model.read(cursor.next_offset(), step.bytes));
        reads += 1;
    }
    assert!(reads < 60, "{reads}");
}
