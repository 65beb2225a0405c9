//! A Node.js addon that runs the EVM and revm's precompiles natively, on libsecp256k1, blst, AWS-LC and mcl. It also provides
//! keccak-256 and a few system calls. All threads can share the addon, because its only state is in EVM instances and in each
//! thread's own cache of accounts and slots (state_cache.rs).
#![feature(alloc_error_hook)]

mod allocator;
pub mod crashes;
mod crypto;
pub mod evm;
pub mod process;
pub mod state_cache;

use drover_evm::{INVALID_INPUT, is_invalid_input};
use napi::bindgen_prelude::Uint8ArraySlice;
use napi_derive::napi;
use revm_precompile::{
    PrecompileSpecId, Precompiles,
    primitives::{U256, hardfork::SpecId},
    u64_to_address,
    utilities::right_pad_with_offset,
};
use std::panic::catch_unwind;

/// The most gas that a precompile gets here, which bounds its allocations and its time. The limit is needed because a thread
/// cannot be terminated while it runs native code.
const GAS_MAX: u32 = 100_000_000;
const MODEXP: u32 = 5;
/// The offset of the modulus's length in the input of MODEXP.
const MODULUS_LENGTH_AT: usize = 64;

/// Runs the precompile at `address` in fork `spec`, and writes gas used u32 | output, or `INVALID_INPUT` | text, to
/// `out`. Returns the bytes written, or 0 if the precompile is out of gas or `out` is too short.
#[napi]
pub fn precompile(spec: u8, address: u32, gas: u32, input: &[u8], mut out: Uint8ArraySlice) -> u32 {
    // A modexp result is as long as the modulus. Skip the work if the result would not fit in `out`.
    if address == MODEXP {
        let modulus_length = U256::from_be_bytes(*right_pad_with_offset::<32>(input, MODULUS_LENGTH_AT));
        let output_bytes_max = out.len().saturating_sub(size_of::<u32>());
        if modulus_length > U256::from(output_bytes_max) {
            return 0;
        }
    }

    let result = catch_unwind(|| {
        let fork = Precompiles::new(PrecompileSpecId::from_spec_id(SpecId::try_from_u8(spec)?));
        let result = fork.get(&u64_to_address(address.into()))?.execute(input, gas.min(GAS_MAX).into(), 0).ok()?;
        match result.halt_reason() {
            Some(halt) => is_invalid_input(halt).then(|| [&INVALID_INPUT.to_le_bytes(), halt.to_string().as_bytes()].concat()),
            None => Some([&(result.gas_used as u32).to_le_bytes(), &result.bytes[..]].concat()),
        }
    });
    result.ok().flatten().map_or(0, |bytes| write(&bytes, &mut out))
}

/// Writes the 32-byte keccak-256 hash of `data` to `out`.
#[napi]
pub fn keccak(data: &[u8], mut out: Uint8ArraySlice) {
    write(revm_precompile::primitives::keccak256(data).as_slice(), &mut out);
}

/// Copies `bytes` to the start of `out`, and returns their length. Returns 0 if `out` is too short.
fn write(bytes: &[u8], out: &mut Uint8ArraySlice) -> u32 {
    // SAFETY: JavaScript does not run during the call, and the input, which may alias `out`, is no longer read.
    let Some(target) = unsafe { out.as_mut() }.get_mut(..bytes.len()) else { return 0 };
    target.copy_from_slice(bytes);
    bytes.len() as u32
}
