//! Checks that `src/peer.rs` matches `proto/peer.proto`. The file is generated here and committed,
//! so that builds do not need the generator. `UPDATE_PROTO=1 cargo test -p tidelog-proto-peer`
//! regenerates it.

use std::path::Path;

#[test]
fn generated_code_matches_the_proto_file() -> Result<(), Box<dyn std::error::Error>> {
    let crate_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    let out_dir = tempfile::tempdir()?;
    // protox parses the files in Rust, so protoc need not be installed.
    let files = protox::compile([crate_dir.join("peer.proto")], [crate_dir])?;
    tonic_prost_build::configure()
        .bytes(".")
        .out_dir(out_dir.path())
        .compile_fds(files)?;
    let generated = std::fs::read_to_string(out_dir.path().join("tidelog.peer.v1.rs"))?;
    let committed = crate_dir.join("src/peer.rs");
    if std::env::var_os("UPDATE_PROTO").is_some() {
        std::fs::write(committed, generated)?;
        return Ok(());
    }
    assert!(
        generated == std::fs::read_to_string(committed)?,
        "src/peer.rs does not match peer.proto: run UPDATE_PROTO=1 cargo test -p \
         tidelog-proto-peer"
    );
    Ok(())
}
