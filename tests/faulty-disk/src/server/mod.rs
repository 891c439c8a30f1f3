//! The process that serves the file system. A process that served its own mappings could deadlock.
//!
//! The program is compiled on first use, so that building the workspace needs no libfuse.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::OnceLock;

use anyhow::{Context, Result, anyhow, ensure};

use crate::{Counts, Options};

const SOURCES: [(&str, &str); 4] = [
    ("server.h", include_str!("server.h")),
    ("main.c", include_str!("main.c")),
    ("files.c", include_str!("files.c")),
    ("rules.c", include_str!("rules.c")),
];

/// Compiles the program beside the running one, unless an earlier run has done so.
fn compile() -> Result<PathBuf> {
    let mut hasher = DefaultHasher::new();
    SOURCES.hash(&mut hasher);
    let name = format!("faulty-disk-{:x}", hasher.finish());
    let program = std::env::current_exe()?.with_file_name(name);
    if program.exists() {
        return Ok(program);
    }
    let dir = tempfile::tempdir_in(program.parent().context("the directory of this program")?)?;
    for (name, text) in SOURCES {
        fs::write(dir.path().join(name), text)?;
    }
    let compiled = Command::new("cc")
        .args(["-O1", "-pthread", "main.c", "files.c", "rules.c", "-lfuse3"])
        .current_dir(dir.path())
        .output()?;
    let errors = String::from_utf8_lossy(&compiled.stderr);
    ensure!(compiled.status.success(), "{}", errors.trim());
    fs::rename(dir.path().join("a.out"), &program)?;
    Ok(program)
}

/// The running program. It unmounts and exits when this process ends, because its input then ends.
pub struct Server {
    process: Child,
    responses: BufReader<ChildStdout>,
}

impl Server {
    /// Mounts the file system on `dir`. Also returns the path of its files below the page cache.
    pub fn start(dir: &Path, options: &Options) -> Result<(Self, PathBuf)> {
        static PROGRAM: OnceLock<Result<PathBuf>> = OnceLock::new();
        let program = PROGRAM.get_or_init(compile).as_ref().map_err(|error| {
            anyhow!("compile the faulty disk, which needs a C compiler and libfuse3-dev: {error:#}")
        })?;
        let mut process = Command::new(program)
            .arg(dir)
            .arg(options.capacity_bytes.to_string())
            .arg(options.ignores_case.to_string())
            .arg(options.refuses_shared_mappings.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // A signal that kills the test's process group must leave the server time to unmount.
            .process_group(0)
            .spawn()?;
        let responses = BufReader::new(process.stdout.take().expect("the output is piped"));
        let mut server = Self { process, responses };
        let root = server
            .response()
            .context("mount a faulty disk, which needs root and FUSE")?;
        let below = format!("/proc/{}/fd/{root}", server.process.id());
        Ok((server, below.into()))
    }

    pub fn call(&mut self, command: &str) -> Result<Counts> {
        let input = self.process.stdin.as_mut().expect("the input is piped");
        input.write_all(format!("{command}\n").as_bytes())?;
        let response = self.response()?;
        let (failures, read_bytes) = response.split_once(' ').context("two counts")?;
        Ok(Counts {
            failures: failures.parse()?,
            read_bytes: read_bytes.parse()?,
        })
    }

    fn response(&mut self) -> Result<String> {
        let mut line = String::new();
        self.responses.read_line(&mut line)?;
        ensure!(!line.is_empty(), "the faulty disk's server has exited");
        Ok(line.trim_end().to_owned())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Waiting closes the program's input.
        let _ = self.process.wait();
    }
}
