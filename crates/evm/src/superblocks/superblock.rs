//! Runs a *superblock*: one likely path through a contract's bytecode, translated into operations on registers. At an *exit*,
//! it hands control back to revm's interpreter, either for good or for one instruction from revm's instruction table.
//!
//! The static gas of the whole path is charged at the entry, and each exit refunds the part that it has not reached. The
//! interpreter's stack, gas and program counter are exact only at an exit.
use super::{Frame, operation::*};
use crate::{
    arithmetic::{is_less, is_zero, saturating_usize, small},
    fast_path::memory_word,
    instructions::consume_fuel,
    short_keccak::{RATE_BYTES, short_keccak},
};
use revm::{
    Database,
    bytecode::opcode::*,
    context_interface::cfg::GasParams,
    interpreter::{InstructionResult, Interpreter, STACK_LIMIT, interpreter_types::Jumps},
    primitives::U256,
};

const KECCAK_WORD_GAS: u64 = 6;
/// The largest memory expansion that a superblock performs itself. A larger one is left to the instruction table.
const EXPANSION_BYTES_MAX: usize = 1_024;
/// The estimated overhead of one heap allocation.
const ALLOCATION_BYTES: usize = 24;

pub struct Superblock {
    /// The static gas of the instructions that the superblock computes itself.
    pub gas: u32,
    /// How many of the words that are on the stack at the entry the path accesses.
    pub stack_depth: u16,
    /// The most words by which the path grows the stack.
    pub stack_growth: u16,
    pub operations: Box<[Operation]>,
    pub exits: Box<[Exit]>,
    /// The stack writes of all exits. Each copies a register to a slot of the interpreter's stack that may be out of date.
    pub writes: Box<[(Slot, Register)]>,
}

/// The interpreter's state before one instruction of the path.
pub struct Exit {
    pub pc: u32,
    /// The part of `Superblock::gas` that belongs to this instruction and the later ones.
    pub unspent_gas: u32,
    /// The part of `Superblock::gas` that belongs to this instruction alone.
    pub own_gas: u16,
    /// The stack's height, relative to its height at the superblock's entry.
    pub height: Slot,
}

impl Superblock {
    /// Returns true if no instruction of the path can lack static gas or operands, or overflow the stack.
    #[inline(always)]
    pub fn fits(&self, interpreter: &Interpreter) -> bool {
        let height = interpreter.stack.len();
        let fits_stack = height >= self.stack_depth.into() && height + usize::from(self.stack_growth) <= STACK_LIMIT;
        fits_stack && interpreter.gas.remaining() >= self.gas.into()
    }

    /// Runs the superblock up to one of its exits. The caller must have checked `fits`. An error always comes from an
    /// instruction that the instruction table has run.
    #[inline(always)]
    pub fn run<DB: Database>(&self, registers: &mut [U256], frame: &mut Frame<'_, DB>) -> Result<(), InstructionResult> {
        let base = frame.interpreter.stack.len();
        let mut gas = frame.interpreter.gas.remaining() - u64::from(self.gas);

        for operation in &self.operations {
            let next = execute(operation, registers, frame, base, &mut gas);
            if next == Next::Continue {
                continue;
            }

            // Restore the interpreter's state, either to leave the superblock or to let the table run one instruction.
            let exit = &self.exits[usize::from(operation.index)];
            let writes = &self.writes[operation.writes.start.into()..operation.writes.end.into()];
            exit.restore(frame.interpreter, base, gas);
            for (slot, register) in writes {
                frame.interpreter.stack.data_mut()[index_of(*slot, base)] = read_limbs(&registers[usize::from(*register)]);
            }

            if next == Next::Exit {
                break;
            }
            frame.step()?;

            // Leave the superblock if the gas does not suffice for the rest of the path, or if the call has used up its fuel,
            // the gas that it may spend between two checks for a timeout. Leaving needs no further work, because the
            // interpreter's state is exact here.
            let remaining = frame.interpreter.gas.remaining();
            let later_gas = u64::from(exit.unspent_gas) - u64::from(exit.own_gas);
            if remaining < later_gas || consume_fuel(remaining) == 0 {
                break;
            }

            // Charge the rest of the path again, and continue with the instruction's result.
            gas = remaining - later_gas;
            if let Some(top) = frame.interpreter.stack.data().last() {
                operation.set_result(registers, read_limbs(top));
            }
        }
        Ok(())
    }

    pub fn heap_bytes(&self) -> usize {
        size_of_val(&*self.operations) + size_of_val(&*self.exits) + size_of_val(&*self.writes) + 3 * ALLOCATION_BYTES
    }
}

impl Exit {
    /// Restores the interpreter's stack height, gas and program counter. The caller writes the words of the stack.
    #[inline(always)]
    fn restore(&self, interpreter: &mut Interpreter, base: usize, gas: u64) {
        interpreter.stack.data_mut().resize(index_of(self.height, base), U256::ZERO);
        interpreter.gas.set_remaining(gas + u64::from(self.unspent_gas));
        interpreter.bytecode.absolute_jump(self.pc as usize);
    }
}

