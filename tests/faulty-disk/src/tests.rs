use std::io::{self, ErrorKind};
use std::process::Command;

use rustix::fs::{CWD, FallocateFlags, RenameFlags, fallocate, renameat_with, statvfs};

use super::*;

const BLOCK: usize = BLOCK_BYTES as usize;

/// Runs a test with a file of three blocks, which hold ones, twos and threes.
fn with_file(options: Options, test: impl FnOnce(&FaultyDisk, &Path) -> Result<()>) -> Result<()> {
    let Some(disk) = FaultyDisk::mount(options)? else {
        return Ok(());
    };
    let path = disk.dir().join("file");
    fs::write(&path, [[1; BLOCK], [2; BLOCK], [3; BLOCK]].concat())?;
    test(&disk, &path)?;
    let dir = disk.dir().to_owned();
    drop(disk);
    assert!(!dir.exists());
    Ok(())
}

fn byte_at(path: &Path, position: u64) -> io::Result<u8> {
    let mut byte = [0];
    File::open(path)?.read_exact_at(&mut byte, position)?;
    Ok(byte[0])
}

fn is_eio<T>(result: io::Result<T>) -> bool {
    result.is_err_and(|error| error.raw_os_error() == Some(EIO))
}

#[test]
fn a_bad_block_fails_once_evicted_and_until_it_is_overwritten_whole() -> Result<()> {
    with_file(Options::default(), |disk, path| {
        let file = File::options().read(true).write(true).open(path)?;
        // SAFETY: the test reads the mapping only while its file is intact.
        let mapping = unsafe { memmap2::Mmap::map(&file)? };
        assert_eq!(mapping[5000], 2);
        disk.fail_block(Operation::Read, path, 5000, Lasting::UntilOverwritten)?;
        disk.fail_block(Operation::Read, path, 9000, Lasting::ForGood)?;
        assert_eq!(byte_at(path, 5000)?, 2);
        file.write_all_at(&[4; 100], BLOCK_BYTES)?;
        disk.evict(path)?;
        assert!(is_eio(byte_at(path, 5000)));
        assert_eq!(byte_at(path, 0)?, 1);
        file.write_all_at(&[4; 2 * BLOCK], BLOCK_BYTES)?;
        disk.evict_all()?;
        assert_eq!(byte_at(path, 5000)?, 4);
        assert!(is_eio(byte_at(path, 9000)));
        disk.heal()?;
        assert_eq!(byte_at(path, 9000)?, 4);
        Ok(())
    })
}

#[test]
fn changed_bytes_hide_below_the_cache() -> Result<()> {
    with_file(Options::default(), |disk, path| {
        disk.flip(path, 7, 0x80)?;
        disk.misdirect(path, 5000, path, 9000)?;
        assert_eq!((byte_at(path, 7)?, byte_at(path, 4096)?), (1, 2));
        disk.evict(path)?;
        assert_eq!((byte_at(path, 7)?, byte_at(path, 4096)?), (0x81, 3));
        Ok(())
    })
}

#[test]
fn writes_syncs_and_the_volume_fail_and_return() -> Result<()> {
    with_file(Options::default(), |disk, path| {
        disk.fail_files(Operation::Write, "d/*.log", Lasting::Times(1))?;
        disk.fail_files(Operation::Sync, "*", Lasting::ForGood)?;
        fs::create_dir(disk.dir().join("d"))?;
        fs::write(disk.dir().join("d/0.index"), "x")?;
        let log = disk.dir().join("d/0.log");
        assert!(is_eio(fs::write(&log, "x")));
        fs::write(&log, "x")?;
        assert!(is_eio(File::open(&log)?.sync_all()));
        disk.heal_files()?;
        File::open(&log)?.sync_all()?;
        assert_eq!(disk.counts()?.failures, 2);
        disk.set_state(State::Detached)?;
        disk.evict_all()?;
        assert!(is_eio(byte_at(path, 0)) && is_eio(fs::remove_file(&log)));
        disk.set_state(State::Working)?;
        assert_eq!(byte_at(path, 0)?, 1);
        Ok(())
    })
}

#[test]
fn a_deletion_frees_a_full_disk() -> Result<()> {
    with_file(Options::default(), |disk, path| {
        let other = disk.dir().join("other");
        disk.leave_free(0)?;
        let volume = statvfs(disk.dir())?;
        assert_eq!(
            (volume.f_bavail, volume.f_blocks * volume.f_frsize),
            (0, 8 << 30)
        );
        assert!(fs::write(&other, "x").is_err_and(|error| error.kind() == ErrorKind::StorageFull));
        fs::remove_file(path)?;
        let file = File::create(&other)?;
        fallocate(&file, FallocateFlags::empty(), 0, 3 * BLOCK_BYTES)?;
        assert!(file.write_all_at(b"x", 3 * BLOCK_BYTES).is_err());
        disk.heal()?;
        Ok(file.write_all_at(b"x", 3 * BLOCK_BYTES)?)
    })
}

#[test]
fn a_writer_waits_for_a_hanging_disk_and_can_be_killed() -> Result<()> {
    with_file(Options::default(), |disk, path| {
        disk.set_state(State::WritesHang)?;
        let mut killed = Command::new("rm").arg(path).spawn()?;
        while !fs::read_to_string(format!("/proc/{}/stat", killed.id()))?.contains(") S ") {
            std::thread::yield_now();
        }
        killed.kill()?;
        killed.wait()?;
        assert_eq!(byte_at(path, 0)?, 1);
        let mut waiting = Command::new("rm").arg(path).spawn()?;
        disk.set_state(State::Working)?;
        assert!(waiting.wait()?.success());
        Ok(())
    })
}

#[test]
fn links_exchanges_and_locks_work() -> Result<()> {
    with_file(Options::default(), |disk, path| {
        let [link, symlink] = ["link", "symlink"].map(|name| disk.dir().join(name));
        fs::hard_link(path, &link)?;
        std::os::unix::fs::symlink(path, &symlink)?;
        renameat_with(CWD, &link, CWD, &symlink, RenameFlags::EXCHANGE)?;
        assert_eq!(fs::read_link(&link)?, path);
        let locked = File::open(&link)?;
        locked.try_lock()?;
        assert!(File::open(&symlink)?.try_lock().is_err());
        for number in 0..300 {
            File::create(disk.dir().join(number.to_string()))?;
        }
        assert_eq!(fs::read_dir(disk.dir())?.count(), 303);
        Ok(())
    })
}

#[test]
fn a_disk_can_ignore_case_and_refuse_mappings() -> Result<()> {
    let options = Options {
        ignores_case: true,
        refuses_shared_mappings: true,
        ..Options::default()
    };
    with_file(options, |disk, path| {
        let upper = disk.dir().join("FILE");
        assert_eq!(byte_at(&upper, 0)?, 1);
        // SAFETY: the mapping is never read.
        assert!(unsafe { memmap2::Mmap::map(&File::open(path)?) }.is_err());
        fs::remove_file(&upper)?;
        assert!(!path.exists());
        Ok(())
    })
}
