//! geth's struct logger (eth/tracers/logger): one JSON object for each executed instruction. Struct logs are by far the largest
//! trace output, so the JSON is written here and streamed in pieces to the TypeScript code that embeds this EVM.
use crate::{
    failed_instruction::{FailedInstruction, cold_account_cost, is_of_later_fork, top_of_stack},
    instructions::Ctx,
};
use revm::{
    Database,
    bytecode::opcode::{CALL, CALLCODE, DELEGATECALL, DIFFICULTY, OPCODE_INFO, SELFDESTRUCT, SLOAD, SSTORE, STATICCALL},
    interpreter::{
        FrameInput, InstructionResult, Interpreter, InterpreterAction,
        instructions::GasTable,
        interpreter_types::{InputsTr, Jumps, LegacyBytecode, LoopControl, MemoryTr, ReturnData, RuntimeFlag},
    },
    primitives::{Address, HashMap, U256, hardfork::SpecId},
};
use std::{collections::BTreeMap, io::Write};

/// Flags that select the fields of each step. They are bits of `TraceOptions::kinds`, like the flags in tracer.rs.
pub const MEMORY: u32 = 16;
pub const STACK: u32 = 32;
pub const STORAGE: u32 = 64;
pub const RETURN_DATA: u32 = 128;

#[derive(Default)]
pub struct StructLogger {
    kinds: u32,
    /// geth's `limit`: a step is logged only if the output so far is at most this many bytes. 0 means no limit, and a
    /// negative value logs nothing.
    bytes_max: f64,
    /// The bytes that have been logged so far.
    bytes: f64,
    /// The static gas cost of each opcode.
    pub costs: Vec<u16>,

    // The state before the current instruction.
    pc: usize,
    opcode: u8,
    gas: u64,
    /// The state gas (EIP-8037) that the frame has left in its reservoir, and that it has spent so far.
    reservoir: u64,
    state_gas_spent: i64,
    /// The state gas that the frame paid out of its regular gas, which geth excludes from an instruction's cost.
    state_gas_spilled: u64,
    depth: usize,
    stack_items: usize,
    /// The top of the stack, topmost first.
    operands: [U256; 7],
    memory_words: u64,
    /// The cold access cost of the last call or SELFDESTRUCT. revm may warm the target before it runs out of gas.
    cold_cost: u64,

    /// The JSON fields that follow `error`. They are captured before the instruction runs, and buffered until its
    /// cost is known.
    state: Vec<u8>,
    /// Slots read or written so far.
    storage: HashMap<Address, BTreeMap<U256, U256>>,
    /// The refund counter at the entry of each open call frame.
    refunds: Vec<i64>,
    pub refund: i64,
}

impl StructLogger {
    pub fn new(kinds: u32, bytes_max: f64, costs: &GasTable) -> Self {
        Self { kinds, bytes_max, costs: costs.to_vec(), ..Default::default() }
    }

    /// Returns true if the instruction is not logged: either the size limit has been passed, or it is the implicit STOP that
    /// revm runs in a frame without code.
    fn is_skipped(&self, interpreter: &Interpreter) -> bool {
        (self.bytes_max != 0.0 && self.bytes > self.bytes_max) || interpreter.bytecode.bytecode_len() == 0
    }

    pub fn enter_frame(&mut self) {
        self.refunds.push(self.refund);
    }

    /// Closes a frame, and restores the refund counter if the frame has failed.
    pub fn leave_frame(&mut self, succeeded: bool) {
        let before = self.refunds.pop().unwrap_or_default();
        if !succeeded {
            self.refund = before;
        }
    }

