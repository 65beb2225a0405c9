//! The instruction table: revm's, with overrides for timeouts, for geth's stack errors, and for entering the *fast path*, a
//! loop that runs consecutive simple instructions without this table (fast_path.rs).
//!
//! Timeouts and time slices are based on *fuel*, a counter that decreases with the gas spent in all call frames. Whenever the
//! fuel runs out, the EVM *polls* its host, the TypeScript code that embeds it, to ask whether it may go on. The fuel is
//! checked at every JUMPDEST (so in every loop), at calls, and after instructions that may be slow. A precompile may take
//! several milliseconds, so all but the cheapest use up all fuel.
//!
//! The host can answer a poll by suspending the execution. revm keeps all frames on the heap, so it is enough to leave
//! the frame loop between two instructions (rules/mod.rs).
//!
//! revm pops the operands of some instructions in two steps, whereas geth's `stack underflow (3 <=> 7)` reports the
//! stack height before the first. The overrides of those instructions check all operands first.
use crate::{
    failed_instruction::{DYNAMIC_OUT_OF_GAS, FailedInstruction, OUT_OF_GAS, cold_account_cost, top_of_stack},
    fast_path::run_fast_path,
    guard,
    host::{self, Poll},
    instance::instance,
    operands::operands,
    rules::{Chain, ChainRules, RuleSet},
};
use revm::{
    Database,
    bytecode::opcode::*,
    context::{BlockEnv, CfgEnv, Context, Journal, TxEnv},
    context_interface::context::ContextError,
    handler::instructions::EthInstructions,
    interpreter::{
        FrameInput, GasTable, Instruction, InstructionContext, InstructionResult, Interpreter, InterpreterAction,
        instructions::{arithmetic, bitwise, contract, host as host_instructions, memory, stack, system},
        interpreter::EthInterpreter,
        interpreter_types::LoopControl,
    },
    primitives::{Address, hardfork::SpecId},
};

pub type Ctx<DB> = Context<BlockEnv, TxEnv, CfgEnv, DB, Journal<DB>, Chain>;
type InstructionTable<DB> = EthInstructions<EthInterpreter, Ctx<DB>>;

/// The fuel between two polls of the host. It lasts for about 2 ms of the slowest instructions, or for about 60 warm reads of
/// state, each of which takes 100 gas and `STATE_FUEL`.
pub const FUEL_PER_POLL: u64 = 100_000;
/// The fuel that a call and a creation consume, which equals the gas of a cold call and of a creation.
const CALL_FUEL: u64 = 2_600;
const CREATE_FUEL: u64 = 32_000;
/// The fuel that a state access consumes in addition to its gas, because even an access that an access list has made cheap may
/// read from disk.
const STATE_FUEL: u64 = 1_500;
const JUMPDEST_GAS: u16 = 1;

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

/// Consumes fuel for the gas that the current frame has spent since the last call of this function or of `enter_frame`. Returns
/// the fuel that is left.
#[inline(always)]
pub fn consume_fuel(gas_left: u64) -> u64 {
    let spent = core::mem::replace(instance().gas_mark.get(), gas_left).saturating_sub(gas_left);
    let fuel = instance().fuel.get();
    *fuel = fuel.saturating_sub(spent);
    *fuel
}

/// Consumes fuel for work that gas does not measure.
#[inline(always)]
fn charge_fuel(cost: u64) {
    *instance().fuel.get() = instance().fuel.get().saturating_sub(cost);
}

/// Consumes `cost` for a call or a creation, and polls the host if the fuel has run out. This happens before the instruction
/// runs, so that the gas which it forwards to the new frame does not count as spent.
#[inline(always)]
fn before_frame<DB: Database>(cost: u64, op: &mut OpContext<'_, DB>) -> Result<(), InstructionResult> {
    charge_fuel(cost);
    match consume_fuel(op.interpreter.gas.remaining()) {
        0 => poll_host(op.host),
        _ => Ok(()),
    }
}

/// Refills the fuel and polls the host. Fails if the host aborts the execution.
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

