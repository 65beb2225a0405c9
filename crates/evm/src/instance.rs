//! The state of one instance of the EVM. It includes the buffers for the input and output of its *exports*, the functions that
//! the embedding TypeScript code (the *host*) calls.
#[cfg(not(target_family = "wasm"))]
pub use crate::native::instance;
#[cfg(target_family = "wasm")]
pub use crate::wasm::instance;
use crate::{
    codec::Environment,
    execute::{Evm, SuspendedCall},
    host::{CodeCache, HostDb},
    instructions::FUEL_PER_POLL,
};
use revm::database::State;
use std::{cell::UnsafeCell, collections::BTreeMap};

/// The largest input that an export accepts. It exceeds any transaction or hash input in a block.
pub const INPUT_BYTES_MAX: usize = 256 << 20;

/// A mutable field without locking. An instance is single-threaded, and the host never re-enters an export, except for
/// `alloc`, which uses no state.
pub struct Field<T>(UnsafeCell<T>);

// SAFETY: the WebAssembly module has only one thread.
#[cfg(target_family = "wasm")]
unsafe impl<T> Sync for Field<T> {}

impl<T> Field<T> {
    pub const fn new(value: T) -> Self {
        Self(UnsafeCell::new(value))
    }

    #[allow(clippy::mut_from_ref)]
    #[inline(always)]
    pub fn get(&self) -> &mut T {
        // SAFETY: only one export runs on an instance at a time (see `Field`). Callers must not use a reference to a
        // field after they have taken another to the same field.
        unsafe { &mut *self.0.get() }
    }
}

/// The state of one EVM instance, which persists between calls of its exports.
pub struct Instance {
    pub(crate) input: Field<Vec<u8>>,
    pub(crate) output: Field<Vec<u8>>,
    pub(crate) codes: Field<CodeCache>,

    pub(crate) environment: Field<Option<Environment>>,
    /// The EVM that runs calls. A suspended call takes it along, and the next call then builds a new one.
    pub(crate) call: Field<Option<Evm<HostDb>>>,
    /// The EVM of the open *block session*, which executes a block's transactions and accumulates their state changes.
    pub(crate) block: Field<Option<Evm<State<HostDb>>>>,
    /// The EVM of the last session, kept for reuse, because historical blocks need a session for each transaction.
    pub(crate) spare: Field<Option<Evm<State<HostDb>>>>,
    /// The suspended calls, by the id that the host has given them.
    pub(crate) suspended: Field<BTreeMap<u32, Box<SuspendedCall>>>,

    // The state of the current execution (instructions.rs).
    /// The *fuel*: how much more gas the execution may spend before it asks the host whether to continue, suspend or abort.
    pub(crate) fuel: Field<u64>,
    /// The gas that the current call frame had left when its spending was last deducted from the fuel.
    pub(crate) gas_mark: Field<u64>,
    pub(crate) aborted: Field<bool>,
    pub(crate) suspending: Field<bool>,
    pub(crate) fast_path_enabled: Field<bool>,
    /// True if an instruction checks that all its operands are on the stack before anything else, as in geth. If false, it
    /// reports whichever failure revm finds first.
    pub(crate) checks_operands: Field<bool>,
    /// The error of the last precompile that failed. revm keeps it only for the outermost call, but traces report it for
    /// every frame.
    pub(crate) precompile_error: Field<String>,
    /// True if geth's error for the last instruction is a plain "out of gas", whatever its operands. For other errors,
    /// operands.rs recovers the popped operands from above the top of the stack. It must not do so here, because an instruction
    /// that cannot pay its static cost has not popped them.
    pub(crate) is_plain_out_of_gas: Field<bool>,
}

impl Instance {
    pub const fn empty() -> Self {
        Self {
            input: Field::new(Vec::new()),
            output: Field::new(Vec::new()),
            codes: Field::new(CodeCache::EMPTY),
            environment: Field::new(None),
            call: Field::new(None),
            block: Field::new(None),
            spare: Field::new(None),
            suspended: Field::new(BTreeMap::new()),
            fuel: Field::new(FUEL_PER_POLL),
            gas_mark: Field::new(0),
            aborted: Field::new(false),
            suspending: Field::new(false),
            fast_path_enabled: Field::new(true),
            checks_operands: Field::new(true),
            precompile_error: Field::new(String::new()),
            is_plain_out_of_gas: Field::new(false),
        }
    }
}

/// Returns the first `length` bytes of the input buffer, or an empty slice if the buffer is shorter than that.
pub fn input(length: usize) -> &'static [u8] {
    instance().input.get().get(..length).unwrap_or(&[])
}

/// Clears the output buffer and returns it.
pub fn output() -> &'static mut Vec<u8> {
    let out = instance().output.get();
    out.clear();
    out
}

/// Grows the input buffer to at least `length` bytes and returns its address, or null if `length` exceeds the limit.
#[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
pub extern "C-unwind" fn in_buf(length: usize) -> *mut u8 {
    if length > INPUT_BYTES_MAX {
        return core::ptr::null_mut();
    }

    let buffer = instance().input.get();
    if buffer.len() < length {
        buffer.resize(length, 0);
    }
    buffer.as_mut_ptr()
}
