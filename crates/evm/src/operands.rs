//! Recovers the operands of a failed instruction. Some of geth's error messages depend on them, but revm has already
//! popped them from the stack when it halts.
use crate::{execute::Evm, instance::instance};
use revm::{
    Database,
    bytecode::opcode::*,
    context::{
        ContextError,
        result::HaltReason::{self, CreateContractSizeLimit, CreateInitCodeSizeLimit, OutOfGas, OutOfOffset},
    },
    handler::{EthFrame, FrameInitOrResult},
    interpreter::{Interpreter, interpreter_types::LoopControl},
    primitives::U256,
};

/// Runs the current call frame until it makes a call or ends.
///
/// This replaces revm's loop, which does not record whether the last instruction could pay its static cost. `operands` needs to
/// know that, because an instruction that could not has popped nothing.
pub fn run_frame<DB: Database>(evm: &mut Evm<DB>) -> Result<FrameInitOrResult<EthFrame>, ContextError<DB::Error>> {
    let frame = evm.frame_stack.get();
    let interpreter = &mut frame.interpreter;
    let instructions = evm.instruction.instruction_table();
    let costs = evm.instruction.gas_table();
    *instance().is_plain_out_of_gas.get() = false;

    let stop = loop {
        if let Err(stop) = interpreter.step(instructions, costs, &mut evm.ctx) {
            break stop;
        }
    };

    // Detect an instruction that could not pay its static cost, by the remaining gas having wrapped around. This must precede
    // the halt below, which resets the gas to 0.
    *instance().is_plain_out_of_gas.get() |= interpreter.gas.remaining() > interpreter.gas.limit();
    if interpreter.bytecode.action().is_none() {
        interpreter.halt(stop);
    }

    let action = interpreter.take_next_action();
    let next = frame.process_next_action::<_, ContextError<DB::Error>>(&mut evm.ctx, action)?;
    frame.set_finished(next.is_result());
    Ok(next)
}

/// Returns true if geth's error message for this halt depends on the instruction's operands.
pub fn depends_on_operands(reason: &HaltReason) -> bool {
    matches!(reason, OutOfGas(_) | OutOfOffset | CreateInitCodeSizeLimit | CreateContractSizeLimit)
}

/// Returns the operands of a memory instruction or a SELFDESTRUCT, topmost first. The instruction must have just ended its
/// frame, by returning or by failing on gas or a size limit. The result is empty for other instructions, and if geth's error
/// does not depend on the operands.
pub fn operands(interpreter: &mut Interpreter, opcode: u8) -> Vec<U256> {
    // Look up how many operands the instruction has taken, and how many of those are still on the stack. An instruction with
    // a result overwrites its last operand instead of popping it. The topics of a log and the salt of CREATE2 are omitted.
    let (count, on_stack) = match opcode {
        MLOAD => (1, 1),
        KECCAK256 => (2, 1),
        MSTORE | MSTORE8 | LOG0..=LOG4 | RETURN | REVERT => (2, 0),
        CALLDATACOPY | CODECOPY | RETURNDATACOPY | MCOPY | CREATE | CREATE2 => (3, 0),
        EXTCODECOPY => (4, 0),
        DELEGATECALL | STATICCALL => (6, 0),
        CALL | CALLCODE => (7, 0),
        SELFDESTRUCT => (1, 0),
        _ => return Vec::new(),
    };
    if *instance().is_plain_out_of_gas.get() {
        return Vec::new();
    }

    // Read the popped operands from the stack's spare capacity, where they still are.
    let stack = interpreter.stack.data_mut();
    let mut operands: Vec<U256> = stack.iter().rev().take(on_stack).copied().collect();
    let popped = stack.spare_capacity_mut().iter().take(count - on_stack);
    // SAFETY: these words were on the stack when the instruction began, and nothing has been written there since.
    operands.extend(popped.map(|word| unsafe { word.assume_init() }));
    operands.reverse();
    operands
}
