//! geth's words for some failures depend on the operands of the instruction, which revm has already taken from the stack.
use crate::{global::Global, run::Evm};
use revm::{
    context::{
        result::HaltReason::{self, CreateContractSizeLimit, CreateInitCodeSizeLimit, OutOfGas, OutOfOffset},
        ContextError,
    },
    handler::{EthFrame, FrameInitOrResult},
    interpreter::{interpreter_types::LoopControl, Interpreter},
    primitives::U256,
    Database,
};

/// The latest instruction could not pay its constant cost, so it has taken nothing from the stack.
pub static IS_UNPAID: Global<bool> = Global::new(false);

/// Runs the newest frame until it calls or ends. revm's own loop forgets whether the last instruction had begun.
pub fn run_frame<DB: Database>(evm: &mut Evm<DB>) -> Result<FrameInitOrResult<EthFrame>, ContextError<DB::Error>> {
    let frame = evm.frame_stack.get();
    let (interpreter, instructions, costs) = (&mut frame.interpreter, evm.instruction.instruction_table(), evm.instruction.gas_table());
    let stop = loop {
        if let Err(stop) = interpreter.step(instructions, costs, &mut evm.ctx) {
            break stop;
        }
    };
    // The gas has then wrapped, until the halt sets it to 0.
    *IS_UNPAID.get() = interpreter.gas.remaining() > interpreter.gas.limit();
    if interpreter.bytecode.action().is_none() {
        interpreter.halt(stop);
    }
    let action = interpreter.take_next_action();
    let next = frame.process_next_action::<_, ContextError<DB::Error>>(&mut evm.ctx, action)?;
    frame.set_finished(next.is_result());
    Ok(next)
}

pub fn depends_on_operands(reason: &HaltReason) -> bool {
    matches!(reason, OutOfGas(_) | OutOfOffset | CreateInitCodeSizeLimit | CreateContractSizeLimit)
}

/// What an instruction on memory had taken from the stack. It must have returned, or failed for its costs or sizes.
pub fn operands(interpreter: &mut Interpreter, opcode: u8) -> Vec<U256> {
    // Of an instruction with a result, the last operand is not taken but overwritten.
    let (count, left) = match opcode {
        0x51 => (1, 1),                                    // MLOAD
        0x20 => (2, 1),                                    // KECCAK256
        0x52 | 0x53 | 0xa0..=0xa4 | 0xf3 | 0xfd => (2, 0), // MSTORE, MSTORE8, LOG without topics, RETURN, REVERT
        0x37 | 0x39 | 0x3e | 0x5e | 0xf0 | 0xf5 => (3, 0), // copies, CREATE, CREATE2 without its salt
        0x3c => (4, 0),                                    // EXTCODECOPY
        0xf4 | 0xfa => (6, 0),                             // DELEGATECALL, STATICCALL
        0xf1 | 0xf2 => (7, 0),                             // CALL, CALLCODE
        _ => return Vec::new(),
    };
    if *IS_UNPAID.get() {
        return Vec::new();
    }
    let stack = interpreter.stack.data_mut();
    let mut operands: Vec<U256> = stack.iter().rev().take(left).copied().collect();
    let taken = stack.spare_capacity_mut().iter().take(count - left);
    // SAFETY: these words were on the stack when the instruction began, and nothing has been written there since.
    operands.extend(taken.map(|word| unsafe { word.assume_init() }));
    operands.reverse();
    operands
}
