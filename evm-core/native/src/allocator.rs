//! Makes glibc's allocator return freed memory to the system. Node has no way to ask for that.
use napi::{bindgen_prelude::AsyncTask, Env, Result, Task};
use napi_derive::napi;
use std::ffi::c_int;

// malloc.h
const M_TRIM_THRESHOLD: c_int = -1;
const M_MMAP_THRESHOLD: c_int = -3;

extern "C" {
    fn mallopt(parameter: c_int, value: c_int) -> c_int;
    fn malloc_trim(pad: usize) -> c_int;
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

pub struct Trim;

impl Task for Trim {
    type Output = ();
    type JsValue = ();

    fn compute(&mut self) -> Result<()> {
        // SAFETY: it locks one arena at a time, and touches only free pages.
        unsafe { malloc_trim(0) };
        Ok(())
    }

    fn resolve(&mut self, _: Env, (): ()) -> Result<()> {
        Ok(())
    }
}

/// Returns the free pages inside all arenas, in a thread of libuv's pool.
#[napi]
pub fn trim_arenas() -> AsyncTask<Trim> {
    AsyncTask::new(Trim)
}
