//! revm and Ethereum's cryptography (keccak-256, SHA-256, secp256k1 recovery) as a deterministic WebAssembly module.
//! The host is the TypeScript code in `src/wasm/`; revm reads state from it through synchronous imports.
//!
//! The ABI consists of raw exports and flat buffers (codec.rs), without generated bindings. An instance is
//! single-threaded and executes one transaction at a time. Malformed input returns a status code and never panics.
//! After a trap the host must discard the instance, because the shadow stack is not unwound.

mod arithmetic;
mod codec;
mod execute;
mod failed_instruction;
mod fast_path;
mod global;
mod host;
mod instructions;
mod operands;
mod precompiles;
mod rules;
mod short_keccak;
mod struct_logger;
mod touched;
mod tracer;
mod vm_trace;

use global::{input, output};

/// Input length of `recover`: message hash 32 | r 32 | s 32 | y parity 1.
const RECOVER_INPUT_BYTES: usize = 97;

// k256 requires a source of randomness for signing, which this module never does.
fn unsupported_random(_: &mut [u8]) -> Result<(), getrandom02::Error> {
    Err(getrandom02::Error::UNSUPPORTED)
}
getrandom02::register_custom_getrandom!(unsupported_random);

/// Writes the keccak-256 hash of the first `length` input bytes to the output buffer.
#[no_mangle]
pub extern "C" fn keccak(length: usize) {
    output().extend_from_slice(revm::primitives::keccak256(input(length)).as_slice());
}

/// Writes the SHA-256 hash of the first `length` input bytes to the output buffer.
#[no_mangle]
pub extern "C" fn sha256(length: usize) {
    output().extend_from_slice(&revm::precompile::crypto().sha256(input(length)));
}

/// Recovers the signer of a message hash. Returns 1 and writes the 20-byte address to the output buffer, or returns 0
/// if the signature is invalid.
#[no_mangle]
pub extern "C" fn recover() -> i32 {
    let out = output();
    let signed = input(RECOVER_INPUT_BYTES);
    let (Some(message), Some(signature), Some(parity)) = (signed.first_chunk(), signed.get(32..96), signed.get(96)) else {
        return 0;
    };
    let Some(signature) = signature.first_chunk::<64>() else { return 0 };
    match revm::precompile::crypto().secp256k1_ecrecover(signature, *parity, message) {
        Ok(word) => {
            out.extend_from_slice(&word[12..]);
            1
        }
        Err(_) => 0,
    }
}

/// Sets the size limit of the bytecode cache. Returns the bytes that were in use before the call.
#[no_mangle]
pub extern "C" fn code_cache(bytes_max: usize) -> usize {
    host::CODES.get().limit(bytes_max)
}
