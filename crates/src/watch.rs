//! What a run does, recorded as it happens: its frames and logs, and the accounts and slots that it touched. The embedder gets the record
//! in pieces of whole events and may end the run at each, so no record is held here. A run that nobody watches never comes here.
use crate::{
    codec::{put_bytes, put_operands},
    host,
    instructions::{abort, Ctx},
    operands::{depends_on_operands, operands, IS_UNPAID},
    operations::Operations,
    precompiles::REFUSAL,
    rules::Terms,
    steps::Steps,
    touched::Touched,
};
use revm::{
    bytecode::opcode::{DUPN, EXCHANGE},
    context::{result::HaltReason, TxEnv},
    handler::FrameResult,
    interpreter::{
        instructions::GasTable,
        interpreter_types::{InputsTr, Jumps, LegacyBytecode, LoopControl},
        CallInputs, CallOutcome, CallScheme, CreateInputs, CreateOutcome, CreateScheme, FrameInput, InstructionResult, Interpreter,
        SuccessOrHalt,
    },
    primitives::{Address, Log, TxKind, U256},
    Database, Inspector,
};

/// What the embedder wants to know of a run.
pub struct Wanted {
    /// The flags below and those of steps.rs; 0: nothing.
    pub kinds: u32,
    /// The limit of the steps' text.
    pub steps_bytes_max: f64,
}

pub const FRAMES: u32 = 1;
pub const TOUCHED: u32 = 2;
/// The code of touched accounts too.
pub const CODES: u32 = 4;
/// Its instructions, as text (steps.rs). This goes with none of the others.
pub const STEPS: u32 = 8;
/// The effects of its instructions, as events with text (operations.rs).
pub const OPERATIONS: u32 = 256;

/// A piece is sent once it is this long.
const PIECE_BYTES: usize = 64 << 10;

/// The first byte of each event.
pub const ENTER: u8 = 1;
pub const EXIT: u8 = 2;
pub const LOG: u8 = 3;
pub const ACCOUNT: u8 = 4;
pub const TEXT: u8 = 5;

const SELFDESTRUCT: u8 = 0xff;

/// Events on their way to the embedder.
#[derive(Default)]
pub struct Record {
    pub bytes: Vec<u8>,
    refused: bool,
}
impl Record {
    /// After each event.
    pub fn end_event(&mut self) {
        if self.bytes.len() >= PIECE_BYTES {
            self.send();
        }
    }
    pub fn send(&mut self) {
        if !self.refused && !self.bytes.is_empty() {
            self.refused = host::record(&self.bytes);
        }
        self.bytes.clear();
    }
}

#[derive(Default)]
pub struct Watch {
    kinds: u32,
    record: Record,
    touched: Touched,
    steps: Steps,
    operations: Operations,
    has_begun: bool,
    /// The instruction at hand and the items on its stack: where a frame that fails has stopped.
    opcode: u8,
    immediate: u8,
    stack: u32,
    /// Of an instruction that has just ended its frame.
    operands: Vec<U256>,
    /// Whom a SELFDESTRUCT at hand pays, and how much.
    heir: Option<(Address, U256)>,
}

impl Watch {
    /// `costs` are those of the instructions.
    pub fn new(Wanted { kinds, steps_bytes_max }: Wanted, costs: &GasTable) -> Self {
        Self { kinds, steps: Steps::new(kinds, steps_bytes_max, costs), ..Default::default() }
    }

    /// What the transaction's authorizations have refunded before its code begins (EIP-7702).
    pub fn begin_with_refund(&mut self, gas: u64) {
        self.steps.refund = gas as i64;
    }

    /// The rest of the record, after a run and before its changes leave the journal.
    pub fn finish<DB: Database>(&mut self, context: &mut Ctx<DB>) -> Result<(), DB::Error> {
        if !self.has_begun {
            self.tell_unbegun(context);
        }
        self.tell_operations(1);
        let told = if self.kinds & TOUCHED != 0 {
            self.touched.write(context, &mut self.record, self.kinds & CODES != 0)
        } else {
            Ok(())
        };
        self.record.send();
        told
    }

    /// From Amsterdam on a transaction may run out of gas before its code begins (EIP-2780). geth tells its frame all the same.
    /// A deposit may fail there too.
    fn tell_unbegun<DB: Database>(&mut self, context: &mut Ctx<DB>) {
        let TxEnv { caller, kind, value, gas_limit, nonce, data, .. } = context.tx.clone();
        let (opcode, to) = match kind {
            TxKind::Call(to) => (0xf1, to),
            TxKind::Create => (0xf0, caller.create(nonce)),
        };
        if self.kinds & TOUCHED != 0 {
            self.touched.start(context, to);
        }
        if self.kinds & FRAMES != 0 {
            self.enter(opcode, caller, to, Some(value), gas_limit, &data);
            match context.chain.terms {
                Terms::Deposit(_) => self.put_exit(2, "FailedDeposit", gas_limit, &[]),
                _ => self.exit(InstructionResult::OutOfGas, gas_limit, &[]),
            }
        }
        if self.kinds & OPERATIONS != 0 {
            self.operations.enter_frame();
            self.operations.leave_frame();
        }
    }

