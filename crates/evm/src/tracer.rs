//! The revm `Inspector` behind all tracing. It records call frames, logs and accessed state as binary events, and drives the
//! struct logger and `vmTrace`. Events are streamed in batches to the *host*, the TypeScript code that embeds this EVM. A trace
//! is therefore never held in memory here, and the host can abort the execution at any batch. Untraced executions bypass the
//! inspector.
use crate::{
    codec::{Status, put_bytes, put_operands},
    failed_instruction::{FailedInstruction, is_of_later_fork},
    geth_vm_trace::GethVmTrace,
    host,
    instance::instance,
    instructions::{Ctx, abort},
    opcode_usage::{OpcodeUsage, put_preimage},
    operands::{depends_on_operands, operands},
    rules::FeeMode,
    struct_logger::StructLogger,
    touched::{Touched, original_code},
    vm_trace::VmTrace,
};
use revm::{
    Database, Inspector,
    bytecode::opcode::{CALL, CALLCODE, CREATE, CREATE2, DELEGATECALL, DUPN, EXCHANGE, OPCODE_INFO, SELFDESTRUCT, STATICCALL},
    context::{TxEnv, result::HaltReason},
    context_interface::context::ContextError,
    handler::FrameResult,
    interpreter::{
        CallInputs, CallOutcome, CallScheme, CreateInputs, CreateOutcome, CreateScheme, FrameInput, InstructionResult,
        Interpreter, InterpreterAction, InterpreterResult, STACK_LIMIT, SuccessOrHalt,
        instructions::GasTable,
        interpreter_types::{InputsTr, Jumps, LegacyBytecode, LoopControl},
    },
    primitives::{Address, Bytes, Log, TxKind, U256, hardfork::SpecId},
};

/// Selects what to trace.
#[derive(Clone, Copy)]
pub struct TraceOptions {
    /// A bit set of the flags below and those in struct_logger.rs. 0 disables tracing.
    pub kinds: u32,
    /// The size limit of the struct logs, in bytes.
    pub steps_bytes_max: f64,
}

/// Call frames and logs.
pub const FRAMES: u32 = 1;
/// Accessed accounts and storage slots (touched.rs).
pub const TOUCHED: u32 = 2;
/// Includes the code of the accessed accounts.
pub const CODES: u32 = 4;
/// Struct logs as JSON (struct_logger.rs). Cannot be combined with the other flags here.
pub const STEPS: u32 = 8;
/// reth's `vmTrace` as JSON in `TEXT` events (vm_trace.rs).
pub const OPERATIONS: u32 = 256;
/// Includes the code of each frame in `vmTrace`.
pub const OPERATION_CODES: u32 = 512;
/// Reports the end of frames as revm does, and not as geth does. For example, a call instruction that lacks operands may run
/// out of gas in revm, where geth always reports the stack underflow. And a creation reports only code that was stored.
pub const REVM_HALTS: u32 = 1024;
/// Charges the sender no fees, and pays none to the beneficiary.
pub const NO_FEES: u32 = 2048;
/// The opcodes, slots and contracts that each frame uses (opcode_usage.rs). Needs `FRAMES`.
pub const OPCODES: u32 = 4096;
/// The inputs of KECCAK256 (opcode_usage.rs).
pub const PREIMAGES: u32 = 8192;
/// geth's `vmTrace` as JSON in `TEXT` events (geth_vm_trace.rs). Cannot be combined with `OPERATIONS`.
pub const GETH_OPERATIONS: u32 = 16384;

/// The size at which buffered events are sent to the host.
const CHUNK_BYTES: usize = 64 << 10;

/// The kinds of events. The first byte of each event is its kind.
pub const ENTER: u8 = 1;
pub const EXIT: u8 = 2;
pub const LOG: u8 = 3;
pub const ACCOUNT: u8 = 4;
pub const TEXT: u8 = 5;
/// A log that belongs to the frame that has just exited. Polygon (Bor) emits one for the fee, and for a transfer that runs no
/// code.
pub const LATE_LOG: u8 = 6;
pub const OPCODE_COUNT: u8 = 7;
pub const SLOT_ACCESS: u8 = 8;
pub const CODE_ACCESS: u8 = 9;
pub const CODE_SIZE: u8 = 10;
pub const PREIMAGE: u8 = 11;

/// Buffers encoded events until they are sent to the host.
#[derive(Default)]
pub struct EventBuffer {
    pub bytes: Vec<u8>,
    /// True once the host has requested an abort. Later events are dropped.
    aborted: bool,
}

