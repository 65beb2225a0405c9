//! geth's struct logger (eth/tracers/logger): one JSON object for each executed instruction. Struct logs are by far the
//! largest trace output, so the JSON is written here and streamed to the host in chunks.
use crate::{
    failed_instruction::{sstore_cost, FailedInstruction, Target, OUT_OF_GAS},
    instructions::Ctx,
};
use revm::{
    bytecode::opcode::{DUPN, EXCHANGE, OPCODE_INFO, SWAPN},
    interpreter::{
        instructions::GasTable,
        interpreter_types::{InputsTr, Jumps, LegacyBytecode, LoopControl, MemoryTr, ReturnData, RuntimeFlag},
        FrameInput, InstructionResult, Interpreter, InterpreterAction,
    },
    primitives::{Address, HashMap, U256},
    Database,
};
use std::{collections::BTreeMap, io::Write};

/// Flags that select the fields of each step. They share `kinds` with the flags in tracer.rs.
pub const MEMORY: u32 = 16;
pub const STACK: u32 = 32;
pub const STORAGE: u32 = 64;
pub const RETURN_DATA: u32 = 128;

const STACK_ITEMS_MAX: usize = 1024;
const SLOAD: u8 = 0x54;
const SSTORE: u8 = 0x55;

/// The cost and the error of a step.
type CostAndError = (u64, Option<String>);

#[derive(Default)]
pub struct StructLogger {
    kinds: u32,
    /// geth's `limit`: a step is logged only if the output so far is at most this many bytes. 0 means no limit, and a
    /// negative value logs nothing.
    bytes_max: f64,
    bytes: f64,
    /// The static gas cost of each opcode.
    pub costs: Vec<u16>,
    pc: usize,
    opcode: u8,
    gas: u64,
    /// The gas spent on state so far (EIP-8037), which geth excludes from an instruction's cost.
    state_gas: u64,
    depth: usize,
    stack_items: usize,
    /// The top of the stack, topmost first.
    operands: [U256; 7],
    memory_words: u64,
    /// The cost of the last SSTORE.
    sstore_cost: u64,
    /// The target of the last call or SELFDESTRUCT.
    target: Target,
    /// The JSON fields that follow `gasCost`. They are captured before the instruction runs, and buffered until its
    /// cost is known.
    state: Vec<u8>,
    /// Slots read or written so far.
    storage: HashMap<Address, BTreeMap<U256, U256>>,
    /// The refund counter at the entry of each open frame.
    refunds: Vec<i64>,
    pub refund: i64,
}

impl StructLogger {
    pub fn new(kinds: u32, bytes_max: f64, costs: &GasTable) -> Self {
        Self { kinds, bytes_max, costs: costs.to_vec(), ..Default::default() }
    }

    /// Returns true past the size limit, and for the implicit STOP that revm runs in a frame without code.
    fn is_skipped(&self, interpreter: &Interpreter) -> bool {
        (self.bytes_max != 0.0 && self.bytes > self.bytes_max) || interpreter.bytecode.bytecode_len() == 0
    }

    pub fn enter_frame(&mut self) {
        self.refunds.push(self.refund);
    }
    pub fn leave_frame(&mut self, succeeded: bool) {
        let before = self.refunds.pop().unwrap_or_default();
        if !succeeded {
            self.refund = before;
        }
    }

