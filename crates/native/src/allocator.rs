//! Limits the memory of an EVM instance, as the address space does in WebAssembly. An allocation that exceeds the limit,
//! or that the system refuses, unwinds to the instance's caller instead of aborting the process.
use std::{
    alloc::{GlobalAlloc, Layout, System, set_alloc_error_hook},
    cell::Cell,
    panic::resume_unwind,
};

/// The budget of code that runs outside an instance. In practice, no sequence of allocations and frees exhausts or overflows
/// it.
pub const UNLIMITED: isize = isize::MAX / 2;

thread_local! {
    /// The bytes that the running code may still allocate.
    static BUDGET: Cell<isize> = const { Cell::new(UNLIMITED) };
}

/// Sets this thread's budget, and returns what was left of the previous one.
pub fn replace_budget(bytes: isize) -> isize {
    BUDGET.replace(bytes)
}

/// Makes failed allocations unwind, with a message as the payload.
pub fn unwind_on_failure() {
    set_alloc_error_hook(|layout| {
        // Lift the limit first, because unwinding allocates too.
        BUDGET.set(UNLIMITED);
        resume_unwind(Box::new(format!("cannot allocate {} bytes", layout.size())))
    });
}

/// The system's allocator, limited by this thread's budget.
struct Budgeted;

#[global_allocator]
static ALLOCATOR: Budgeted = Budgeted;

/// Calls `allocate` if the budget covers `bytes`, and deducts them if it succeeds. Returns null otherwise.
#[inline(always)]
fn charged(bytes: isize, allocate: impl FnOnce() -> *mut u8) -> *mut u8 {
    BUDGET.with(|budget| {
        let pointer = if bytes <= budget.get() { allocate() } else { std::ptr::null_mut() };
        if !pointer.is_null() {
            budget.set(budget.get() - bytes);
        }
        pointer
    })
}

// SAFETY: every request goes to the system's allocator unchanged, or fails.
unsafe impl GlobalAlloc for Budgeted {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { charged(layout.size() as isize, || System.alloc(layout)) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { charged(layout.size() as isize, || System.alloc_zeroed(layout)) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        unsafe { charged(size as isize - layout.size() as isize, || System.realloc(pointer, layout, size)) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe {
            BUDGET.set(BUDGET.get() + layout.size() as isize);
            System.dealloc(pointer, layout)
        }
    }
}