impl EventBuffer {
    /// Marks the end of an event, and flushes the buffer if it is full.
    pub fn end_event(&mut self) {
        if self.bytes.len() >= CHUNK_BYTES {
            self.flush();
        }
    }

    pub fn flush(&mut self) {
        if !self.aborted && !self.bytes.is_empty() {
            self.aborted = host::record(&self.bytes);
        }
        self.bytes.clear();
    }
}

/// The gas of a frame and its subcalls.
#[derive(Default)]
struct GasUsed {
    /// The gas that the frame has consumed from its gas limit.
    total: u64,
    /// The part of `total` that paid for state gas (EIP-8037).
    spilled: u64,
    /// The frame's state gas, paid from its reservoir (the separate allowance for state gas) or from its gas limit. It is
    /// negative if the frame got more back than it spent.
    state: i64,
}

#[derive(Default)]
pub struct Tracer {
    kinds: u32,
    events: EventBuffer,

    touched: Touched,
    struct_logger: StructLogger,
    vm_trace: VmTrace,
    /// Writes its JSON to `vm_trace.text`, because the two forms of `vmTrace` are never combined.
    geth_vm_trace: GethVmTrace,
    opcode_usage: OpcodeUsage,

    /// True once any frame has started.
    has_frame: bool,
    /// The gas and the reservoir of a transaction that ran out of gas before its first frame.
    unstarted_gas: Option<(u64, u64)>,

    /// The current opcode, its immediate and the stack height, which are reported if the frame halts.
    opcode: u8,
    immediate: u8,
    stack: u32,
    /// The gas before the current instruction.
    gas: u64,
    /// geth's error for the instruction that has just ended its frame, if revm's reason does not determine it.
    error: Option<String>,
    /// The operands of the instruction that has just ended its frame.
    operands: Vec<U256>,
    /// The beneficiary and the amount of the current SELFDESTRUCT.
    beneficiary: Option<(Address, U256)>,
    /// The code that a creation has just returned, before Homestead. revm drops it if the gas does not cover storing it.
    returned_code: Option<Bytes>,
}

impl Tracer {
    /// Creates a tracer for one execution. `costs` holds the static gas cost of each opcode.
    pub fn new(TraceOptions { kinds, steps_bytes_max }: TraceOptions, costs: &GasTable) -> Self {
        Self { kinds, struct_logger: StructLogger::new(kinds, steps_bytes_max, costs), ..Default::default() }
    }

    /// Sets the refund that EIP-7702 authorizations earned before the first frame.
    pub fn set_initial_refund(&mut self, gas: u64) {
        self.struct_logger.refund = gas as i64;
    }

    /// Records the gas that was left when a charge before the first frame failed (EIP-2780). Later calls are ignored.
    pub fn set_unstarted_gas(&mut self, gas: u64, reservoir: u64) {
        self.unstarted_gas.get_or_insert((gas, reservoir));
    }

    pub fn has_frames(&self) -> bool {
        self.kinds & FRAMES != 0
    }

    /// Emits the remaining events. Call it after the execution, before the journal is committed or discarded.
    pub fn finish<DB: Database>(&mut self, context: &mut Ctx<DB>) -> Result<(), DB::Error> {
        if !self.has_frame {
            self.emit_unstarted_frame(context);
        }
        self.flush_vm_trace(1);

        if self.kinds & TOUCHED != 0 {
            // Return without flushing if a state read fails, because the buffer then ends with half an event.
            self.touched.write(context, &mut self.events, self.kinds & CODES != 0)?;
        }

        self.events.flush();
        Ok(())
    }

    /// Emits the outermost frame of a transaction that failed before that frame started, as geth does. This happens to failed
    /// deposits of the OP Stack, and from Amsterdam on to transactions that run out of gas that early (EIP-2780).
    fn emit_unstarted_frame<DB: Database>(&mut self, context: &mut Ctx<DB>) {
        let TxEnv { caller, kind, value, gas_limit, nonce, data, .. } = context.tx.clone();
        let (opcode, to) = match kind {
            TxKind::Call(to) => (CALL, to),
            TxKind::Create => (CREATE, caller.create(nonce)),
        };

        if self.kinds & TOUCHED != 0 {
            self.touched.start(context, to);
        }

        if self.kinds & FRAMES != 0 {
            let gas = self.unstarted_gas.filter(|_| self.kinds & REVM_HALTS == 0).unwrap_or((gas_limit, 0));
            self.enter(opcode, caller, to, Some(value), gas, &data);

            let used = GasUsed { total: gas_limit, ..Default::default() };
            match context.chain.fee_mode {
                FeeMode::Deposit(_) => self.put_exit(Status::Halt, "FailedDeposit", used, &[]),
                _ => self.exit(InstructionResult::OutOfGas, used, &[]),
            }
        }

        if self.kinds & OPERATIONS != 0 {
            self.vm_trace.enter_frame(false);
            self.vm_trace.leave_frame(&[]);
        }
        if self.kinds & GETH_OPERATIONS != 0 {
            self.geth_vm_trace.enter_frame();
            self.geth_vm_trace.leave_frame(false, &mut self.vm_trace.text);
        }
    }