    pub fn step<DB: Database>(&mut self, interpreter: &Interpreter, context: &mut Ctx<DB>) {
        self.pc = interpreter.bytecode.pc();
        self.opcode = interpreter.bytecode.opcode();
        self.gas = interpreter.gas.remaining();
        self.state_gas = interpreter.gas.state_gas_spilled();
        self.depth = context.journaled_state.depth;
        self.stack_items = interpreter.stack.len();
        self.operands = core::array::from_fn(|at| interpreter.stack.data().iter().rev().nth(at).copied().unwrap_or_default());
        self.memory_words = (interpreter.memory.size() / 32) as u64;
        let (contract, [first, second, ..]) = (interpreter.input.target_address(), self.operands);
        match self.opcode {
            SSTORE => self.sstore_cost = sstore_cost(contract, first, second, context),
            0xf1 | 0xf2 | 0xf4 | 0xfa => self.target = Target::before(second, contract, context),
            0xff => self.target = Target::before(first, contract, context),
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
            put_list(out, memory.chunks(32), |out, word| put_word(out, word));
            out.push(b']');
        }
        if self.kinds & STORAGE != 0 && matches!(self.opcode, SLOAD | SSTORE) {
            self.put_storage(interpreter, context);
        }
    }

    /// Writes all slots of the contract that were read or written so far, including the one that this instruction
    /// accesses.
    fn put_storage<DB: Database>(&mut self, interpreter: &Interpreter, context: &mut Ctx<DB>) {
        let (contract, stack) = (interpreter.input.target_address(), interpreter.stack.data().as_slice());
        let (slot, value) = match (self.opcode, stack) {
            (SSTORE, [.., value, slot]) => (*slot, *value),
            (SLOAD, [.., slot]) => (*slot, present_value(context, contract, *slot)),
            _ => return,
        };
        let slots = self.storage.entry(contract).or_default();
        slots.insert(slot, value);
        self.state.extend_from_slice(b",\"storage\":{");
        put_list(&mut self.state, slots.iter(), |out, (slot, value)| {
            put_word(out, &slot.to_be_bytes::<32>());
            out.push(b':');
            put_word(out, &value.to_be_bytes::<32>());
        });
        self.state.push(b'}');
    }

