//! The instruction table: revm's, with overrides for timeouts, the fast path (fast_path.rs) and geth's stack errors.
//!
//! Timeouts and time slices use fuel: the host is polled whenever the fuel runs out. Fuel is consumed with gas, across all
//! frames. It is checked at every JUMPDEST, which each loop passes, at calls, and after instructions that may be slow. A
//! precompile may take several milliseconds, so all but the cheapest use up all fuel.
//!
//! The host can answer a poll by suspending the execution. revm keeps all frames on the heap, so it is enough to leave
//! the frame loop between two instructions (rules/mod.rs).
//!
//! revm pops the operands of some instructions in two steps, whereas geth's `stack underflow (3 <=> 7)` reports the
//! stack height before the first. The overrides of those instructions check all operands first.
use crate::{
    failed_instruction::{cold_account_cost, top_of_stack, FailedInstruction, DYNAMIC_OUT_OF_GAS, OUT_OF_GAS},
    fast_path::run_fast_path,
    guard,
    host::{self, Poll},
    instance::instance,
    operands::operands,
    rules::{Chain, ChainRules, RuleSet},
};
use revm::{
    context::{BlockEnv, CfgEnv, Context, Journal, TxEnv},
    context_interface::context::ContextError,
    handler::instructions::EthInstructions,
    interpreter::{
        instructions::{arithmetic, bitwise, contract, host as host_instructions, memory, stack, system},
        interpreter::EthInterpreter,
        interpreter_types::LoopControl,
        FrameInput, Instruction, InstructionContext, InstructionResult, Interpreter, InterpreterAction,
    },
    primitives::{hardfork::SpecId, Address},
    Database,
};

pub type Ctx<DB> = Context<BlockEnv, TxEnv, CfgEnv, DB, Journal<DB>, Chain>;

/// The gas between two polls of the host: about 2 ms of the slowest instructions, or up to 64 reads of state.
pub const FUEL_PER_POLL: u64 = 100_000;
/// The gas of a cold call and of a creation.
const CALL_FUEL: u64 = 2_600;
const CREATE_FUEL: u64 = 32_000;
/// Added to the gas of a state access, because one that an access list has made cheap may still read from disk.
const STATE_FUEL: u64 = 1_500;
const JUMPDEST: u8 = 0x5b;
const JUMPDEST_GAS: u16 = 1;
const RETURNDATACOPY: u8 = 0x3e;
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

/// Makes the next check of the fuel poll the host.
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

/// Starts counting the gas of a frame that begins or continues with `gas_left`.
#[inline(always)]
pub fn enter_frame(gas_left: u64) {
    *instance().gas_mark.get() = gas_left;
}

/// Consumes as much fuel as the current frame has spent gas since the last time. Returns the fuel that is left.
#[inline(always)]
pub fn consume_fuel(gas_left: u64) -> u64 {
    let spent = core::mem::replace(instance().gas_mark.get(), gas_left).saturating_sub(gas_left);
    let fuel = instance().fuel.get();
    *fuel = fuel.saturating_sub(spent);
    *fuel
}

/// Consumes fuel for work that gas does not measure.
#[inline(always)]
pub fn charge_fuel(cost: u64) {
    *instance().fuel.get() = instance().fuel.get().saturating_sub(cost);
}

