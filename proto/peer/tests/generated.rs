//! Checks that `src/peer.rs` matches `proto/peer.proto`. The file is generated here and committed,
//! so that builds do not need the generator. `UPDATE_PROTO=1 cargo test -p tidelog-proto`
//! regenerates it.

use std::path::Path;

#[test]
fn the_messages_are_those_of_the_proto_file() -> Result<(), Box<dyn std::error::Error>> {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let folder = tempfile::tempdir()?;
    // protox parses the files in Rust, so protoc need not be installed.
    let files = protox::compile([here.join("peer.proto")], [here])?;
    tonic_prost_build::configure()
        .bytes(".")
        .out_dir(folder.path())
        .compile_fds(files)?;
    let generated = std::fs::read_to_string(folder.path().join("tidelog.peer.v1.rs"))?;
    let committed = here.join("src/peer.rs");
    if std::env::var_os("UPDATE_PROTO").is_some() {
        std::fs::write(committed, generated)?;
        return Ok(());
    }
    assert!(
        generated == std::fs::read_to_string(committed)?,
        "proto/src/peer.rs does not match peer.proto: run UPDATE_PROTO=1 cargo test -p \
         tidelog-proto"
    );
    Ok(())
}
