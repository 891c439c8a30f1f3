//! The style sheet and scripts. Their URLs change with their contents, so browsers can cache them
//! indefinitely. Debug builds read them from disk to speed up development.

use super::Console;
use axum::Router;
use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write as _;
use std::sync::{Arc, LazyLock};

struct Asset {
    name: &'static str,
    kind: &'static str,
    bytes: &'static [u8],
}

macro_rules! asset {
    ($name:literal, $kind:expr) => {
        Asset {
            name: $name,
            kind: $kind,
            bytes: include_bytes!(concat!("../../assets/", $name)),
        }
    };
}

const SCRIPT: &str = "text/javascript; charset=utf-8";

const ASSETS: &[Asset] = &[
    asset!("style.css", "text/css; charset=utf-8"),
    asset!("icon.svg", "image/svg+xml"),
    asset!("console.js", SCRIPT),
    asset!("copies.js", SCRIPT),
    asset!("details.js", SCRIPT),
    asset!("jump.js", SCRIPT),
    asset!("keys.js", SCRIPT),
    asset!("make.js", SCRIPT),
    asset!("messages.js", SCRIPT),
    asset!("times.js", SCRIPT),
];

/// A hash of all assets, which changes whenever one of them does.
pub static VERSION: LazyLock<String> = LazyLock::new(|| {
    let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
    ASSETS.iter().for_each(|asset| hash.update(asset.bytes));
    let digest = hash.finish();
    digest.as_ref()[..6]
        .iter()
        .map(|b| format!("{b:02x}"))
        .collect()
});

static COMPRESSED: LazyLock<Vec<Vec<u8>>> =
    LazyLock::new(|| ASSETS.iter().map(|asset| compressed(asset.bytes)).collect());

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/assets/{version}/{name}", get(asset))
}

async fn asset(Path((_, name)): Path<(String, String)>, headers: HeaderMap) -> Response {
    let Some(index) = ASSETS.iter().position(|asset| asset.name == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let asset = &ASSETS[index];
    let kind = (header::CONTENT_TYPE, asset.kind);
    let no_sniffing = (header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    if cfg!(debug_assertions) {
        let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/assets/");
        if let Ok(bytes) = std::fs::read(format!("{dir}{name}")) {
            let cache_control = (header::CACHE_CONTROL, "no-store");
            return ([kind, cache_control, no_sniffing], bytes).into_response();
        }
    }
    let cache_control = (header::CACHE_CONTROL, "public, max-age=31536000, immutable");
    if accepts_gzip(&headers) {
        let encoding = (header::CONTENT_ENCODING, "gzip");
        return (
            [kind, cache_control, no_sniffing, encoding],
            &*COMPRESSED[index],
        )
            .into_response();
    }
    ([kind, cache_control, no_sniffing], asset.bytes).into_response()
}

pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    let accepted = headers.get(header::ACCEPT_ENCODING);
    accepted.is_some_and(|a| a.to_str().is_ok_and(|a| a.contains("gzip")))
}

/// Compresses with gzip.
pub fn compressed(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let written = encoder.write_all(bytes).and_then(|()| encoder.finish());
    // Writing to memory cannot fail.
    written.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_assets_together_are_small_on_the_wire() {
        let bytes: usize = COMPRESSED.iter().map(Vec::len).sum();
        assert!(bytes < 60_000, "{bytes} bytes");
    }

    /// The names and contents of the files in a directory of this crate.
    fn files(dir: &str) -> Vec<(String, String)> {
        let dir = format!("{}/{dir}", env!("CARGO_MANIFEST_DIR"));
        let files = std::fs::read_dir(dir).expect("the directory exists");
        let files = files.map(|file| {
            let path = file.expect("a file").path();
            let name = path.file_name().expect("a name").to_string_lossy();
            let text = std::fs::read_to_string(&path).expect("text");
            (name.into_owned(), text)
        });
        files.collect()
    }

    #[test]
    fn every_asset_is_served() {
        for (name, _) in files("assets") {
            assert!(ASSETS.iter().any(|asset| asset.name == name), "{name}");
        }
    }

    /// No template or script may turn user input into markup, and none may use inline scripts or
    /// styles, which browsers would block.
    #[test]
    fn templates_and_scripts_avoid_unsafe_html() {
        let unsafe_in_templates =
            regex::Regex::new(r#"\|\s*safe\b|<script>|<style|\s(style|on\w+)=""#);
        let unsafe_in_scripts = regex::Regex::new(
            r"(inner|outer)HTML\s*=|insertAdjacentHTML|document\.write|\beval\(|DOMParser",
        );
        for (dir, count_min, expression) in [
            ("templates", 20, unsafe_in_templates),
            ("assets", 5, unsafe_in_scripts),
        ] {
            let expression = expression.expect("an expression");
            let files = files(dir);
            assert!(files.len() > count_min, "{dir}");
            for (name, text) in files {
                let found = expression.find(&text);
                assert!(found.is_none(), "{name} has {found:?}");
            }
        }
    }
}
