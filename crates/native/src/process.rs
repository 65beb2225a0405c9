//! Calls of glibc and Linux that Node does not offer. They change latency and memory, never a result.
use napi_derive::napi;
use std::{ffi::c_int, fs::File, os::fd::AsRawFd};

// malloc.h and fcntl.h
const M_TRIM_THRESHOLD: c_int = -1;
const M_MMAP_THRESHOLD: c_int = -3;
const F_DUPFD_CLOEXEC: c_int = 1030;

extern "C" {
    fn mallopt(parameter: c_int, value: c_int) -> c_int;
    fn malloc_trim(pad: usize) -> c_int;
    fn fcntl(descriptor: c_int, command: c_int, ...) -> c_int;
    fn close(descriptor: c_int) -> c_int;
}

/// Larger blocks get a mapping of their own, and an arena keeps at most twice as many free bytes at its end.
/// By itself glibc raises both bounds with the largest block that was ever freed, to 32 and 64 MiB (mallopt(3)).
#[napi]
pub fn limit_arena_blocks(bytes_max: i32) {
    // SAFETY: both calls take the allocator's lock, and only set a number.
    unsafe {
        mallopt(M_MMAP_THRESHOLD, bytes_max);
        mallopt(M_TRIM_THRESHOLD, bytes_max.saturating_mul(2));
    }
}

/// Returns the free pages inside all arenas.
#[napi]
pub fn trim_arenas() {
    // SAFETY: it locks one arena at a time, and touches only free pages.
    unsafe { malloc_trim(0) };
}

/// Grows the table of file descriptors to `count` entries. The table never shrinks.
/// Does nothing if `count` is over the limit of open files.
#[napi]
pub fn reserve_descriptors(count: i32) {
    let Ok(file) = File::open("/") else { return };
    // SAFETY: the copy takes a free descriptor, which nothing else knows.
    unsafe {
        let copy = fcntl(file.as_raw_fd(), F_DUPFD_CLOEXEC, count.saturating_sub(1));
        if copy >= 0 {
            close(copy);
        }
    }
}