    /// Emits the buffered `vmTrace` JSON if it has at least `bytes_min` bytes. Layout: kind 5, n u32 text.
    fn flush_vm_trace(&mut self, bytes_min: usize) {
        if self.vm_trace.text.len() < bytes_min {
            return;
        }

        self.events.bytes.push(TEXT);
        put_bytes(&mut self.events.bytes, &self.vm_trace.text);
        self.vm_trace.text.clear();
        self.events.end_event();
    }

    /// Emits an `ENTER` event. Layout: kind 1, opcode u8, from 20, to 20, has value u8, value 32, gas u64, state gas
    /// reservoir u64 (EIP-8037), n u32 input.
    fn enter(&mut self, opcode: u8, from: Address, to: Address, value: Option<U256>, (gas, reservoir): (u64, u64), input: &[u8]) {
        let out = &mut self.events.bytes;
        self.opcode_usage.flush(out);

        out.extend_from_slice(&[ENTER, opcode]);
        out.extend_from_slice(from.as_slice());
        out.extend_from_slice(to.as_slice());
        out.push(value.is_some() as u8);
        out.extend_from_slice(&value.unwrap_or_default().to_be_bytes::<32>());
        out.extend_from_slice(&gas.to_le_bytes());
        out.extend_from_slice(&reservoir.to_le_bytes());
        put_bytes(out, input);

        self.events.end_event();
    }

    /// Emits an `EXIT` event. Layout: kind 2, status u8 (`Status` in codec.rs), `GasUsed` 3 × 8, n u32 reason, last
    /// opcode u8, immediate u8, stack height u32, n u8 × operand 32, n u32 output.
    fn exit(&mut self, result: InstructionResult, gas_used: GasUsed, output: &[u8]) {
        let (status, reason) = match SuccessOrHalt::<HaltReason>::from(result) {
            SuccessOrHalt::Success(_) => (Status::Success, String::new()),
            SuccessOrHalt::Revert => (Status::Revert, String::new()),
            SuccessOrHalt::Halt(HaltReason::PrecompileError) => {
                (Status::Halt, format!("PrecompileErrorWithContext({:?})", core::mem::take(instance().precompile_error.get())))
            }
            SuccessOrHalt::Halt(reason) => (Status::Halt, self.error.take().unwrap_or_else(|| format!("{reason:?}"))),
            other => (Status::Halt, format!("{other:?}")),
        };
        self.put_exit(status, &reason, gas_used, output);
    }

    /// Like `exit`, with a given status and reason.
    fn put_exit(&mut self, status: Status, reason: &str, gas_used: GasUsed, output: &[u8]) {
        let out = &mut self.events.bytes;
        self.opcode_usage.flush(out);

        out.extend_from_slice(&[EXIT, status as u8]);
        for gas in [gas_used.total, gas_used.spilled, gas_used.state as u64] {
            out.extend_from_slice(&gas.to_le_bytes());
        }
        put_bytes(out, reason.as_bytes());

        out.extend_from_slice(&[self.opcode, self.immediate]);
        out.extend_from_slice(&self.stack.to_le_bytes());
        put_operands(out, &core::mem::take(&mut self.operands));
        put_bytes(out, output);

        self.events.end_event();
    }

    /// Emits a `LOG` or `LATE_LOG` event. Layout: kind u8, address 20, n u8 × topic 32, n u32 data.
    pub fn put_log(&mut self, event: u8, log: &Log) {
        if self.kinds & FRAMES == 0 {
            return;
        }

        let out = &mut self.events.bytes;
        out.push(event);
        out.extend_from_slice(log.address.as_slice());
        out.push(log.data.topics().len() as u8);
        for topic in log.data.topics() {
            out.extend_from_slice(topic.as_slice());
        }
        put_bytes(out, &log.data.data);

        self.events.end_event();
    }

