//! Drover's EVM, on revm. It is built twice: as a WebAssembly module (wasm.rs), and into the Node.js addon (native.rs). Its
//! *host* is the TypeScript code in `src/ethereum/revm/`; revm reads state from it through synchronous imports.
//!
//! The ABI consists of raw exports and flat buffers (codec.rs), without generated bindings. An instance is
//! single-threaded and executes one transaction at a time. Malformed input returns a status code and never panics.
//! After a trap or a panic the host must discard the instance.

mod arithmetic;
mod codec;
mod execute;
mod failed_instruction;
mod fast_path;
mod geth_vm_trace;
mod guard;
mod host;
mod instance;
mod instructions;
#[cfg(not(target_family = "wasm"))]
pub mod native;
mod native_contract;
mod opcode_usage;
mod operands;
mod overrides;
mod precompiles;
mod rules;
mod short_keccak;
#[cfg(not(target_family = "wasm"))]
pub mod state_cache;
mod struct_logger;
mod touched;
mod tracer;
mod vm_trace;
#[cfg(target_family = "wasm")]
mod wasm;

pub use host::{INVALID_INPUT, is_invalid_input};
use instance::instance;

/// Sets the size limit of the bytecode cache. Returns the bytes that were in use before the call.
#[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
pub extern "C-unwind" fn code_cache(bytes_max: usize) -> usize {
    instance().codes.get().limit(bytes_max)
}