    pub fn step_end<DB: Database>(&mut self, interpreter: &mut Interpreter, context: &mut Ctx<DB>, out: &mut Vec<u8>) {
        let result = interpreter.bytecode.instruction_result();
        if !result.is_some_and(InstructionResult::is_halt) {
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
        put_opcode_name(out, self.opcode);
        let (cost, error) = self.outcome(interpreter, result, context);
        write_text(out, format_args!("\",\"gas\":{},\"gasCost\":{},\"depth\":{}", self.gas, cost, self.depth));
        if let Some(text) = error {
            write_text(out, format_args!(",\"error\":\"{text}\""));
        }
        out.extend_from_slice(&self.state);
        if self.refund > 0 {
            write_text(out, format_args!(",\"refund\":{}", self.refund));
        }
        out.push(b'}');
        self.bytes += (out.len() - start) as f64;
    }

    pub fn cost<DB: Database>(
        &self,
        interpreter: &mut Interpreter,
        result: Option<InstructionResult>,
        context: &mut Ctx<DB>,
    ) -> u64 {
        self.outcome(interpreter, result, context).0
    }

    /// Returns the step's cost and error. geth includes the forwarded gas in the cost of a call, but not in that of a
    /// create. An opcode that is undefined in the fork costs nothing.
    fn outcome<DB: Database>(
        &self,
        interpreter: &mut Interpreter,
        result: Option<InstructionResult>,
        context: &mut Ctx<DB>,
    ) -> CostAndError {
        let for_state = interpreter.gas.state_gas_spilled().wrapping_sub(self.state_gas);
        let charged = self.gas.wrapping_sub(interpreter.gas.remaining()).wrapping_sub(for_state);
        match (result, interpreter.bytecode.action()) {
            (Some(result), _) if is_undefined(result) => (0, None),
            (Some(result), _) if result.is_halt() => self.failure(interpreter, result, context).unwrap_or((charged, None)),
            (_, Some(InterpreterAction::NewFrame(FrameInput::Create(inputs)))) => (charged - inputs.gas_limit(), None),
            _ => (charged, None),
        }
    }

    /// Returns geth's cost and error for an instruction that halted, or `None` if revm charged what geth reports. geth
    /// logs an error only if the instruction failed before it started to execute.
    fn failure<DB: Database>(
        &self,
        interpreter: &Interpreter,
        result: InstructionResult,
        context: &mut Ctx<DB>,
    ) -> Option<CostAndError> {
        use InstructionResult::*;
        let failed = FailedInstruction {
            opcode: self.opcode,
            constant_gas: self.costs[self.opcode as usize].into(),
            gas: self.gas,
            operands: self.operands,
            memory_words: self.memory_words,
            is_static: interpreter.runtime_flag.is_static(),
            contract: interpreter.input.target_address(),
            sstore_cost: self.sstore_cost,
            target: self.target,
        };
        let constant_gas = failed.constant_gas(context);
        let may_have_started = match result {
            // Go's JSON encoder escapes `(0 <=> 1)` like this. geth checks the stack before it charges gas, and revm
            // after.
            _ if self.stack_items < self.operand_count() => {
                return Some((
                    constant_gas,
                    Some(format!("stack underflow ({} \\u003c=\\u003e {})", self.stack_items, self.operand_count())),
                ))
            }
            // revm also reports StackOverflow for a DUPN that reaches below the stack, which geth detects during
            // execution.
            _ if self.stack_items == STACK_ITEMS_MAX && (result == StackOverflow || self.opcode == DUPN) => {
                return Some((constant_gas, Some(format!("stack limit reached {} ({})", self.stack_items, STACK_ITEMS_MAX - 1))))
            }
            ReentrancySentryOOG => return Some((constant_gas, Some("out of gas: not enough gas for reentrancy sentry".into()))),
            // geth detects these after it has charged the cost. A create also pays its state gas later (EIP-8037).
            OutOfOffset | StateChangeDuringStaticCall => true,
            OutOfGas => matches!(self.opcode, 0xf0 | 0xf5),
            MemoryOOG | MemoryLimitOOG | InvalidOperandOOG | CallNotAllowedInsideStatic | CreateInitCodeSizeLimit => false,
            _ => return None,
        };
        let (cost, error) = failed.cost(context);
        let has_started = may_have_started && cost <= self.gas;
        Some((cost, error.or_else(|| (!has_started).then(|| OUT_OF_GAS.into()))))
    }

    /// Returns the stack height that the opcode requires. For the EIP-8024 opcodes, this is the minimum that geth
    /// checks before it reads the immediate.
    fn operand_count(&self) -> usize {
        match self.opcode {
            DUPN => 1,
            SWAPN | EXCHANGE => 2,
            opcode => OPCODE_INFO[opcode as usize].map(|info| info.inputs() as usize).unwrap_or_default(),
        }
    }
}

fn is_undefined(result: InstructionResult) -> bool {
    matches!(result, InstructionResult::OpcodeNotFound | InstructionResult::NotActivated | InstructionResult::InvalidFEOpcode)
}

/// Returns geth's name for an opcode that was planned for EOF and is not active in any fork.
fn eof_opcode_name(opcode: u8) -> Option<&'static str> {
    Some(match opcode {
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

fn present_value<DB: Database>(context: &mut Ctx<DB>, address: Address, key: U256) -> U256 {
    let account = context.journaled_state.inner.state.get(&address);
    match account.and_then(|account| account.storage.get(&key)) {
        Some(slot) => slot.present_value,
        None if account.is_some_and(|account| account.is_created()) => U256::ZERO,
        // If this read fails, it fails again in the instruction, which ends the execution.
        None => context.journaled_state.database.storage(address, key).unwrap_or_default(),
    }
}

/// Writes the name of an opcode as geth prints it.
pub fn put_opcode_name(out: &mut Vec<u8>, opcode: u8) {
    match OPCODE_INFO[opcode as usize].map(|info| info.name()).or_else(|| eof_opcode_name(opcode)) {
        Some(name) => out.extend_from_slice(name.as_bytes()),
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
    out.extend((0..digits).rev().map(|at| DIGITS[(word.as_limbs()[at / 16] >> (4 * (at % 16)) & 15) as usize]));
    out.push(b'"');
}
