//! Deterministic randomness and time, even for code that gets them from the operating system.
//!
//! `std`'s hash maps and tokio's `select!` get their randomness from the C library's `getrandom`.
//! This module defines a function of the same name, which the linker prefers. On a seeded thread
//! its bytes derive from the seed, and on other threads they come from the system. `clock_gettime`,
//! which `std`'s clocks call, is overridden in the same way.

use rustix::time::{ClockId, Timespec};
use std::cell::Cell;
use std::mem::MaybeUninit;
use std::time::Duration;

thread_local! {
    static SEEDED: Cell<Option<u64>> = const { Cell::new(None) };
    static NOW: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// The start of a run, in seconds since the Unix epoch (in 2036). Monotonic clocks start at the
/// same value. Files get their times from the real clock, so a run depends on the date unless they
/// are all long ago.
const BEGIN: Duration = Duration::from_secs(2_100_000_000);

/// Makes all randomness on this thread derive from `seed`. Call it at the start of a new thread.
pub fn seed_thread(seed: u64) {
    SEEDED.set(Some(seed));
    set_time(Duration::ZERO);
}

/// Sets this thread's time, relative to the start of the run.
pub fn set_time(since_begin: Duration) {
    NOW.set(Some(BEGIN + since_begin));
}

/// # Safety
/// As for the C library's function: `time` must be valid for writes.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: i32, time: *mut Timespec) -> i32 {
    let now = NOW.get().unwrap_or_else(|| {
        let clock = ClockId::try_from(clock).unwrap_or(ClockId::Realtime);
        let now = rustix::time::clock_gettime(clock);
        Duration::new(now.tv_sec.unsigned_abs(), now.tv_nsec as u32)
    });
    let now = Timespec {
        tv_sec: now.as_secs() as i64,
        tv_nsec: now.subsec_nanos().into(),
    };
    // SAFETY: the caller guarantees that `time` is valid for writes.
    unsafe { time.write(now) };
    0
}

/// # Safety
/// As for the C library's function: `buffer` must be valid for writes of `bytes` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut MaybeUninit<u8>, bytes: usize, flags: u32) -> isize {
    // SAFETY: the caller guarantees that `buffer` is valid for writes of `bytes` bytes.
    let buffer = unsafe { std::slice::from_raw_parts_mut(buffer, bytes) };
    let Some(state) = SEEDED.get() else {
        let flags = rustix::rand::GetRandomFlags::from_bits_retain(flags);
        return rustix::rand::getrandom(buffer, flags)
            .map_or(-1, |(filled, _)| filled.len() as isize);
    };
    let mut random = Random(state);
    for chunk in buffer.chunks_mut(8) {
        for (to, from) in chunk.iter_mut().zip(random.next().to_ne_bytes()) {
            to.write(from);
        }
    }
    SEEDED.set(Some(random.0));
    bytes as isize
}

/// A random number generator (SplitMix64).
#[derive(Debug, Clone)]
pub struct Random(u64);

impl Random {
    /// `purpose` distinguishes generators that share a seed.
    pub fn new(seed: u64, purpose: u64) -> Random {
        let mut random = Random(seed ^ purpose.wrapping_mul(0xd6e8_feb8_6659_fd93));
        random.next();
        random
    }

    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number in `0..bound`.
    pub fn below(&mut self, bound: usize) -> usize {
        (self.next() % bound.max(1) as u64) as usize
    }

    pub fn one_in(&mut self, of: usize) -> bool {
        self.below(of) == 0
    }

    /// A number in `low..=high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.next() % (high - low + 1)
    }

    /// The items in a random order.
    pub fn shuffled<T>(&mut self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        let mut items = Vec::from_iter(items);
        for last in (1..items.len()).rev() {
            items.swap(last, self.below(last + 1));
        }
        items
    }

    pub fn millis(&mut self, low: u64, high: u64) -> Duration {
        Duration::from_millis(self.between(low, high))
    }

    pub fn micros(&mut self, low: u64, high: u64) -> Duration {
        Duration::from_micros(self.between(low, high))
    }
}
