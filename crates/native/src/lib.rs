//! The core's cryptography as a Node addon: the same precompiles, on libsecp256k1 and blst. It keeps no state, so all
//! threads share it. It answers successes only. The core repeats what the addon declines, and words the failure.
pub mod process;
pub mod sockets;

use napi::bindgen_prelude::Uint8ArraySlice;
use napi_derive::napi;
use revm_precompile::{
    primitives::{hardfork::SpecId, U256},
    u64_to_address,
    utilities::right_pad_with_offset,
    PrecompileSpecId, Precompiles,
};
use std::panic::catch_unwind;

/// Gas bounds what a precompile allocates. A failed allocation ends the process here, but only traps in the core.
const GAS_MAX: u32 = 100_000_000;
const MODEXP: u32 = 5;

/// Runs the precompile at `address` under the fork `spec`, and writes gas used u32 | output. Returns the bytes written:
/// 0 if the precompile fails or `out` is too short.
#[napi]
pub fn precompile(spec: u8, address: u32, gas: u32, input: &[u8], mut out: Uint8ArraySlice) -> u32 {
    // Its result is as long as the modulus. Work that cannot be handed over is not begun.
    if address == MODEXP && U256::from_be_bytes(*right_pad_with_offset::<32>(input, 64)) > U256::from(out.len().saturating_sub(4))
    {
        return 0;
    }
    let ran = catch_unwind(|| {
        let fork = Precompiles::new(PrecompileSpecId::from_spec_id(SpecId::try_from_u8(spec)?));
        let ran = fork.get(&u64_to_address(address.into()))?.execute(input, gas.min(GAS_MAX).into(), 0).ok()?;
        ran.is_success().then(|| [&(ran.gas_used as u32).to_le_bytes(), &ran.bytes[..]].concat())
    });
    ran.ok().flatten().map_or(0, |answer| write(&answer, &mut out))
}

/// Writes the 32 bytes of keccak-256.
#[napi]
pub fn keccak(data: &[u8], mut out: Uint8ArraySlice) {
    write(revm_precompile::primitives::keccak256(data).as_slice(), &mut out);
}

fn write(bytes: &[u8], out: &mut Uint8ArraySlice) -> u32 {
    // SAFETY: JavaScript does not run during a call, and the input has been read to its end.
    let Some(place) = unsafe { out.as_mut() }.get_mut(..bytes.len()) else { return 0 };
    place.copy_from_slice(bytes);
    bytes.len() as u32
}
