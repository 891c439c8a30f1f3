#![no_main]

#[path = "../checks/remote_object.rs"]
mod remote_object;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    remote_object::run(data);
});
