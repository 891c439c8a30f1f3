//! Chooses and configures the memory allocator.

use rustix::process::{Resource, getrlimit};
use std::env;
use std::ffi::CStr;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::ptr::null_mut;

/// jemalloc reads further options from this variable, and only when the process starts.
const OPTIONS_VARIABLE: &str = "_RJEM_MALLOC_CONF";

// Thousands of partitions mean millions of small allocations, which take a third less memory with
// jemalloc.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Read by jemalloc at startup: returns unused memory to the system within seconds, even in an idle
/// broker, and has one arena for each processor.
#[used]
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_OPTIONS: &[u8; 101] =
    b"background_thread:true,max_background_threads:1,narenas_ratio:1,dirty_decay_ms:4000,muzzy_decay_ms:0\0";

/// Replaces the process with one whose allocator unmaps unused memory, if its data segment has a limit.
///
/// jemalloc normally keeps the addresses of the memory that it has returned, which needs fewer mappings.
/// A container's limit ignores those addresses, but `ulimit -d` counts them, so a broker would abort
/// with most of its memory free.
pub fn adapt_to_data_limit() {
    if getrlimit(Resource::Data).current.is_none() || env::var_os(OPTIONS_VARIABLE).is_some() {
        return;
    }
    let error = match env::current_exe() {
        Ok(program) => Command::new(program)
            .args(env::args_os().skip(1))
            .env(OPTIONS_VARIABLE, "retain:false")
            .exec(),
        Err(error) => error,
    };
    eprintln!("tidelog: cannot adapt the allocator to the limit of the data segment: {error}");
}

/// Returns the calling thread's cached allocations to their arenas.
pub fn flush_thread_cache() -> io::Result<()> {
    control(c"thread.tcache.flush")
}

/// Returns all unused pages to the system now, instead of within seconds.
pub fn release_unused_pages() -> io::Result<()> {
    // This index is `MALLCTL_ARENAS_ALL`.
    control(c"arena.4096.purge")
}

/// Calls one of jemalloc's controls that neither reads nor writes a value.
fn control(name: &CStr) -> io::Result<()> {
    // SAFETY: the name is a C string, and jemalloc gets no pointer to a value.
    match unsafe {
        tikv_jemalloc_sys::mallctl(name.as_ptr(), null_mut(), null_mut(), null_mut(), 0)
    } {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}
