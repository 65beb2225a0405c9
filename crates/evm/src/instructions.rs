//! The instruction table: revm's, with overrides for timeouts, the fast path (fast_path.rs) and geth's stack errors.
//!
//! Timeouts and time slices use fuel: the host is polled whenever the fuel runs out. Every loop passes a JUMPDEST, so
//! charging one unit for each bounds the number of jumps between two polls. Instructions that may read from disk or hash
//! much memory cost more, and a precompile, which may take several milliseconds, uses up all fuel.
//!
//! The host can answer a poll by suspending the execution. revm keeps all frames on the heap, so it is enough to leave
//! the frame loop between two instructions (rules/mod.rs).
//!
//! revm pops the operands of some instructions in two steps, whereas geth's `stack underflow (3 <=> 7)` reports the
//! stack height before the first. The overrides of those instructions check all operands first.
use crate::{
    fast_path::run_fast_path,
    host::{self, Poll},
    instance::instance,
    rules::{Chain, RuleSet},
};
use revm::{
    context::{BlockEnv, CfgEnv, Context, Journal, TxEnv},
    context_interface::context::ContextError,
    handler::instructions::EthInstructions,
    interpreter::{
        instructions::{bitwise, contract, host as host_instructions, memory, stack, system},
        interpreter::EthInterpreter,
        interpreter_types::LoopControl,
        FrameInput, Instruction, InstructionContext, InstructionResult, Interpreter, InterpreterAction,
    },
    primitives::hardfork::SpecId,
    Database,
};

pub type Ctx<DB> = Context<BlockEnv, TxEnv, CfgEnv, DB, Journal<DB>, Chain>;

/// The number of jumps between two polls of the host.
pub const FUEL_PER_POLL: u32 = 4096;
/// The fuel that a call, a state access or a long hash consumes.
const SLOW_FUEL: u32 = 64;
const JUMPDEST: u8 = 0x5b;
const JUMPDEST_GAS: u16 = 1;
const CREATE2: u8 = 0xf5;
const BLOBHASH: u8 = 0x49;
const BLOBBASEFEE: u8 = 0x4a;

/// Disables the fast path until the next `reset_execution`, so that the tracer sees every instruction.
pub fn disable_fast_path() {
    *instance().fast_path_enabled.get() = false;
}

/// Leaves stack underflows to revm until the next `reset_execution`, so that frames fail as they do in reth.
pub fn disable_operand_checks() {
    *instance().checks_operands.get() = false;
}

/// Resets the fuel and the flags before an execution starts or resumes.
pub fn reset_execution() {
    *instance().fast_path_enabled.get() = true;
    *instance().checks_operands.get() = true;
    *instance().fuel.get() = FUEL_PER_POLL;
    *instance().aborted.get() = false;
    *instance().suspending.get() = false;
}

/// Makes the next instruction that consumes fuel poll the host.
pub fn exhaust_fuel() {
    *instance().fuel.get() = 0;
}

/// Returns true if the host has asked to suspend the execution.
#[inline(always)]
pub fn is_suspending() -> bool {
    *instance().suspending.get()
}

/// Returns true if the host aborted the last execution.
pub fn aborted() -> bool {
    *instance().aborted.get()
}

#[inline(always)]
fn consume_fuel<DB: Database>(amount: u32, context: &mut Ctx<DB>) -> Result<(), InstructionResult> {
    let fuel = instance().fuel.get();
    if *fuel > amount {
        *fuel -= amount;
        return Ok(());
    }
    poll_host(context)
}

#[cold]
#[inline(never)]
fn poll_host<DB: Database>(context: &mut Ctx<DB>) -> Result<(), InstructionResult> {
    *instance().fuel.get() = FUEL_PER_POLL;
    match host::poll() {
        Poll::Continue => (),
        Poll::Abort => return Err(abort(context)),
        Poll::Suspend => *instance().suspending.get() = true,
    }
    Ok(())
}

/// Consumes fuel after an instruction has completed, and leaves the interpreter if the host asks to suspend. A request
/// for an empty frame is the one way to leave it without ending the current frame.
#[inline(always)]
fn checkpoint<DB: Database>(amount: u32, op: &mut OpContext<'_, DB>) -> Result<(), InstructionResult> {
    let fuel = instance().fuel.get();
    if *fuel > amount {
        *fuel -= amount;
        return Ok(());
    }
    poll_or_suspend(op.interpreter, op.host)
}

#[cold]
#[inline(never)]
fn poll_or_suspend<DB: Database>(interpreter: &mut Interpreter, context: &mut Ctx<DB>) -> Result<(), InstructionResult> {
    poll_host(context)?;
    if !is_suspending() {
        return Ok(());
    }
    interpreter.bytecode.set_action(InterpreterAction::NewFrame(FrameInput::Empty));
    Err(InstructionResult::Suspend)
}

/// Marks the execution as aborted. Returns the result with which the current frame must halt to unwind all frames.
pub fn abort<DB: Database>(context: &mut Ctx<DB>) -> InstructionResult {
    *instance().aborted.get() = true;
    context.error = Err(ContextError::Custom("aborted".into()));
    InstructionResult::FatalExternalError
}

