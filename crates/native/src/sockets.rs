//! Writes to many sockets in one call. Half the cost of a subscription notification is spent in the operating system,
//! and that work can run on other CPU cores.
use napi::bindgen_prelude::Int32ArraySlice;
use napi_derive::napi;
use std::{
    ffi::c_int,
    sync::atomic::{AtomicI32, AtomicUsize, Ordering::Relaxed},
    thread,
};

// Constants from sys/socket.h.
const MSG_DONTWAIT: c_int = 0x40;
const MSG_NOSIGNAL: c_int = 0x4000;

unsafe extern "C" {
    fn send(descriptor: c_int, bytes: *const u8, length: usize, flags: c_int) -> isize;
}

/// Sends a range of `bytes` to each socket without blocking, on up to `threads` threads.
///
/// `writes` holds three numbers per socket: descriptor, start and end. Each start is advanced by the bytes sent, so a
/// failed write leaves its range unchanged. A descriptor must not occur twice. All threads are joined before the call
/// returns, so no descriptor is used after it is closed.
#[napi]
pub fn send_all(bytes: &[u8], mut writes: Int32ArraySlice, threads: u32) {
    // SAFETY: JavaScript does not run during a call, and AtomicI32 has the layout of i32.
    let writes = unsafe { &*(writes.as_mut() as *mut [i32] as *const [AtomicI32]) };

    // Each thread takes the next write from a shared counter until none is left.
    let next = AtomicUsize::new(0);
    let work = || {
        while let Some([descriptor, from, to]) = writes.chunks_exact(3).nth(next.fetch_add(1, Relaxed)) {
            let Some(chunk) = bytes.get(from.load(Relaxed) as usize..to.load(Relaxed) as usize) else { continue };
            // SAFETY: send(2) only reads the chunk, and rejects a descriptor that is not a socket.
            let sent = unsafe { send(descriptor.load(Relaxed), chunk.as_ptr(), chunk.len(), MSG_DONTWAIT | MSG_NOSIGNAL) };
            from.fetch_add(sent.max(0) as i32, Relaxed);
        }
    };

    thread::scope(|scope| {
        for _ in 1..threads {
            // If a thread cannot be spawned, the others take over its share.
            let _ = thread::Builder::new().spawn_scoped(scope, work);
        }
        work();
    });
}