    /// Captures the state before an instruction.
    pub fn step<DB: Database>(&mut self, interpreter: &Interpreter, context: &mut Ctx<DB>) {
        self.pc = interpreter.bytecode.pc();
        self.opcode = interpreter.bytecode.opcode();
        self.gas = interpreter.gas.remaining();
        self.reservoir = interpreter.gas.reservoir();
        self.state_gas_spent = interpreter.gas.state_gas_spent();
        self.state_gas_spilled = interpreter.gas.state_gas_spilled();
        self.depth = context.journaled_state.depth;
        self.stack_items = interpreter.stack.len();
        self.operands = top_of_stack(interpreter);
        self.memory_words = (interpreter.memory.size() / 32) as u64;

        let [first, second, ..] = self.operands;
        match self.opcode {
            CALL | CALLCODE | DELEGATECALL | STATICCALL => self.cold_cost = cold_account_cost(second, context),
            SELFDESTRUCT => self.cold_cost = cold_account_cost(first, context),
            _ => {}
        }

        self.state.clear();
        if self.is_skipped(interpreter) {
            return;
        }

        let out = &mut self.state;
        if self.kinds & STACK != 0 {
            out.extend_from_slice(b",\"stack\":[");
            put_list(out, interpreter.stack.data(), |out, word| put_quantity(out, *word));
            out.push(b']');
        }

        let returned = interpreter.return_data.buffer();
        if self.kinds & RETURN_DATA != 0 && !returned.is_empty() {
            out.extend_from_slice(b",\"returnData\":\"0x");
            put_hex(out, returned);
            out.push(b'"');
        }

        let size = interpreter.memory.size();
        if self.kinds & MEMORY != 0 && size > 0 {
            let memory = interpreter.memory.slice(0..size);
            out.extend_from_slice(b",\"memory\":[");
            put_list(out, memory.chunks(32), put_word);
            out.push(b']');
        }
    }

    /// Writes the JSON object of the instruction that has just run.
    pub fn step_end<DB: Database>(&mut self, interpreter: &mut Interpreter, context: &mut Ctx<DB>, out: &mut Vec<u8>) {
        // Update the refund counter, but log its value from before the instruction.
        let halt = halt_of(interpreter);
        let refund = self.refund;
        if halt.is_none() {
            self.refund = self.refunds.last().copied().unwrap_or_default() + interpreter.gas.refunded();
        }

        if self.is_skipped(interpreter) {
            return;
        }

        if self.bytes > 0.0 {
            out.push(b',');
        }
        let start = out.len();
        write_text(out, format_args!("{{\"pc\":{},\"op\":\"", self.pc));
        put_name_in_fork(out, self.opcode, context.cfg.spec);
        write_text(out, format_args!("\",\"gas\":{},\"gasCost\":{}", self.gas, self.cost(interpreter)));

        // The state gas cost is negative if an SSTORE clears a slot that the transaction has created.
        let state_cost = interpreter.gas.state_gas_spent() - self.state_gas_spent;
        if halt.is_none() && state_cost != 0 {
            write_text(out, format_args!(",\"stateGasCost\":{state_cost}"));
        }
        if self.reservoir != 0 {
            write_text(out, format_args!(",\"stateGasReservoir\":{}", self.reservoir));
        }

        write_text(out, format_args!(",\"depth\":{}", self.depth));
        if let Some(result) = halt {
            write_text(out, format_args!(",\"error\":\"{}\"", self.failed_instruction(interpreter).error(result, context)));
        }

        out.extend_from_slice(&self.state);
        if halt.is_none() && self.kinds & STORAGE != 0 {
            self.put_storage(interpreter, out);
        }
        if refund > 0 {
            write_text(out, format_args!(",\"refund\":{refund}"));
        }

        out.push(b'}');
        self.bytes += (out.len() - start) as f64;
    }

    /// Returns the cost of the instruction that has just run. geth includes the forwarded gas in the cost of a call, but
    /// not in that of a create. An instruction that halts has no cost.
    fn cost(&self, interpreter: &mut Interpreter) -> u64 {
        if halt_of(interpreter).is_some() {
            return 0;
        }

        let for_state = interpreter.gas.state_gas_spilled().wrapping_sub(self.state_gas_spilled);
        let charged = self.gas.wrapping_sub(interpreter.gas.remaining()).wrapping_sub(for_state);
        match interpreter.bytecode.action() {
            Some(InterpreterAction::NewFrame(FrameInput::Create(inputs))) => charged - inputs.gas_limit(),
            _ => charged,
        }
    }

    fn failed_instruction(&self, interpreter: &Interpreter) -> FailedInstruction {
        FailedInstruction {
            opcode: self.opcode,
            immediate: interpreter.bytecode.bytecode_slice().get(self.pc + 1).copied().unwrap_or(0),
            static_gas: self.costs[self.opcode as usize].into(),
            gas: self.gas,
            stack_items: self.stack_items,
            operands: self.operands,
            memory_words: self.memory_words,
            is_static: interpreter.runtime_flag.is_static(),
            cold_cost: self.cold_cost,
        }
    }

