//! glibc and Linux calls that Node.js does not expose. They affect latency and memory use, but never a result.
use napi_derive::napi;
use std::{ffi::c_int, fs::File, os::fd::AsRawFd};

// Constants from malloc.h and fcntl.h.
const M_TRIM_THRESHOLD: c_int = -1;
const M_MMAP_THRESHOLD: c_int = -3;
const F_DUPFD_CLOEXEC: c_int = 1030;

unsafe extern "C" {
    fn mallopt(parameter: c_int, value: c_int) -> c_int;
    fn malloc_trim(pad: usize) -> c_int;
    fn fcntl(descriptor: c_int, command: c_int, ...) -> c_int;
    fn close(descriptor: c_int) -> c_int;
}

/// Makes malloc use mmap for blocks above `bytes_max`, and keep at most twice that many free bytes at the top of an
/// arena. By default glibc raises both thresholds as larger blocks are freed, up to 32 and 64 MiB (mallopt(3)).
#[napi]
pub fn limit_arena_blocks(bytes_max: i32) {
    // SAFETY: both calls take the allocator's lock, and only set a number.
    unsafe {
        mallopt(M_MMAP_THRESHOLD, bytes_max);
        mallopt(M_TRIM_THRESHOLD, bytes_max.saturating_mul(2));
    }
}

/// Releases the free pages of all malloc arenas to the operating system.
#[napi]
pub fn trim_arenas() {
    // SAFETY: malloc_trim(3) locks one arena at a time, and touches only free pages.
    unsafe { malloc_trim(0) };
}

/// Grows the file descriptor table to `count` entries; it never shrinks again. Does nothing if `count` exceeds the open
/// file limit.
#[napi]
pub fn reserve_descriptors(count: i32) {
    let Ok(file) = File::open("/") else { return };

    // Grow the table by duplicating a descriptor to its last entry, and closing the duplicate again.
    // SAFETY: the duplicate gets an unused descriptor, which no other code refers to.
    unsafe {
        let copy = fcntl(file.as_raw_fd(), F_DUPFD_CLOEXEC, count.saturating_sub(1));
        if copy >= 0 {
            close(copy);
        }
    }
}

/// Duplicates a file descriptor, so that another thread can own the same socket. Returns -1 if it fails.
#[napi]
pub fn duplicate_descriptor(descriptor: i32) -> i32 {
    // SAFETY: the duplicate gets an unused descriptor, and fcntl(2) rejects a descriptor that is not open.
    unsafe { fcntl(descriptor, F_DUPFD_CLOEXEC, 0) }
}