/// Returns the index of a slot in the interpreter's stack, whose height at the superblock's entry was `base`.
#[inline(always)]
fn index_of(slot: Slot, base: usize) -> usize {
    base.wrapping_add_signed(slot.into())
}

/// What must follow an operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    Continue,
    /// Leave the superblock through the operation's exit.
    Exit,
    /// Let the instruction table run the instruction. The operation has changed nothing.
    Step,
}

/// Executes one operation. `base` is the stack height at the superblock's entry, and `gas` is the frame's gas that is left
/// after the static gas of the whole path.
#[inline(always)]
fn execute<DB: Database>(
    operation: &Operation,
    registers: &mut [U256],
    frame: &mut Frame<'_, DB>,
    base: usize,
    gas: &mut u64,
) -> Next {
    let interpreter = &mut *frame.interpreter;
    let exit_on = |result: bool| if result == operation.exits_if { Next::Exit } else { Next::Continue };

    // A `TEST_` operation checks a branch, and exits if the run leaves the path. `LOAD` copies a word that was on the stack at
    // the entry into a register.
    match operation.kind {
        STEP => return Next::Step,
        EXIT => return Next::Exit,
        TEST_ZERO => return exit_on(is_zero(&operation.operand(0, registers))),
        TEST_LESS => return exit_on(is_less(&operation.operand(0, registers), &operation.operand(1, registers))),
        TEST_EQUAL => return exit_on(is_zero(&(operation.operand(0, registers) ^ operation.operand(1, registers)))),
        LOAD => operation.set_result(registers, read_limbs(&interpreter.stack.data()[base - usize::from(operation.index)])),
        CALLVALUE => operation.set_result(registers, interpreter.input.call_value),
        CALLDATASIZE => operation.set_result(registers, small(interpreter.input.input.len() as u64)),
        RETURNDATASIZE => operation.set_result(registers, small(interpreter.return_data.0.len() as u64)),
        CALLDATALOAD => {
            let Some(word) = input_word(interpreter, &operation.operand(0, registers)) else { return Next::Step };
            operation.set_result(registers, word);
        }
        MLOAD => {
            let mut memory = interpreter.memory.context_memory_mut();
            let Some(bytes) = memory_word(&mut memory, &operation.operand(0, registers)) else { return Next::Step };
            operation.set_result(registers, U256::from_be_bytes(*bytes));
        }
        MSTORE => {
            let offset = saturating_usize(&operation.operand(0, registers));
            if offset.saturating_add(32) > interpreter.memory.len() {
                let Some(left) = expand_memory(interpreter, &frame.context.cfg.gas_params, offset, *gas) else {
                    return Next::Step;
                };
                *gas = left;
            }

            interpreter.memory.context_memory_mut()[offset..][..32]
                .copy_from_slice(&operation.operand(1, registers).to_be_bytes::<32>());
        }
        KECCAK256 => {
            let offset = saturating_usize(&operation.operand(0, registers));
            let length = saturating_usize(&operation.operand(1, registers));
            let Some(hash) = hash_memory(interpreter, offset, length, gas) else { return Next::Step };
            operation.set_result(registers, hash);
        }
        _ => operation.compute(registers),
    }
    Next::Continue
}

/// Reads a word of the calldata. Returns `None` unless the word lies entirely within it.
#[inline(always)]
fn input_word(interpreter: &Interpreter, offset: &U256) -> Option<U256> {
    // Check for empty calldata first, because its range may lie outside the memory.
    let input = &interpreter.input.input;
    if input.is_empty() {
        return None;
    }

    let bytes = input.as_bytes_memory(&interpreter.memory);
    Some(U256::from_be_bytes(*bytes.get(saturating_usize(offset)..)?.first_chunk::<32>()?))
}

/// Expands the memory to include the word at `offset`, and returns what is left of `gas`. Returns `None`, with the memory
/// unchanged, if the expansion is large or would fail.
#[inline(never)]
fn expand_memory(interpreter: &mut Interpreter, prices: &GasParams, offset: usize, gas: u64) -> Option<u64> {
    if offset > interpreter.memory.len() + EXPANSION_BYTES_MAX {
        return None;
    }

    // Check the gas here, because revm records the new memory size before its own check.
    let cost = prices.memory_cost((offset + 32).div_ceil(32)) - interpreter.gas.memory().expansion_cost;
    if gas < cost {
        return None;
    }

    interpreter.gas.set_remaining(gas);
    interpreter.resize_memory(prices, offset, 32).ok()?;
    Some(interpreter.gas.remaining())
}

/// Hashes a range of memory, and deducts the dynamic cost from `gas`. Returns `None` if the range is too long for
/// `short_keccak`, extends beyond the memory, or costs more than `gas`.
#[inline(always)]
fn hash_memory(interpreter: &Interpreter, offset: usize, length: usize, gas: &mut u64) -> Option<U256> {
    if length >= RATE_BYTES {
        return None;
    }

    let memory = interpreter.memory.context_memory();
    let data = memory.get(offset..)?.get(..length)?;
    *gas = gas.checked_sub(KECCAK_WORD_GAS * length.div_ceil(32) as u64)?;
    Some(short_keccak(data))
}