    /// After an SLOAD or SSTORE, writes all slots of the contract that were read or written so far.
    fn put_storage(&mut self, interpreter: &Interpreter, out: &mut Vec<u8>) {
        let value = match (self.opcode, interpreter.stack.data().last()) {
            (SSTORE, _) => self.operands[1],
            (SLOAD, Some(loaded)) => *loaded,
            _ => return,
        };

        let slots = self.storage.entry(interpreter.input.target_address()).or_default();
        slots.insert(self.operands[0], value);

        out.extend_from_slice(b",\"storage\":{");
        put_list(out, slots.iter(), |out, (slot, value)| {
            put_word(out, &slot.to_be_bytes::<32>());
            out.push(b':');
            put_word(out, &value.to_be_bytes::<32>());
        });
        out.push(b'}');
    }
}

/// Returns the reason if the last instruction halted its frame exceptionally. A REVERT does not count as a halt.
fn halt_of(interpreter: &mut Interpreter) -> Option<InstructionResult> {
    interpreter.bytecode.instruction_result().filter(|result| result.is_halt())
}

/// Returns geth's name for an opcode that revm lacks: those of a later fork, and those that were planned for EOF.
fn planned_opcode_name(opcode: u8) -> Option<&'static str> {
    Some(match opcode {
        0xa7 => "SETSELFDELEGATE",
        0xd0 => "DATALOAD",
        0xd1 => "DATALOADN",
        0xd2 => "DATASIZE",
        0xd3 => "DATACOPY",
        0xe0 => "RJUMP",
        0xe1 => "RJUMPI",
        0xe2 => "RJUMPV",
        0xe3 => "CALLF",
        0xe4 => "RETF",
        0xe5 => "JUMPF",
        0xec => "EOFCREATE",
        0xee => "RETURNCONTRACT",
        0xf7 => "RETURNDATALOAD",
        0xf8 => "EXTCALL",
        0xf9 => "EXTDELEGATECALL",
        0xfb => "EXTSTATICCALL",
        _ => return None,
    })
}

/// Writes the name of an opcode as geth prints it.
pub fn put_opcode_name(out: &mut Vec<u8>, opcode: u8) {
    match OPCODE_INFO[opcode as usize].map(|info| info.name()).or_else(|| planned_opcode_name(opcode)) {
        Some(name) => out.extend_from_slice(name.as_bytes()),
        None => write_text(out, format_args!("opcode {opcode:#x} not defined")),
    }
}

/// Writes the name that an opcode has in the given fork, as geth's struct logs do. An opcode of a later fork is undefined.
fn put_name_in_fork(out: &mut Vec<u8>, opcode: u8, spec: SpecId) {
    match OPCODE_INFO[opcode as usize].filter(|_| !is_of_later_fork(opcode, spec)) {
        Some(_) if opcode == DIFFICULTY && spec.is_enabled_in(SpecId::MERGE) => out.extend_from_slice(b"PREVRANDAO"),
        Some(info) => out.extend_from_slice(info.name().as_bytes()),
        None => write_text(out, format_args!("opcode {opcode:#x} not defined")),
    }
}

pub fn write_text(out: &mut Vec<u8>, text: core::fmt::Arguments<'_>) {
    out.write_fmt(text).expect("writing to a Vec cannot fail");
}

/// Writes items separated by commas.
pub fn put_list<T>(out: &mut Vec<u8>, items: impl IntoIterator<Item = T>, mut put: impl FnMut(&mut Vec<u8>, T)) {
    for (at, item) in items.into_iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        put(out, item);
    }
}

const DIGITS: &[u8; 16] = b"0123456789abcdef";

pub fn put_hex(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend(bytes.iter().flat_map(|byte| [DIGITS[(byte >> 4) as usize], DIGITS[(byte & 15) as usize]]));
}

/// Writes a 32-byte hex string, right-padded with zeros.
fn put_word(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(b"\"0x");
    put_hex(out, bytes);
    out.resize(out.len() + 2 * (32 - bytes.len()), b'0');
    out.push(b'"');
}

/// Writes a hex string without leading zeros.
pub fn put_quantity(out: &mut Vec<u8>, word: U256) {
    out.extend_from_slice(b"\"0x");
    let digits = word.bit_len().div_ceil(4).max(1);
    let nibble = |at: usize| word.as_limbs()[at / 16] >> (4 * (at % 16)) & 15;
    out.extend((0..digits).rev().map(|at| DIGITS[nibble(at) as usize]));
    out.push(b'"');
}