/// Checks the fuel after an instruction has completed, and leaves the interpreter if the host asks to suspend.
#[inline(always)]
fn checkpoint<DB: Database>(op: &mut OpContext<'_, DB>) -> Result<(), InstructionResult> {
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

    // Request an empty frame, which is the only way to leave the interpreter without ending the current frame.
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

/// Wraps one of revm's instructions so that the fuel is checked after it, and the fast path continues. The optional second
/// argument is fuel that the instruction consumes in addition to its gas.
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

/// Fails with a stack underflow before any operand is popped, as geth does, unless operand checks are disabled.
#[inline(always)]
fn require_operands<DB: Database>(operands: usize, op: &OpContext<'_, DB>) -> Result<(), InstructionResult> {
    if op.interpreter.stack.len() < operands && *instance().checks_operands.get() {
        Err(InstructionResult::StackUnderflow)
    } else {
        Ok(())
    }
}

/// Runs one of the four call instructions, after checking its operands and the fuel.
fn call<const OPCODE: u8, const OPERANDS: usize, DB: Database>(mut op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    require_operands(OPERANDS, &op)?;
    before_frame(CALL_FUEL, &mut op)?;

    if op.host.cfg.spec.is_enabled_in(SpecId::PRAGUE) || !*instance().checks_operands.get() {
        return contract::call::<OPCODE, _, _>(op);
    }
    call_before_prague::<OPCODE, DB>(OPERANDS, op)
}

/// Runs a call instruction before Prague, and works out geth's error if it lacks gas. In those forks, the error depends on
/// which part of the cost the call cannot pay.
#[inline(never)]
fn call_before_prague<const OPCODE: u8, DB: Database>(operands: usize, op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    use InstructionResult::{CallNotAllowedInsideStatic, MemoryOOG, OutOfGas};
    let InstructionContext { interpreter, host } = op;

    let mut call = FailedInstruction::new(OPCODE, interpreter);
    let result = contract::call::<OPCODE, _, _>(InstructionContext { interpreter: &mut *interpreter, host: &mut *host });
    let Err(halt @ (OutOfGas | MemoryOOG | CallNotAllowedInsideStatic)) = result else { return result };

    // Repeat geth's gas checks, and record whether its error is a plain "out of gas", which needs no operands to be reported.
    // If revm has already warmed the callee, the gas covered that access, and it counts as 0.
    call.cold_cost = cold_account_cost(call.operands[1], host);
    let error = call.check_gas(host).err();
    *instance().is_plain_out_of_gas.get() = error.as_ref().is_none_or(|error| error == OUT_OF_GAS);

    // Report a forbidden value transfer as out of gas if geth runs out of gas before it checks for a static call.
    if halt == CallNotAllowedInsideStatic && error.is_some_and(|error| error == DYNAMIC_OUT_OF_GAS) {
        // Pop the operands, because operands.rs recovers those of a failed instruction from above the top of the stack.
        interpreter.stack.data_mut().truncate(call.stack_items - operands);
        return Err(OutOfGas);
    }
    result
}

/// Runs RETURNDATACOPY. If the range is out of bounds, also records whether geth would have run out of gas instead, because
/// geth charges for the copy before it checks the bounds, and revm afterwards.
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

/// Runs SELFDESTRUCT, and records whether it can pay for the access to a cold beneficiary, because geth has a distinct error
/// message if it cannot.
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
    // Reject CREATE2 before its fork here, as geth does, because revm would report a write in a static call first.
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
pub fn instructions<DB: Database>(spec: SpecId, rules: &ChainRules) -> InstructionTable<DB> {
    let mut table = EthInstructions::new_mainnet_with_spec(spec);
    table.insert_instruction(JUMPDEST, Instruction::new(jumpdest::<DB>), JUMPDEST_GAS);
    let gas = *table.gas_table();

    let overrides = [
        // Resume the fast path after the instructions at which it exits most often, and those that usually follow a call.
        (ISZERO, then_fast!(bitwise::iszero)),
        (ADDRESS, then_fast!(system::address)),
        (CALLER, then_fast!(system::caller)),
        (CALLDATALOAD, then_fast!(system::calldataload)),
        (CALLDATACOPY, then_fast!(system::calldatacopy)),
        (CODECOPY, then_fast!(system::codecopy)),
        (RETURNDATACOPY, then_fast!(returndatacopy)),
        (MLOAD, then_fast!(memory::mload)),
        (MSTORE, then_fast!(memory::mstore)),
        (PUSH1, then_fast!(stack::push::<1, _, _>)),
        (PUSH2, then_fast!(stack::push::<2, _, _>)),
        // Check all operands of logs and calls first.
        (LOG0, Instruction::new(log::<0, DB>)),
        (LOG1, Instruction::new(log::<1, DB>)),
        (LOG2, Instruction::new(log::<2, DB>)),
        (LOG3, Instruction::new(log::<3, DB>)),
        (LOG4, Instruction::new(log::<4, DB>)),
        (CALL, Instruction::new(call::<CALL, 7, DB>)),
        (CALLCODE, Instruction::new(call::<CALLCODE, 7, DB>)),
        (DELEGATECALL, Instruction::new(call::<DELEGATECALL, 6, DB>)),
        (STATICCALL, Instruction::new(call::<STATICCALL, 6, DB>)),
    ];
    for (opcode, instruction) in overrides {
        // A zero cost means that the opcode is not active in this fork.
        if gas[opcode as usize] != 0 {
            table.insert_instruction(opcode, instruction, gas[opcode as usize]);
        }
    }

    // Replace these in every fork, whatever their static cost.
    for (opcode, instruction) in [
        (EXP, slow!(arithmetic::exp)),
        (KECCAK256, slow!(system::keccak256)),
        (BALANCE, slow!(host_instructions::balance, STATE_FUEL)),
        (EXTCODESIZE, slow!(host_instructions::extcodesize, STATE_FUEL)),
        (EXTCODECOPY, slow!(host_instructions::extcodecopy, STATE_FUEL)),
        (EXTCODEHASH, slow!(host_instructions::extcodehash, STATE_FUEL)),
        (SLOAD, slow!(host_instructions::sload, STATE_FUEL)),
        (SSTORE, slow!(host_instructions::sstore, STATE_FUEL)),
        (CREATE, Instruction::new(create::<DB>)),
        (SELFDESTRUCT, Instruction::new(selfdestruct::<DB>)),
    ] {
        table.insert_instruction(opcode, instruction, gas[opcode as usize]);
    }
    table.insert_instruction(CREATE2, Instruction::new(create2::<DB>), gas[CREATE2 as usize]);

    // Remove the blob opcodes on Polygon, which does not have them.
    if rules.set == RuleSet::Bor {
        for opcode in [BLOBHASH, BLOBBASEFEE] {
            table.insert_instruction(opcode, Instruction::unknown(), 0);
        }
    }

    // Only the rules for a portable call have `confirmed`, the opcodes that the node has confirmed.
    if let Some(confirmed) = &rules.confirmed {
        add_guard(&mut table, confirmed, &gas);
    }
    table
}

/// Prepares the table for portable calls. Removes the opcodes that the node has not confirmed, and makes the instructions that
/// read other accounts, fees or gas report to the *guard*, which records what a call's result depends on (guard.rs).
fn add_guard<DB: Database>(table: &mut InstructionTable<DB>, confirmed: &guard::Opcodes, gas: &GasTable) {
    for (opcode, instruction) in [
        (BALANCE, slow!(inspect::<BALANCE, DB>, STATE_FUEL)),
        (EXTCODESIZE, slow!(inspect::<EXTCODESIZE, DB>, STATE_FUEL)),
        (EXTCODECOPY, slow!(inspect::<EXTCODECOPY, DB>, STATE_FUEL)),
        (EXTCODEHASH, slow!(inspect::<EXTCODEHASH, DB>, STATE_FUEL)),
        (GASPRICE, Instruction::new(guard::read_fees::<GASPRICE, DB>)),
        (SELFBALANCE, Instruction::new(guard::read_fees::<SELFBALANCE, DB>)),
        (BASEFEE, Instruction::new(guard::read_fees::<BASEFEE, DB>)),
        (GAS, Instruction::new(guard::gas::<DB>)),
        (CALL, Instruction::new(guarded_call::<CALL, 7, DB>)),
        (CALLCODE, Instruction::new(guarded_call::<CALLCODE, 7, DB>)),
        (DELEGATECALL, Instruction::new(guarded_call::<DELEGATECALL, 6, DB>)),
        (STATICCALL, Instruction::new(guarded_call::<STATICCALL, 6, DB>)),
    ] {
        table.insert_instruction(opcode, instruction, gas[opcode as usize]);
    }

    for opcode in (0..=u8::MAX).filter(|opcode| !confirmed.contains(*opcode)) {
        table.insert_instruction(opcode, Instruction::unknown(), 0);
    }
}

/// Runs an instruction that reads another account, and reports that account to the guard.
fn inspect<const OPCODE: u8, DB: Database>(op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    let InstructionContext { interpreter, host } = op;
    let address = Address::from_word(interpreter.stack.peek(0)?.into());

    let op = InstructionContext { interpreter, host: &mut *host };
    let result = match OPCODE {
        BALANCE => host_instructions::balance(op),
        EXTCODESIZE => host_instructions::extcodesize(op),
        EXTCODECOPY => host_instructions::extcodecopy(op),
        _ => host_instructions::extcodehash(op),
    };
    guard::inspect(host, address, OPCODE);
    result
}

/// Runs a call instruction under the guard. If it runs out of gas, no frame starts, so the callee is reported to the guard
/// here: the node may treat it as warm, in which case the gas might have sufficed there.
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