    /// kind 5, n u32 text
    fn tell_operations(&mut self, bytes_min: usize) {
        if self.operations.text.len() < bytes_min {
            return;
        }
        self.record.bytes.push(TEXT);
        put_bytes(&mut self.record.bytes, &self.operations.text);
        self.operations.text.clear();
        self.record.end_event();
    }

    /// kind 1, opcode u8, from 20, to 20, has value u8, value 32, gas u64, n u32 input
    fn enter(&mut self, opcode: u8, from: Address, to: Address, value: Option<U256>, gas: u64, input: &[u8]) {
        let out = &mut self.record.bytes;
        out.extend_from_slice(&[ENTER, opcode]);
        out.extend_from_slice(from.as_slice());
        out.extend_from_slice(to.as_slice());
        out.push(value.is_some() as u8);
        out.extend_from_slice(&value.unwrap_or_default().to_be_bytes::<32>());
        out.extend_from_slice(&gas.to_le_bytes());
        put_bytes(out, input);
        self.record.end_event();
    }

    /// kind 2, status u8 (as of an outcome), gas used u64, n u32 reason, stopped at opcode u8 and immediate u8 with stack u32,
    /// n u8 × operand 32, n u32 output
    fn exit(&mut self, result: InstructionResult, gas_used: u64, output: &[u8]) {
        let (status, reason) = match SuccessOrHalt::<HaltReason>::from(result) {
            SuccessOrHalt::Success(_) => (0, String::new()),
            SuccessOrHalt::Revert => (1, String::new()),
            SuccessOrHalt::Halt(HaltReason::PrecompileError) => {
                (2, format!("PrecompileErrorWithContext({:?})", core::mem::take(REFUSAL.get())))
            }
            SuccessOrHalt::Halt(reason) => (2, format!("{reason:?}")),
            other => (2, format!("{other:?}")),
        };
        self.put_exit(status, &reason, gas_used, output);
    }

    fn put_exit(&mut self, status: u8, reason: &str, gas_used: u64, output: &[u8]) {
        let out = &mut self.record.bytes;
        out.extend_from_slice(&[EXIT, status]);
        out.extend_from_slice(&gas_used.to_le_bytes());
        put_bytes(out, reason.as_bytes());
        out.extend_from_slice(&[self.opcode, self.immediate]);
        out.extend_from_slice(&self.stack.to_le_bytes());
        put_operands(out, &core::mem::take(&mut self.operands));
        put_bytes(out, output);
        self.record.end_event();
    }

    fn leaves_by_selfdestruct(&mut self, contract: Address) {
        let Some((heir, balance)) = self.heir.take() else { return };
        self.enter(SELFDESTRUCT, contract, heir, Some(balance), 0, &[]);
        self.exit(InstructionResult::SelfDestruct, 0, &[]);
    }
}

impl<DB: Database> Inspector<Ctx<DB>> for Watch {
    fn frame_start(&mut self, _context: &mut Ctx<DB>, _input: &mut FrameInput) -> Option<FrameResult> {
        self.has_begun = true;
        self.steps.enter_frame();
        if self.kinds & OPERATIONS != 0 {
            self.operations.enter_frame();
        }
        None
    }

    fn step(&mut self, interpreter: &mut Interpreter, context: &mut Ctx<DB>) {
        if self.record.refused {
            interpreter.halt(abort(context));
            return;
        }
        *IS_UNPAID.get() = interpreter.gas.remaining() < self.steps.costs[interpreter.bytecode.opcode() as usize].into();
        if self.kinds & STEPS != 0 {
            return self.steps.step(interpreter, context);
        }
        if self.kinds & OPERATIONS != 0 {
            self.steps.step(interpreter, context); // it knows the cost
            self.operations.step(interpreter);
        }
        self.opcode = interpreter.bytecode.opcode();
        if matches!(self.opcode, DUPN..=EXCHANGE) {
            self.immediate = interpreter.bytecode.bytecode_slice().get(interpreter.bytecode.pc() + 1).copied().unwrap_or(0);
        }
        self.stack = interpreter.stack.len() as u32;
        if self.kinds & TOUCHED != 0 {
            self.touched.step(self.opcode, interpreter);
        }
        if self.opcode == SELFDESTRUCT {
            let own = context.journaled_state.state.get(&interpreter.input.target_address());
            let balance = own.map(|account| account.info.balance).unwrap_or_default();
            self.heir = interpreter.stack.data().last().map(|word| (Address::from_word((*word).into()), balance));
        }
    }

