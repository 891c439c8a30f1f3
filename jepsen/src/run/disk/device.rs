//! A device with a volatile write cache, which `device.c` serves through FUSE.
//!
//! The program is compiled when a run starts, so that building the workspace needs no libfuse.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::run;
use crate::run::random::Random;

const SOURCE: &str = include_str!("device.c");

/// Which unflushed writes a device loses with its power.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    All,
    /// About half of the writes. The number seeds the choice.
    Writes(u32),
    /// About half of the blocks of 4 KiB, so that writes are torn. The number seeds the choice.
    Blocks(u32),
}

impl Loss {
    /// Half of the results are `All`, which is the most likely to reveal a missing flush.
    pub fn random(random: &mut Random) -> Self {
        let seed = random.number() as u32;
        random.pick(&[Self::All, Self::All, Self::Writes(seed), Self::Blocks(seed)])
    }
}

/// What a power loss did to a device's cache, in blocks of 4 KiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostBlocks {
    pub lost: u64,
    pub cached: u64,
}

/// Compiles the program into `dir`, and returns its path.
pub(super) fn compile(dir: &Path) -> Result<PathBuf> {
    let (source, program) = (dir.join("device.c"), dir.join("device"));
    fs::write(&source, SOURCE)?;
    let mut command = Command::new("cc");
    command.args(["-O1", "-o"]).args([&program, &source]);
    let compiled = run(command.arg("-lfuse3"));
    fs::remove_file(&source)?;
    compiled.context("compile the device, which needs a C compiler and libfuse3-dev")?;
    Ok(program)
}

/// The running program. It exits when this process does, because its input then ends.
pub(super) struct Device {
    file: PathBuf,
    server: Child,
    responses: BufReader<ChildStdout>,
}

impl Device {
    /// Serves a device whose durable contents are in `image`.
    pub fn start(program: &Path, image: &Path) -> Result<Self> {
        let file = image.with_extension("device");
        File::create(&file)?;
        let mut server = Command::new(program)
            .args([image, &file])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // Ctrl-C must not end the device before its file system is unmounted.
            .process_group(0)
            .spawn()
            .context("start the device")?;
        let responses = BufReader::new(server.stdout.take().expect("the output is piped"));
        let mut device = Self {
            file,
            server,
            responses,
        };
        device.response().context("start the device on FUSE")?;
        Ok(device)
    }

    /// The file for a loop device.
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// Makes the next flush fail, and soon all requests. [`await_off`](Self::await_off) must follow.
    pub fn begin_power_off(&mut self) -> Result<()> {
        self.send("off")
    }

    pub fn await_off(&mut self) -> Result<()> {
        self.response().map(drop)
    }

    /// Applies the loss to the cache, and serves requests again.
    pub fn power_on(&mut self, loss: Loss) -> Result<LostBlocks> {
        self.send(&match loss {
            Loss::All => "on all 0".to_owned(),
            Loss::Writes(seed) => format!("on writes {seed}"),
            Loss::Blocks(seed) => format!("on blocks {seed}"),
        })?;
        let response = self.response()?;
        let counts = response.trim_end().split_once(' ');
        let (lost, cached) = counts.with_context(|| format!("the device sent {response:?}"))?;
        Ok(LostBlocks {
            lost: lost.parse()?,
            cached: cached.parse()?,
        })
    }

    /// Leaves all requests waiting, or serves them again.
    pub fn set_stalled(&mut self, is_stalled: bool) -> Result<()> {
        self.send(if is_stalled { "stall" } else { "resume" })?;
        self.response().map(drop)
    }

    fn send(&mut self, command: &str) -> Result<()> {
        let input = self.server.stdin.as_mut().expect("the input is piped");
        let sent = input.write_all(format!("{command}\n").as_bytes());
        sent.context("send a command to the device")
    }

    fn response(&mut self) -> Result<String> {
        let mut line = String::new();
        self.responses.read_line(&mut line)?;
        ensure!(!line.is_empty(), "the device has exited");
        Ok(line)
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        // Waiting closes the program's input.
        let _ = self.server.wait();
        let _ = run(Command::new("umount")
            .args(["--lazy", "--no-canonicalize"])
            .arg(&self.file));
        let _ = fs::remove_file(&self.file);
    }
}
