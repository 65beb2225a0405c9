//! Runs the hot code of calls as superblocks: paths with one entry and several exits (Hwu et al., 1993).
//!
//! The translator follows the likely path from an entry and simulates the stack, so that PUSH, DUP, SWAP, POP and jumps
//! to constants disappear. These include the returns of Solidity's internal functions. What remains is a list of operations
//! on registers, for which gas and stack are checked once. No machine code is generated.
//!
//! * program.rs holds the superblocks of a contract, and decides when to translate.
//! * translate.rs turns bytecode into a path, and registers.rs turns the path into a superblock.
//! * superblock.rs runs a superblock, which consists of the operations in operation.rs.
//!
//! **An operation never fails.** A superblock is entered only if the gas and the stack suffice for its whole path. It computes
//! only simple instructions itself (`Opcodes::new` in guard.rs lists them), and only if they succeed. For any other
//! instruction, it restores the interpreter's stack, gas and program counter, and lets revm's instruction table run it. Halts,
//! forks, the checks of portable calls and the suspension of long calls therefore behave exactly as in the plain interpreter.
//!
//! The executions of blocks and traced calls use no superblocks. `src/ethereum/evm/superblocks.test.ts` compares calls with and
//! without superblocks.
mod operation;
mod program;
mod registers;
mod superblock;
mod translate;

pub use program::Program;

use crate::{
    instance::instance,
    instructions::{Ctx, checkpoint},
};
use core::{cell::RefCell, mem::replace};
use revm::{
    Database,
    handler::instructions::EthInstructions,
    interpreter::{InstructionContext, InstructionResult, Interpreter, interpreter::EthInterpreter},
};
use std::rc::Rc;

/// Which code runs as superblocks, in the order of `SUPERBLOCK_MODES` in `test/support/superblocks.ts`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Only the code that calls run often.
    Hot,
    /// All code, from its first execution on, and also in the executions of blocks. For tests.
    Always,
    /// No code. For tests.
    Never,
}

impl From<u32> for Mode {
    fn from(number: u32) -> Self {
        match number {
            1 => Self::Always,
            2 => Self::Never,
            _ => Self::Hot,
        }
    }
}

/// The running call frame, with the instruction table and the context that its instructions need.
pub struct Frame<'a, DB: Database> {
    pub interpreter: &'a mut Interpreter,
    pub table: &'a EthInstructions<EthInterpreter, Ctx<DB>>,
    pub context: &'a mut Ctx<DB>,
}

impl<DB: Database> Frame<'_, DB> {
    /// Runs the next instruction from the instruction table.
    #[inline(always)]
    fn step(&mut self) -> Result<(), InstructionResult> {
        self.interpreter.step(self.table.instruction_table(), self.table.gas_table(), self.context)
    }

    /// Asks the embedding TypeScript code whether to go on, if the call has spent enough gas (its *fuel*) since it last asked.
    /// The interpreter's state must be exact, because the call may be suspended here.
    #[inline(always)]
    fn check_fuel(&mut self) -> Result<(), InstructionResult> {
        checkpoint(&mut InstructionContext { interpreter: self.interpreter, host: self.context })
    }
}

/// Returns the *program* of a frame's code, which holds its superblocks, or `None` if the frame must run on the plain
/// interpreter. That includes a portable call for which the node has not confirmed every opcode that a superblock computes.
pub fn program_of<DB: Database>(interpreter: &Interpreter, context: &Ctx<DB>) -> Option<Rc<RefCell<Program>>> {
    let code = &interpreter.bytecode;
    let is_confirmed = context.chain.rules.confirmed.is_none_or(|opcodes| opcodes.allow_fast_path);
    if !code.is_legacy() || !is_confirmed {
        return None;
    }

    let cached = || instance().codes.get().program(code, context.cfg.spec);
    match *instance().superblocks.get() {
        Mode::Hot if context.chain.is_block_session => None,
        Mode::Hot => cached(),
        Mode::Always => cached().or_else(|| Some(Rc::new(RefCell::new(Program::new(code))))),
        Mode::Never => None,
    }
}

/// Runs a frame until it makes a call, ends or is suspended. Returns what its last instruction returned.
pub fn run<DB: Database>(program: &mut Program, mut frame: Frame<'_, DB>) -> InstructionResult {
    // Disable the fast path, the loop that otherwise runs further simple instructions after a step through the instruction
    // table. A superblock expects each step to run exactly one instruction.
    let was_enabled = replace(instance().fast_path_enabled.get(), false);

    let stop = loop {
        if let Err(stop) = program.advance(&mut frame).and_then(|()| frame.check_fuel()) {
            break stop;
        }
    };

    *instance().fast_path_enabled.get() = was_enabled;
    stop
}
