//! The attribute of slow cluster tests, which `cargo test --workspace` does not compile.
//!
//! The targets `fast` and `cluster` have the same sources. Cargo cannot set a `cfg` for one target, and a
//! feature would compile the broker's binary again.

use proc_macro::TokenStream;

/// Leaves a test out of the target `fast`, and ignores it in the others with the given reason. It must
/// precede the attribute that declares the test.
#[proc_macro_attribute]
pub fn slow(reason: TokenStream, test: TokenStream) -> TokenStream {
    if std::env::var_os("CARGO_CRATE_NAME").is_some_and(|target| target == "fast") {
        return TokenStream::new();
    }
    let mut ignored: TokenStream = format!("#[ignore = {reason}]")
        .parse()
        .expect("the reason consists of valid tokens");
    ignored.extend(test);
    ignored
}