    /// Records the next instruction's KECCAK256 preimage and its opcode usage, if they are traced.
    fn record_instruction<DB: Database>(&mut self, interpreter: &Interpreter, context: &mut Ctx<DB>) -> Result<(), DB::Error> {
        if self.kinds & PREIMAGES != 0 {
            put_preimage(interpreter, &mut self.events);
        }
        if self.kinds & OPCODES != 0 {
            self.opcode_usage.step(interpreter, context, &mut self.events)?;
        }
        Ok(())
    }

    /// Returns geth's error for a write in a static call, if that error arises while geth charges the gas. The operands are
    /// still on the stack, because revm rejects the write before it pops them.
    #[cold]
    fn gas_error_of_write<DB: Database>(&self, interpreter: &Interpreter, context: &Ctx<DB>) -> Option<String> {
        let static_gas = self.struct_logger.costs[self.opcode as usize].into();
        FailedInstruction { static_gas, gas: self.gas, ..FailedInstruction::new(self.opcode, interpreter) }
            .check_gas(context)
            .err()
    }

    /// Records the details that the `EXIT` event needs of an instruction which has ended its frame with `result`.
    #[inline]
    fn record_last_instruction<DB: Database>(
        &mut self,
        result: InstructionResult,
        interpreter: &mut Interpreter,
        context: &Ctx<DB>,
    ) {
        let follows_geth = self.kinds & REVM_HALTS == 0;

        // Before Homestead, keep the code that a creation returns, which revm drops if the gas does not cover storing it.
        let returns_code = result == InstructionResult::Return && interpreter.input.bytecode_address().is_none();
        if returns_code
            && follows_geth
            && !context.cfg.spec.is_enabled_in(SpecId::HOMESTEAD)
            && let Some(InterpreterAction::Return(returned)) = interpreter.bytecode.action()
        {
            self.returned_code = Some(returned.output.clone());
        }

        // Keep the operands if geth's error may depend on them. That includes a RETURN from a creation, which can still
        // fail on the size of the returned code.
        let halt = SuccessOrHalt::<HaltReason>::from(result).to_halt();
        if returns_code || halt.as_ref().is_some_and(depends_on_operands) {
            self.operands = operands(interpreter, self.opcode);
        }

        if result == InstructionResult::StateChangeDuringStaticCall && follows_geth {
            self.error = self.gas_error_of_write(interpreter, context);
        }

        // Report an inactive opcode or a stack overflow in place of a lack of gas, because geth checks both before it
        // charges the static gas, and revm afterwards.
        if result == InstructionResult::OutOfGas && follows_geth {
            let grows = OPCODE_INFO[self.opcode as usize].is_some_and(|info| info.io_diff() > 0);
            if is_of_later_fork(self.opcode, context.cfg.spec) {
                self.error = Some("NotActivated".into());
            } else if grows && self.stack as usize == STACK_LIMIT {
                self.error = Some("StackOverflow".into());
            }
        }

        if result == InstructionResult::SelfDestruct {
            self.emit_selfdestruct(interpreter.input.target_address());
        }
    }

    /// Emits the current SELFDESTRUCT as a frame of its own, as geth does.
    fn emit_selfdestruct(&mut self, contract: Address) {
        let Some((beneficiary, balance)) = self.beneficiary.take() else { return };
        self.enter(SELFDESTRUCT, contract, beneficiary, Some(balance), (0, 0), &[]);
        self.exit(InstructionResult::SelfDestruct, GasUsed::default(), &[]);
    }
}

/// Returns the address that a call instruction names.
fn callee(call: &CallInputs) -> Address {
    match call.scheme {
        CallScheme::Call | CallScheme::StaticCall => call.target_address,
        CallScheme::CallCode | CallScheme::DelegateCall => call.bytecode_address,
    }
}

/// Returns the failure that geth reports for code above the size limit. It first checks the code's first byte (EIP-3541)
/// and, before Amsterdam, the gas to store it.
fn oversized_code_halt<DB: Database>(created: &InterpreterResult, context: &Ctx<DB>) -> InstructionResult {
    let cfg = &context.cfg;
    let code = &created.output;
    if cfg.spec.is_enabled_in(SpecId::LONDON) && code.first() == Some(&0xef) {
        return InstructionResult::CreateContractStartingWithEF;
    }

    let checks_gas_first = !cfg.spec.is_enabled_in(SpecId::AMSTERDAM);
    if checks_gas_first && created.gas.remaining() < cfg.gas_params.code_deposit_cost(code.len()) {
        return InstructionResult::OutOfGas;
    }

    InstructionResult::CreateContractSizeLimit
}

