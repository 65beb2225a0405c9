//! Sends to many sockets in one call. The kernel's part of a notification is half of its cost, and can use other cores.
use napi::bindgen_prelude::Int32ArraySlice;
use napi_derive::napi;
use std::{
    ffi::c_int,
    sync::atomic::{AtomicI32, AtomicUsize, Ordering::Relaxed},
    thread,
};

// sys/socket.h
const MSG_DONTWAIT: c_int = 0x40;
const MSG_NOSIGNAL: c_int = 0x4000;

extern "C" {
    fn send(descriptor: c_int, bytes: *const u8, length: usize, flags: c_int) -> isize;
}

/// `writes` has three numbers for each socket: descriptor, start and end in `bytes`. Each start is moved past the bytes
/// that the system took, so a write that fails stays whole. No descriptor may occur twice.
/// The call never waits for a socket. Its threads end before it returns, so no descriptor is used after it was closed.
#[napi]
pub fn send_all(bytes: &[u8], mut writes: Int32ArraySlice, threads: u32) {
    // SAFETY: JavaScript does not run during a call, and AtomicI32 has the layout of i32.
    let writes = unsafe { &*(writes.as_mut() as *mut [i32] as *const [AtomicI32]) };
    let next = AtomicUsize::new(0);
    let work = || {
        while let Some([descriptor, from, to]) = writes.chunks_exact(3).nth(next.fetch_add(1, Relaxed)) {
            let Some(piece) = bytes.get(from.load(Relaxed) as usize..to.load(Relaxed) as usize) else { continue };
            // SAFETY: the system only reads the piece. It refuses a descriptor that is no socket.
            let taken = unsafe { send(descriptor.load(Relaxed), piece.as_ptr(), piece.len(), MSG_DONTWAIT | MSG_NOSIGNAL) };
            from.fetch_add(taken.max(0) as i32, Relaxed);
        }
    };
    thread::scope(|scope| {
        for _ in 1..threads {
            // At the limit of threads, the others do the work.
            let _ = thread::Builder::new().spawn_scoped(scope, work);
        }
        work();
    });
}
