//! `src/peer.rs` is what `proto/peer.proto` says: generated here and committed, so that nobody's
//! build needs the generator. `UPDATE_PROTO=1 cargo test -p tidelog-proto-peer` writes it anew.

use std::path::Path;

#[test]
fn the_messages_are_those_of_the_proto_file() -> Result<(), Box<dyn std::error::Error>> {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let folder = tempfile::tempdir()?;
    // protox parses the files in Rust: no protoc has to be installed.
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
        "src/peer.rs is not what peer.proto says: run UPDATE_PROTO=1 cargo test -p tidelog-proto-peer"
    );
    Ok(())
}
