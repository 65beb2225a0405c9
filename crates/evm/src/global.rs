//! Global state of an instance, and the input and output buffers that it shares with the host.
use std::cell::UnsafeCell;

/// Exceeds any transaction or hash input in a block. Longer input is rejected.
pub const INPUT_BYTES_MAX: usize = 256 << 20;

/// A mutable global without locking. An instance is single-threaded, and the host never re-enters an export, except for
/// `alloc`, which uses no globals.
pub struct Global<T>(UnsafeCell<T>);
unsafe impl<T> Sync for Global<T> {}
impl<T> Global<T> {
    pub const fn new(value: T) -> Self {
        Self(UnsafeCell::new(value))
    }
    #[allow(clippy::mut_from_ref)]
    #[inline(always)]
    pub fn get(&self) -> &mut T {
        unsafe { &mut *self.0.get() }
    }
}

static INPUT: Global<Vec<u8>> = Global::new(Vec::new());
static OUTPUT: Global<Vec<u8>> = Global::new(Vec::new());

/// Returns the first `length` bytes of the input buffer, or an empty slice if the buffer is shorter than that.
pub fn input(length: usize) -> &'static [u8] {
    INPUT.get().get(..length).unwrap_or(&[])
}

/// Clears the output buffer and returns it.
pub fn output() -> &'static mut Vec<u8> {
    let out = OUTPUT.get();
    out.clear();
    out
}

/// Grows the input buffer to at least `length` bytes and returns its address, or null if `length` exceeds the limit.
#[no_mangle]
pub extern "C" fn in_buf(length: usize) -> *mut u8 {
    if length > INPUT_BYTES_MAX {
        return core::ptr::null_mut();
    }
    let buffer = INPUT.get();
    if buffer.len() < length {
        buffer.resize(length, 0);
    }
    buffer.as_mut_ptr()
}
#[no_mangle]
pub extern "C" fn out_ptr() -> *const u8 {
    OUTPUT.get().as_ptr()
}
#[no_mangle]
pub extern "C" fn out_len() -> usize {
    OUTPUT.get().len()
}

/// Allocates memory for the host to write bytecode into. The `code` import returns the pointer, and with it the
/// ownership.
#[no_mangle]
pub extern "C" fn alloc(length: usize) -> *mut u8 {
    let mut bytes = Vec::<u8>::with_capacity(length);
    let pointer = bytes.as_mut_ptr();
    core::mem::forget(bytes);
    pointer
}