fn jumpdest<DB: Database>(mut op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    checkpoint(1, &mut op)?;
    enter_fast_path(op)
}

/// Wraps one of revm's instructions so that it consumes `SLOW_FUEL`.
macro_rules! slow {
    ($instruction:path) => {
        Instruction::new(|mut op: OpContext<'_, DB>| {
            $instruction(InstructionContext { interpreter: &mut *op.interpreter, host: &mut *op.host })?;
            checkpoint(SLOW_FUEL, &mut op)?;
            enter_fast_path(op)
        })
    };
}

/// Wraps one of revm's instructions so that the fast path continues after it.
macro_rules! then_fast {
    ($instruction:expr) => {
        Instruction::new(|op: OpContext<'_, DB>| {
            $instruction(InstructionContext { interpreter: &mut *op.interpreter, host: &mut *op.host })?;
            enter_fast_path(op)
        })
    };
}

#[inline(always)]
fn enter_fast_path<DB: Database>(op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    if *instance().fast_path_enabled.get() {
        run_fast_path(op.interpreter, instance().fuel.get());
    }
    Ok(())
}

type OpContext<'a, DB> = InstructionContext<'a, Ctx<DB>, EthInterpreter>;

#[inline(always)]
fn require_operands<DB: Database>(operands: usize, op: &OpContext<'_, DB>) -> Result<(), InstructionResult> {
    if op.interpreter.stack.len() < operands && *instance().checks_operands.get() {
        Err(InstructionResult::StackUnderflow)
    } else {
        Ok(())
    }
}

fn call<const OPCODE: u8, const OPERANDS: usize, DB: Database>(op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    require_operands(OPERANDS, &op)?;
    consume_fuel(SLOW_FUEL, op.host)?;
    contract::call::<OPCODE, _, _>(op)
}

fn create2<DB: Database>(op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    require_operands(4, &op)?;
    contract::create::<true, _, _>(op)
}

fn log<const TOPICS: usize, DB: Database>(op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    require_operands(TOPICS + 2, &op)?;
    host_instructions::log::<TOPICS, _>(op)
}

/// Builds the instruction table of a fork, with this module's overrides.
pub fn instructions<DB: Database>(spec: SpecId, set: RuleSet) -> EthInstructions<EthInterpreter, Ctx<DB>> {
    let mut table = EthInstructions::new_mainnet_with_spec(spec);
    table.insert_instruction(JUMPDEST, Instruction::new(jumpdest::<DB>), JUMPDEST_GAS);
    let gas = *table.gas_table();
    let overrides = [
        // The instructions at which the fast path exits most often, and those that usually follow a call.
        (0x15, then_fast!(bitwise::iszero)),
        (0x30, then_fast!(system::address)),
        (0x33, then_fast!(system::caller)),
        (0x35, then_fast!(system::calldataload)),
        (0x37, then_fast!(system::calldatacopy)),
        (0x39, then_fast!(system::codecopy)),
        (0x3e, then_fast!(system::returndatacopy)),
        (0x51, then_fast!(memory::mload)),
        (0x52, then_fast!(memory::mstore)),
        (0x60, then_fast!(stack::push::<1, _, _>)),
        (0x61, then_fast!(stack::push::<2, _, _>)),
        (0xa0, Instruction::new(log::<0, DB>)),
        (0xa1, Instruction::new(log::<1, DB>)),
        (0xa2, Instruction::new(log::<2, DB>)),
        (0xa3, Instruction::new(log::<3, DB>)),
        (0xa4, Instruction::new(log::<4, DB>)),
        (0xf1, Instruction::new(call::<0xf1, 7, DB>)),
        (0xf2, Instruction::new(call::<0xf2, 7, DB>)),
        (0xf4, Instruction::new(call::<0xf4, 6, DB>)),
        (0xfa, Instruction::new(call::<0xfa, 6, DB>)),
    ];
    for (opcode, instruction) in overrides {
        // A zero cost means that the opcode is not active in this fork.
        if gas[opcode as usize] != 0 {
            table.insert_instruction(opcode, instruction, gas[opcode as usize]);
        }
    }
    for (opcode, instruction) in [
        (0x20, slow!(system::keccak256)),
        (0x31, slow!(host_instructions::balance)),
        (0x3b, slow!(host_instructions::extcodesize)),
        (0x3c, slow!(host_instructions::extcodecopy)),
        (0x3f, slow!(host_instructions::extcodehash)),
        (0x54, slow!(host_instructions::sload)),
        (0x55, slow!(host_instructions::sstore)),
    ] {
        table.insert_instruction(opcode, instruction, gas[opcode as usize]);
    }
    if spec.is_enabled_in(SpecId::PETERSBURG) {
        table.insert_instruction(CREATE2, Instruction::new(create2::<DB>), gas[CREATE2 as usize]);
    }
    if set == RuleSet::Bor {
        for opcode in [BLOBHASH, BLOBBASEFEE] {
            table.insert_instruction(opcode, Instruction::unknown(), 0);
        }
    }
    table
}
