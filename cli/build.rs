//! Records the commit for `tidelog version --verbose`.
//!
//! `TIDELOG_COMMIT` names it for a build without a repository. Only optimized builds ask git, because
//! every commit would otherwise rebuild the binary and the cluster tests.

use std::env;
use std::path::Path;
use std::process::Command;

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

fn checked_out_commit() -> Option<String> {
    // The sources may have been unpacked within another project's repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD", "packed-refs"]
        .into_iter()
        .chain(branch.as_deref())
    {
        let path = git(&["rev-parse", "--git-path", name])?;
        // A missing file would make Cargo run this script in every build.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn main() {
    println!("cargo::rerun-if-env-changed=TIDELOG_COMMIT");
    let is_optimized = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let named = env::var("TIDELOG_COMMIT")
        .ok()
        .filter(|commit| !commit.is_empty());
    let commit = named.or_else(|| is_optimized.then(checked_out_commit).flatten());
    println!(
        "cargo::rustc-env=TIDELOG_BUILD_COMMIT={}",
        commit.as_deref().unwrap_or("unknown")
    );
}