/// Checks the fuel before a call or a creation, so that the gas which it passes on does not count as spent. The
/// instruction itself consumes `cost`.
#[inline(always)]
fn before_frame<DB: Database>(cost: u64, op: &mut OpContext<'_, DB>) -> Result<(), InstructionResult> {
    charge_fuel(cost);
    match consume_fuel(op.interpreter.gas.remaining()) {
        0 => poll_host(op.host),
        _ => Ok(()),
    }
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

/// Checks the fuel after an instruction has completed, and leaves the interpreter if the host asks to suspend. A request
/// for an empty frame is the one way to leave it without ending the current frame.
#[inline(always)]
pub fn checkpoint<DB: Database>(op: &mut OpContext<'_, DB>) -> Result<(), InstructionResult> {
    match consume_fuel(op.interpreter.gas.remaining()) {
        0 => poll_or_suspend(op.interpreter, op.host),
        _ => Ok(()),
    }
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
    checkpoint(&mut op)?;
    enter_fast_path(op)
}

/// Wraps one of revm's instructions so that the fuel is checked after it. It may consume some beyond its gas.
macro_rules! slow {
    ($instruction:path $(, $fuel:expr)?) => {
        Instruction::new(|mut op: OpContext<'_, DB>| {
            $instruction(InstructionContext { interpreter: &mut *op.interpreter, host: &mut *op.host })?;
            $(charge_fuel($fuel);)?
            checkpoint(&mut op)?;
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
        run_fast_path(op.interpreter, consume_fuel(op.interpreter.gas.remaining()));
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

fn call<const OPCODE: u8, const OPERANDS: usize, DB: Database>(mut op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    require_operands(OPERANDS, &op)?;
    before_frame(CALL_FUEL, &mut op)?;
    if op.host.cfg.spec.is_enabled_in(SpecId::PRAGUE) || !*instance().checks_operands.get() {
        return contract::call::<OPCODE, _, _>(op);
    }
    call_before_prague::<OPCODE, DB>(OPERANDS, op)
}

/// Before Prague, geth's error for a call that lacks gas depends on which part of the cost it cannot pay.
#[inline(never)]
fn call_before_prague<const OPCODE: u8, DB: Database>(operands: usize, op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    use InstructionResult::{CallNotAllowedInsideStatic, MemoryOOG, OutOfGas};
    let InstructionContext { interpreter, host } = op;
    let mut call = FailedInstruction::new(OPCODE, interpreter);
    let result = contract::call::<OPCODE, _, _>(InstructionContext { interpreter: &mut *interpreter, host: &mut *host });
    let Err(halt @ (OutOfGas | MemoryOOG | CallNotAllowedInsideStatic)) = result else { return result };
    // If revm has warmed the callee, the gas covered that access.
    call.cold_cost = cold_account_cost(call.operands[1], host);
    let error = call.check_gas(host).err();
    *instance().is_plain_out_of_gas.get() = error.as_ref().is_none_or(|error| error == OUT_OF_GAS);
    if halt == CallNotAllowedInsideStatic && error.is_some_and(|error| error == DYNAMIC_OUT_OF_GAS) {
        // operands.rs expects that all operands have been popped.
        interpreter.stack.data_mut().truncate(call.stack_items - operands);
        return Err(OutOfGas);
    }
    result
}

/// revm checks the bounds of the returned data first, but geth charges for the copy first.
fn returndatacopy<DB: Database>(op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    let InstructionContext { interpreter, host } = op;
    let result = system::returndatacopy(InstructionContext { interpreter: &mut *interpreter, host: &mut *host });
    if result == Err(InstructionResult::OutOfOffset) {
        let popped = operands(interpreter, RETURNDATACOPY);
        let operands = core::array::from_fn(|at| popped.get(at).copied().unwrap_or_default());
        let copy = FailedInstruction { operands, ..FailedInstruction::new(RETURNDATACOPY, interpreter) };
        *instance().is_plain_out_of_gas.get() = copy.check_gas(host).is_err_and(|error| error == OUT_OF_GAS);
    }
    result
}

/// geth has an error of its own for a SELFDESTRUCT that cannot pay for the access to a cold beneficiary.
fn selfdestruct<DB: Database>(op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    let InstructionContext { interpreter, host } = op;
    let lacks_access_gas = interpreter.gas.remaining() < host.cfg.gas_params.selfdestruct_cold_cost()
        && cold_account_cost(top_of_stack(interpreter)[0], host) > 0;
    *instance().is_plain_out_of_gas.get() = !lacks_access_gas;
    host_instructions::selfdestruct(InstructionContext { interpreter, host })
}

fn create<DB: Database>(mut op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    before_frame(CREATE_FUEL, &mut op)?;
    contract::create::<false, _, _>(op)
}

fn create2<DB: Database>(mut op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    // revm checks for a static call first.
    if !op.host.cfg.spec.is_enabled_in(SpecId::PETERSBURG) && *instance().checks_operands.get() {
        return Err(InstructionResult::NotActivated);
    }
    require_operands(4, &op)?;
    before_frame(CREATE_FUEL, &mut op)?;
    contract::create::<true, _, _>(op)
}

fn log<const TOPICS: usize, DB: Database>(op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    require_operands(TOPICS + 2, &op)?;
    host_instructions::log::<TOPICS, _>(op)
}

/// Builds the instruction table of a fork, with this module's overrides.
pub fn instructions<DB: Database>(spec: SpecId, rules: &ChainRules) -> EthInstructions<EthInterpreter, Ctx<DB>> {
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
        (0x3e, then_fast!(returndatacopy)),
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
        (0x0a, slow!(arithmetic::exp)),
        (0x20, slow!(system::keccak256)),
        (0x31, slow!(host_instructions::balance, STATE_FUEL)),
        (0x3b, slow!(host_instructions::extcodesize, STATE_FUEL)),
        (0x3c, slow!(host_instructions::extcodecopy, STATE_FUEL)),
        (0x3f, slow!(host_instructions::extcodehash, STATE_FUEL)),
        (0x54, slow!(host_instructions::sload, STATE_FUEL)),
        (0x55, slow!(host_instructions::sstore, STATE_FUEL)),
        (0xf0, Instruction::new(create::<DB>)),
        (0xff, Instruction::new(selfdestruct::<DB>)),
    ] {
        table.insert_instruction(opcode, instruction, gas[opcode as usize]);
    }
    table.insert_instruction(CREATE2, Instruction::new(create2::<DB>), gas[CREATE2 as usize]);
    if rules.set == RuleSet::Bor {
        for opcode in [BLOBHASH, BLOBBASEFEE] {
            table.insert_instruction(opcode, Instruction::unknown(), 0);
        }
    }
    let Some(confirmed) = rules.confirmed else { return table };
    for (opcode, instruction) in [
        (0x31, slow!(inspect::<0x31, DB>, STATE_FUEL)),
        (0x3b, slow!(inspect::<0x3b, DB>, STATE_FUEL)),
        (0x3c, slow!(inspect::<0x3c, DB>, STATE_FUEL)),
        (0x3f, slow!(inspect::<0x3f, DB>, STATE_FUEL)),
        (0x3a, Instruction::new(guard::read_fees::<0x3a, DB>)),
        (0x47, Instruction::new(guard::read_fees::<0x47, DB>)),
        (0x48, Instruction::new(guard::read_fees::<0x48, DB>)),
        (0x5a, Instruction::new(guard::gas::<DB>)),
        (0xf1, Instruction::new(guarded_call::<0xf1, 7, DB>)),
        (0xf2, Instruction::new(guarded_call::<0xf2, 7, DB>)),
        (0xf4, Instruction::new(guarded_call::<0xf4, 6, DB>)),
        (0xfa, Instruction::new(guarded_call::<0xfa, 6, DB>)),
    ] {
        table.insert_instruction(opcode, instruction, gas[opcode as usize]);
    }
    for opcode in (0..=u8::MAX).filter(|opcode| !confirmed.contains(*opcode)) {
        table.insert_instruction(opcode, Instruction::unknown(), 0);
    }
    table
}

/// An instruction that reads another account, which the guard records.
fn inspect<const OPCODE: u8, DB: Database>(op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    let InstructionContext { interpreter, host } = op;
    let address = Address::from_word(interpreter.stack.peek(0)?.into());

    let op = InstructionContext { interpreter, host: &mut *host };
    let result = match OPCODE {
        0x31 => host_instructions::balance(op),
        0x3b => host_instructions::extcodesize(op),
        0x3c => host_instructions::extcodecopy(op),
        _ => host_instructions::extcodehash(op),
    };
    guard::inspect(host, address, OPCODE);
    result
}

/// A call under the guard. If it runs out of gas, the guard sees no frame, although the callee may be warm at the node.
fn guarded_call<const OPCODE: u8, const OPERANDS: usize, DB: Database>(op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    let InstructionContext { interpreter, host } = op;
    let callee = Address::from_word(interpreter.stack.peek(1)?.into());

    let result = call::<OPCODE, OPERANDS, DB>(InstructionContext { interpreter, host: &mut *host });
    if result == Err(InstructionResult::OutOfGas) {
        guard::inspect(host, callee, OPCODE);
        guard::inspect_delegate(host, callee);
    }
    result
}
