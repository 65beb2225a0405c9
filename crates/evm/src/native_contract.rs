//! Calls to *native contracts*: accounts at which a chain runs code of its node, and whose bytecode is only a marker. The *host*,
//! the TypeScript code that embeds this EVM, may compute the result of such a call if it only reads storage. This file charges
//! its gas, because only the journal knows which slots are warm.
use crate::{
    codec::Reader,
    host::{RESULT_BYTES, native_contract},
};
use revm::{
    context_interface::{ContextTr, JournalTr},
    handler::precompile_output_to_interpreter_result,
    interpreter::{CallInputs, CallScheme, InterpreterResult},
    precompile::{PrecompileHalt, PrecompileOutput},
    primitives::Bytes,
};

/// The bytecode of a native contract. No transaction can deploy it (EIP-3541).
const MARKER: [u8; 1] = [0xef];

/// Returns true if the host may know the result of a call. Any other call runs the marker, which is an undefined opcode.
#[inline(always)]
pub fn is_plain_call(call: &CallInputs) -> bool {
    call.known_bytecode.1.original_byte_slice() == MARKER
        && matches!(call.scheme, CallScheme::Call | CallScheme::StaticCall)
        && !call.transfers_value()
}

/// Asks the host for the result of a call, and warms the slots that it has read. Returns `None` if the host has no result.
#[cold]
#[inline(never)]
pub fn run<CTX: ContextTr>(context: &mut CTX, call: &CallInputs) -> Result<Option<InterpreterResult>, String> {
    let mut buffer = [0; RESULT_BYTES];
    let address = call.target_address;
    let length = native_contract(&address, &call.input.as_bytes(context), &mut buffer).map_err(|error| error.to_string())?;
    if length == 0 {
        return Ok(None);
    }

    // Layout: gas if all slots are warm u32, further gas for each cold slot u32, n u8 × slot 32, output.
    let malformed = |_| String::from("malformed result of a native contract");
    let mut reader = Reader(&buffer[..length]);
    let mut gas = u64::from(reader.u32().map_err(malformed)?);
    let cold_gas = u64::from(reader.u32().map_err(malformed)?);
    for _ in 0..reader.u8().map_err(malformed)? {
        let slot = reader.u256().map_err(malformed)?;
        if context.journal_mut().sload(address, slot).map_err(|error| error.to_string())?.is_cold {
            gas += cold_gas;
        }
    }

    let output = if gas > call.gas_limit {
        PrecompileOutput::halt(PrecompileHalt::OutOfGas, call.reservoir)
    } else {
        PrecompileOutput::new(gas, Bytes::copy_from_slice(reader.0), call.reservoir)
    };
    Ok(Some(precompile_output_to_interpreter_result(output, call.gas_limit)))
}
