//! These tests need root, loop devices, FUSE, libfuse3-dev and xfsprogs. Without those they are
//! skipped with a message, unless `JEPSEN_REQUIRE_DISKS` is set.

use std::io::Write;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use rustix::fs::OFlags;

use super::*;
use crate::run::volume::MIN_DISK_BYTES;

const BLOCK: usize = 4096;
/// The blocks of a write, and the writes of a file.
const BLOCKS: usize = 8;
const WRITES: usize = 16;

#[repr(align(4096))]
struct Aligned([u8; BLOCKS * BLOCK]);

fn with_disk(file_system: FileSystem, has_cache: bool, test: impl FnOnce(&mut Disk)) {
    let dir = tempfile::tempdir().unwrap();
    let program = has_cache.then(|| device::compile(dir.path())).transpose();
    let created = program.and_then(|device_program| {
        let kind = DiskKind {
            file_system,
            device_program,
        };
        Disk::create(&kind, dir.path(), "disk", MIN_DISK_BYTES)
    });
    match created {
        Ok(mut disk) => test(&mut disk),
        Err(error) if std::env::var_os("JEPSEN_REQUIRE_DISKS").is_some() => panic!("{error:#}"),
        Err(error) => eprintln!("SKIPPED: {error:#}"),
    }
}

fn on_each_file_system(test: impl Fn(&mut Disk)) {
    with_disk(FileSystem::Ext4, true, &test);
    with_disk(FileSystem::Xfs, true, &test);
}

/// Includes the disk of a machine without FUSE.
fn on_each_kind(test: impl Fn(&mut Disk)) {
    with_disk(FileSystem::Ext4, false, &test);
    on_each_file_system(test);
}

fn lose_power(disk: &mut Disk, loss: Loss) {
    disk.cut_power(loss).unwrap();
    disk.shut_down().unwrap();
    disk.power_on().unwrap();
}

/// Fills the file with `byte`, bypassing the page cache.
fn write_directly(path: &Path, byte: u8) -> File {
    let mut options = File::options();
    options.create(true).truncate(false).write(true);
    options.custom_flags(OFlags::DIRECT.bits() as i32);
    let file = options.open(path).unwrap();
    let data = Box::new(Aligned([byte; BLOCKS * BLOCK]));
    for write in 0..WRITES {
        let offset = (write * data.0.len()) as u64;
        file.write_all_at(&data.0, offset).unwrap();
    }
    file
}

/// Overwrites a synced file without a flush, and loses power. Returns whether each block was kept.
fn kept_blocks(disk: &mut Disk, loss: Loss) -> Vec<bool> {
    let path = disk.dir().join("file");
    write_directly(&path, 1).sync_all().unwrap();
    // The file system then has nothing to commit, which would flush the cache.
    rustix::fs::syncfs(File::open(disk.dir()).unwrap()).unwrap();
    drop(write_directly(&path, 2));
    lose_power(disk, loss);
    let bytes = fs::read(&path).unwrap();
    assert_eq!(bytes.len(), WRITES * BLOCKS * BLOCK);
    let blocks = bytes.chunks(BLOCK);
    let blocks = blocks.inspect(|block| assert!(*block == [1; BLOCK] || *block == [2; BLOCK]));
    blocks.map(|block| block[0] == 2).collect()
}

fn is_mixed(kept: &[bool]) -> bool {
    kept.contains(&true) && kept.contains(&false)
}

#[test]
fn a_direct_write_survives_a_power_loss_only_if_it_was_flushed() {
    on_each_file_system(|disk| {
        assert!(!kept_blocks(disk, Loss::All).contains(&true));
        let path = disk.dir().join("file");
        write_directly(&path, 3).sync_data().unwrap();
        lose_power(disk, Loss::All);
        assert!(fs::read(&path).unwrap().iter().all(|byte| *byte == 3));
    });
}

#[test]
fn a_device_without_a_cache_keeps_an_unflushed_direct_write() {
    with_disk(FileSystem::Ext4, false, |disk| {
        assert!(!kept_blocks(disk, Loss::All).contains(&false));
    });
}

#[test]
fn a_power_loss_can_keep_some_writes_or_tear_them() {
    with_disk(FileSystem::Ext4, true, |disk| {
        let kept = kept_blocks(disk, Loss::Writes(1));
        assert!(is_mixed(&kept), "{kept:?}");
        let kept = kept_blocks(disk, Loss::Blocks(1));
        assert!(kept.chunks(BLOCKS).any(is_mixed), "{kept:?}");
    });
}

#[test]
fn no_flush_succeeds_between_the_cut_and_the_shutdown() {
    on_each_file_system(|disk| {
        let path = disk.dir().join("file");
        write_directly(&path, 1).sync_all().unwrap();
        let file = write_directly(&path, 2);
        disk.cut_power(Loss::All).unwrap();
        assert!(file.sync_data().is_err());
        drop(file);
        disk.shut_down().unwrap();
        disk.power_on().unwrap();
    });
}

#[test]
fn unsynced_data_is_lost_when_the_file_system_shuts_down() {
    on_each_kind(|disk| {
        for (name, is_synced) in [("synced", true), ("not-synced", false)] {
            let mut file = File::create(disk.dir().join(name)).unwrap();
            file.write_all(b"bytes").unwrap();
            if is_synced {
                file.sync_all().unwrap();
            }
        }
        disk.shut_down().unwrap();
        assert!(File::create(disk.dir().join("later")).is_err());
        // A step can combine a failing disk with a power loss.
        lose_power(disk, Loss::All);
        assert_eq!(fs::read(disk.dir().join("synced")).unwrap(), b"bytes");
        let lost = fs::read(disk.dir().join("not-synced")).unwrap_or_default();
        assert_eq!(lost, b"", "it was never synced");
    });
}

#[test]
fn a_full_disk_takes_writes_again_once_it_is_emptied() {
    on_each_kind(|disk| {
        let mut file = File::create(disk.dir().join("file")).unwrap();
        disk.fill().unwrap();
        assert!(file.write_all(&[1; 1 << 16]).is_err());
        let still_open = File::open(&disk.filler).unwrap();
        disk.empty();
        file.write_all(&[1; 1 << 16]).unwrap();
        drop(still_open);
    });
}