    fn step_end(&mut self, interpreter: &mut Interpreter, context: &mut Ctx<DB>) {
        if self.kinds & STEPS != 0 {
            self.steps.step_end(interpreter, context, &mut self.record.bytes);
            return self.record.end_event();
        }
        let result = interpreter.bytecode.instruction_result();
        if self.kinds & OPERATIONS != 0 {
            let cost = self.steps.cost(interpreter, result, context);
            self.operations.step_end(interpreter, cost);
            self.tell_operations(PIECE_BYTES);
        }
        if self.kinds & TOUCHED != 0 && !result.is_some_and(InstructionResult::is_halt) {
            self.touched.step_end(self.opcode, interpreter.input.target_address(), context);
        }
        let Some(result) = result.filter(|_| self.kinds & FRAMES != 0) else { return };
        // A creation may still fail for the size of what it returns.
        let returns_code = result == InstructionResult::Return && interpreter.input.bytecode_address().is_none();
        let halt = SuccessOrHalt::<HaltReason>::from(result).to_halt();
        if returns_code || halt.as_ref().is_some_and(depends_on_operands) {
            self.operands = operands(interpreter, self.opcode);
        }
        if result == InstructionResult::SelfDestruct {
            self.leaves_by_selfdestruct(interpreter.input.target_address());
        }
    }

    /// kind 3, address 20, n u8 × topic 32, n u32 data
    fn log(&mut self, _context: &mut Ctx<DB>, log: Log) {
        if self.kinds & FRAMES == 0 {
            return;
        }
        let out = &mut self.record.bytes;
        out.push(LOG);
        out.extend_from_slice(log.address.as_slice());
        out.push(log.data.topics().len() as u8);
        for topic in log.data.topics() {
            out.extend_from_slice(topic.as_slice());
        }
        put_bytes(out, &log.data.data);
        self.record.end_event();
    }

    fn call(&mut self, context: &mut Ctx<DB>, inputs: &mut CallInputs) -> Option<CallOutcome> {
        if self.kinds & TOUCHED != 0 && context.journaled_state.depth == 0 {
            self.touched.start(context, inputs.target_address);
        }
        if self.kinds & FRAMES != 0 {
            let (opcode, from, to, value) = match inputs.scheme {
                CallScheme::Call => (0xf1, inputs.caller, inputs.target_address, Some(inputs.value.get())),
                CallScheme::CallCode => (0xf2, inputs.target_address, inputs.bytecode_address, Some(inputs.value.get())),
                CallScheme::DelegateCall => (0xf4, inputs.target_address, inputs.bytecode_address, Some(inputs.value.get())),
                CallScheme::StaticCall => (0xfa, inputs.caller, inputs.target_address, None),
            };
            self.enter(opcode, from, to, value, inputs.gas_limit, &inputs.input.as_bytes(context));
        }
        None
    }

    fn create(&mut self, context: &mut Ctx<DB>, inputs: &mut CreateInputs) -> Option<CreateOutcome> {
        let creator = context.journaled_state.state.get(&inputs.caller());
        let address = inputs.created_address(creator.map(|account| account.info.nonce).unwrap_or_default());
        if self.kinds & TOUCHED != 0 {
            if context.journaled_state.depth == 0 {
                self.touched.start(context, address);
            }
            self.touched.create(address);
        }
        if self.kinds & FRAMES != 0 {
            let opcode = if matches!(inputs.scheme(), CreateScheme::Create2 { .. }) { 0xf5 } else { 0xf0 };
            self.enter(opcode, inputs.caller(), address, Some(inputs.value()), inputs.gas_limit(), inputs.init_code());
        }
        None
    }

    fn frame_end(&mut self, _context: &mut Ctx<DB>, _input: &FrameInput, result: &mut FrameResult) {
        // As in `write_outcome`.
        let overflows = matches!(result, FrameResult::Create(made) if made.result.is_ok() && made.address.is_none());
        let result = result.interpreter_result();
        self.steps.leave_frame(result.result.is_ok());
        if self.kinds & OPERATIONS != 0 {
            self.operations.leave_frame();
        }
        if self.kinds & FRAMES == 0 {
            return;
        }
        let gas = &result.gas;
        let left = match result.result {
            result if result.is_ok() => gas.remaining(),
            // The frame gets back what it has paid for state from its gas (EIP-8037).
            result if result.is_revert() => gas.remaining() + gas.state_gas_spilled(),
            _ => 0,
        };
        let ended = if overflows { InstructionResult::NonceOverflow } else { result.result };
        self.exit(ended, gas.limit() - left, &result.output);
    }
}
