use super::*;

const BATCH_BYTES: usize = 1_000;

fn segment(offsets: Range<i64>) -> Vec<u8> {
    let batch = |offset: i64| {
        let mut batch = vec![offset as u8; BATCH_BYTES];
        batch[..8].copy_from_slice(&offset.to_be_bytes());
        batch[8..12].copy_from_slice(&(BATCH_BYTES as u32 - 12).to_be_bytes());
        batch[23..27].fill(0);
        batch
    };
    offsets.flat_map(batch).collect()
}

/// A header and five batches of one block, and then a stale batch with another key.
fn journal() -> Vec<u8> {
    [vec![7; 6 * BLOCK], vec![8; BLOCK]].concat()
}

/// Damages three brokers until nothing fits, and returns their directory.
fn damage_all(seed: u64, place: Place<'_>) -> (tempfile::TempDir, Model) {
    let (dir, mut model) = (tempfile::tempdir().unwrap(), Model::new(seed, 2));
    for broker in 1..=3 {
        let data = dir.path().join(broker.to_string());
        for (name, bytes) in [
            ("partitions/t-0/00.log", segment(0..12)),
            ("partitions/t-0/12.log", segment(12..24)),
            ("journal/1.journal", journal()),
            ("broker.json", vec![1; 100]),
            ("broker.json.copy", vec![1; 100]),
        ] {
            fs::create_dir_all(data.join(name).parent().unwrap()).unwrap();
            fs::write(data.join(name), bytes).unwrap();
        }
        let directories = Directories {
            data,
            separate_journal: None,
        };
        let storage = Storage {
            broker,
            directories: &directories,
            disks: &[],
        };
        for harm in [Harm::Misdirected, Harm::FlippedBit, Harm::FlippedBit] {
            for kind in [Kind::OF_LOGS, Kind::OF_BROKERS].concat() {
                let damage = model.damage(storage, kind, place, harm).unwrap();
                assert!(damage.is_none_or(|damage| damage.remains(storage)));
            }
        }
    }
    (dir, model)
}

#[test]
fn the_damage_stays_within_the_guarantee() {
    for seed in 0..20 {
        let (dir, model) = damage_all(seed, Place::Anywhere);
        let read = |broker: i32, name: &str| {
            fs::read(dir.path().join(format!("{broker}/{name}"))).unwrap()
        };
        let logs = [1, 2, 3].map(|id| {
            ["00", "12"]
                .map(|base| read(id, &format!("partitions/t-0/{base}.log")))
                .concat()
        });
        assert!(logs.iter().all(|log| *log != segment(0..24)));
        for offset in 0..24 {
            let has_batch = |log: &&Vec<u8>| {
                log[offset * BATCH_BYTES..].starts_with(&segment(offset as i64..offset as i64 + 1))
            };
            assert!(logs.iter().filter(has_batch).count() >= 2, "seed {seed}");
        }
        let journals = [1, 2, 3].map(|id| read(id, "journal/1.journal"));
        assert_eq!(
            journals.each_ref().map(|it| *it == journal()),
            [true, false, true]
        );
        assert_eq!(journals[1][4 * BLOCK..], journal()[4 * BLOCK..]);
        assert_eq!(
            model
                .damages
                .iter()
                .filter(|it| it.kind == Kind::BrokerFile)
                .count(),
            1
        );
    }
}

#[test]
fn the_last_file_of_a_directory_is_not_closed() {
    let (_dir, model) = damage_all(1, Place::ClosedFile);
    let names = Vec::from_iter(model.damages.iter().map(|it| it.name.display().to_string()));
    assert!(
        names.iter().any(|name| name.ends_with("00.log")),
        "{names:?}"
    );
    assert!(
        !names
            .iter()
            .any(|name| name.ends_with("12.log") || name.ends_with(".journal"))
    );
}

#[test]
fn a_foreign_block_is_unnoticed_only_if_it_ends_with_whole_batches() {
    let own = segment(0..4);
    let batches = files::batches(&own);
    let is_left_out = |block: Range<usize>| is_unnoticed(&batches, &block, &own[block.clone()]);
    assert!(is_left_out(1_000..3_000));
    assert!(is_left_out(500..3_000));
    assert!(!is_left_out(1_000..2_500));
    assert!(!is_left_out(1_500..2_000));
    assert!(!is_unnoticed(&batches, &(500..3_000), &own[..2_500]));
}