impl<DB: Database> Inspector<Ctx<DB>> for Tracer {
    fn frame_start(&mut self, context: &mut Ctx<DB>, input: &mut FrameInput) -> Option<FrameResult> {
        self.has_frame = true;
        self.struct_logger.enter_frame();

        if self.kinds & OPERATIONS != 0 {
            // Parity omits inner calls to precompiles, unless they carry ether.
            let journal = &context.journaled_state;
            let is_hidden = matches!(input, FrameInput::Call(call) if journal.depth > 0
                && call.value.get().is_zero()
                && journal.warm_addresses.precompiles().contains(&callee(call)));
            self.vm_trace.enter_frame(is_hidden);
        }

        if self.kinds & GETH_OPERATIONS != 0 {
            self.geth_vm_trace.enter_frame();
        }
        None
    }

    fn step(&mut self, interpreter: &mut Interpreter, context: &mut Ctx<DB>) {
        if self.events.aborted {
            interpreter.halt(abort(context));
            return;
        }

        // Note whether the instruction cannot pay its static cost. It then pops no operands, so operands.rs must not look for
        // them above the top of the stack.
        let static_gas = self.struct_logger.costs[interpreter.bytecode.opcode() as usize].into();
        *instance().is_plain_out_of_gas.get() = interpreter.gas.remaining() < static_gas;

        if self.kinds & STEPS != 0 {
            return self.struct_logger.step(interpreter, context);
        }

        if self.kinds & OPERATIONS != 0 {
            self.vm_trace.step(interpreter);
        }
        if self.kinds & GETH_OPERATIONS != 0 {
            self.geth_vm_trace.step(interpreter, static_gas, &mut self.vm_trace.text);
        }

        // Skip a frame without code, in which revm runs a STOP and geth runs nothing.
        if self.kinds & (OPCODES | PREIMAGES) != 0
            && interpreter.bytecode.bytecode_len() > 0
            && let Err(error) = self.record_instruction(interpreter, context)
        {
            context.error = Err(ContextError::Db(error));
            return interpreter.halt(InstructionResult::FatalExternalError);
        }

        // Remember the state before the instruction, which is reported if the instruction ends its frame.
        self.opcode = interpreter.bytecode.opcode();
        if matches!(self.opcode, DUPN..=EXCHANGE) {
            self.immediate = interpreter.bytecode.bytecode_slice().get(interpreter.bytecode.pc() + 1).copied().unwrap_or(0);
        }
        self.stack = interpreter.stack.len() as u32;
        self.gas = interpreter.gas.remaining();

        if self.kinds & TOUCHED != 0 {
            self.touched.step(self.opcode, interpreter);
            if matches!(self.opcode, CREATE | CREATE2) && self.kinds & REVM_HALTS == 0 {
                self.touched.before_create(self.opcode, interpreter, context);
            }
        }

        if self.opcode == SELFDESTRUCT {
            let contract = context.journaled_state.state.get(&interpreter.input.target_address());
            let balance = contract.map(|account| account.info.balance).unwrap_or_default();
            self.beneficiary = interpreter.stack.data().last().map(|word| (Address::from_word((*word).into()), balance));
        }
    }

    fn step_end(&mut self, interpreter: &mut Interpreter, context: &mut Ctx<DB>) {
        if self.kinds & STEPS != 0 {
            self.struct_logger.step_end(interpreter, context, &mut self.events.bytes);
            return self.events.end_event();
        }

        let result = interpreter.bytecode.instruction_result();
        if self.kinds & OPERATIONS != 0 {
            self.vm_trace.step_end(interpreter);
            self.flush_vm_trace(CHUNK_BYTES);
        }
        if self.kinds & GETH_OPERATIONS != 0 {
            self.geth_vm_trace.step_end(interpreter, context, &mut self.vm_trace.text);
            self.flush_vm_trace(CHUNK_BYTES);
        }

        if self.kinds & TOUCHED != 0 {
            // Do not count an opcode of a later fork as halted. geth fails such an instruction only when it executes, so its
            // prestate already includes the account that the instruction references.
            let has_halted = result.is_some_and(InstructionResult::is_halt)
                && (self.kinds & REVM_HALTS != 0 || !is_of_later_fork(self.opcode, context.cfg.spec));
            if matches!(self.opcode, CREATE | CREATE2) {
                self.touched.after_create(has_halted, context);
            } else if !has_halted {
                self.touched.step_end(self.opcode, interpreter.input.target_address(), context);
            }
        }

        if let Some(result) = result.filter(|_| self.kinds & FRAMES != 0) {
            self.record_last_instruction(result, interpreter, context);
        }
    }

    fn log(&mut self, _context: &mut Ctx<DB>, log: Log) {
        self.put_log(LOG, &log);
    }

    fn call(&mut self, context: &mut Ctx<DB>, inputs: &mut CallInputs) -> Option<CallOutcome> {
        if self.kinds & TOUCHED != 0 && context.journaled_state.depth == 0 {
            self.touched.start(context, inputs.target_address);
        }

        if self.kinds & FRAMES != 0 {
            let (opcode, from, to, value) = match inputs.scheme {
                CallScheme::Call => (CALL, inputs.caller, inputs.target_address, Some(inputs.value.get())),
                CallScheme::CallCode => (CALLCODE, inputs.target_address, inputs.bytecode_address, Some(inputs.value.get())),
                CallScheme::DelegateCall => {
                    (DELEGATECALL, inputs.target_address, inputs.bytecode_address, Some(inputs.value.get()))
                }
                CallScheme::StaticCall => (STATICCALL, inputs.caller, inputs.target_address, None),
            };
            self.enter(opcode, from, to, value, (inputs.gas_limit, inputs.reservoir), &inputs.input.as_bytes(context));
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
            let opcode = if matches!(inputs.scheme(), CreateScheme::Create2 { .. }) { CREATE2 } else { CREATE };
            let gas = (inputs.gas_limit(), inputs.reservoir());
            self.enter(opcode, inputs.caller(), address, Some(inputs.value()), gas, inputs.init_code());
        }
        None
    }

    fn frame_end(&mut self, context: &mut Ctx<DB>, input: &FrameInput, result: &mut FrameResult) {
        // revm reports a nonce overflow as a success without an address (see `write_outcome`).
        let overflows = matches!(result, FrameResult::Create(created) if created.result.is_ok() && created.address.is_none());
        let result = result.interpreter_result();
        self.struct_logger.leave_frame(result.result.is_ok());

        if self.kinds & OPERATIONS != 0 {
            // Report the code that the frame's address had before the transaction, as reth does. A creation has such code only
            // if it collides with an existing contract.
            let address = match input {
                _ if self.kinds & OPERATION_CODES == 0 => None,
                FrameInput::Call(call) => Some(callee(call)),
                FrameInput::Create(create) if result.result == InstructionResult::CreateCollision => {
                    let creator = context.journaled_state.state.get(&create.caller());
                    Some(create.created_address(creator.map_or(0, |account| account.info.nonce.saturating_sub(1))))
                }
                _ => None,
            };
            let code = address.and_then(|address| original_code(context, address)).unwrap_or_default();
            self.vm_trace.leave_frame(code.original_byte_slice());
            self.flush_vm_trace(CHUNK_BYTES);
        }

        if self.kinds & GETH_OPERATIONS != 0 {
            let is_refused = overflows || matches!(result.result, InstructionResult::CallTooDeep | InstructionResult::OutOfFunds);
            self.geth_vm_trace.leave_frame(is_refused, &mut self.vm_trace.text);
        }

        if self.kinds & FRAMES == 0 {
            return;
        }

        let gas = &result.gas;
        let remaining = match result.result {
            result if result.is_ok() => gas.remaining(),
            // A reverted frame is refunded the state gas that it paid out of its regular gas (EIP-8037).
            result if result.is_revert() => gas.remaining() + gas.state_gas_spilled(),
            _ => 0,
        };
        let (spilled, state) = if result.result.is_ok() { (gas.state_gas_spilled(), gas.state_gas_spent()) } else { (0, 0) };
        let used = GasUsed { total: gas.limit() - remaining, spilled, state };

        // Before Homestead, a creation that cannot pay to store its code succeeds without code. Report the returned code
        // anyway, as geth does.
        if let Some(code) = self.returned_code.take().filter(|code| code.len() > result.output.len()) {
            return self.put_exit(Status::Success, "CodeNotStored", used, &code);
        }

        let status = match result.result {
            _ if overflows => InstructionResult::NonceOverflow,
            InstructionResult::CreateContractSizeLimit if self.kinds & REVM_HALTS == 0 => oversized_code_halt(result, context),
            status => status,
        };
        self.exit(status, used, &result.output);
    }
}
