//! Finds the error that geth reports for an instruction that halted. geth checks the stack, charges the
//! constant gas, calculates and charges the dynamic gas, and only then executes the instruction. revm makes the same
//! checks in another order, so the two differ if several would fail. Follows geth's core/vm/interpreter.go,
//! gas_table.go and operations_acl.go.
use crate::{instructions::Ctx, struct_logger::put_opcode_name};
use revm::{
    Database,
    bytecode::opcode::{
        CALL, CALLCODE, CALLDATACOPY, CODECOPY, CREATE, CREATE2, DELEGATECALL, DUPN, EXCHANGE, EXTCODECOPY, KECCAK256, LOG0,
        LOG4, MCOPY, MLOAD, MSTORE, MSTORE8, OPCODE_INFO, RETURN, RETURNDATACOPY, REVERT, SELFDESTRUCT, SSTORE, STATICCALL,
        SWAPN,
    },
    context_interface::Cfg,
    interpreter::{
        InstructionResult, Interpreter,
        interpreter_types::{MemoryTr, RuntimeFlag},
    },
    primitives::{Address, U256, hardfork::SpecId},
};

/// The largest memory size for which geth calculates a cost. Above it, geth reports a gas overflow.
const MEMORY_BYTES_MAX: u64 = 0x1f_ffff_ffe0;
const STACK_ITEMS_MAX: usize = 1024;

// The gas prices that geth's dynamic gas calculation uses, as named in its params/protocol_params.go.
const COPY_GAS: u64 = 3;
const LOG_GAS: u64 = 375;
const LOG_TOPIC_GAS: u64 = 375;
const LOG_DATA_GAS: u64 = 8;
const KECCAK256_WORD_GAS: u64 = 6;
const INIT_CODE_WORD_GAS: u64 = 2;
const MEMORY_GAS: u64 = 3;
const QUAD_COEFF_DIV: u64 = 512;
const WARM_STORAGE_READ_COST: u64 = 100;

pub const OUT_OF_GAS: &str = "out of gas";
const SIZE_OVERFLOW: &str = "gas uint64 overflow";
// geth wraps errors from the dynamic gas calculation in "out of gas".
pub const DYNAMIC_OUT_OF_GAS: &str = "out of gas: out of gas";
const DYNAMIC_OVERFLOW: &str = "out of gas: gas uint64 overflow";
const WRITE_PROTECTION: &str = "out of gas: write protection";

/// The result of one of geth's checks. An error is the content of a JSON string.
type Checked<T = ()> = Result<T, String>;

/// The stage at which geth fails an instruction that halts.
pub enum Failure {
    /// The opcode is not defined, or the instruction underflows or overflows the stack.
    Invalid,
    /// The instruction fails while its gas is calculated or charged.
    Unpaid,
    /// The instruction fails while it executes, after it has been charged this gas.
    Paid { gas: u64, state_gas: u64 },
}

/// The interpreter's state before an instruction, from which geth's checks can be repeated if the instruction fails.
pub struct FailedInstruction {
    pub opcode: u8,
    /// The code byte that follows the opcode (EIP-8024).
    pub immediate: u8,
    /// The static cost from revm's gas table.
    pub static_gas: u64,
    /// The gas remaining before the instruction.
    pub gas: u64,
    pub stack_items: usize,
    /// The top of the stack before the instruction ran, topmost first.
    pub operands: [U256; 7],
    pub memory_words: u64,
    pub is_static: bool,
    /// The additional cost of accessing the target of a call or SELFDESTRUCT, which is 0 if the target was warm.
    pub cold_cost: u64,
}

impl FailedInstruction {
    /// Describes an instruction that has paid its static cost, and whose operands are on the stack.
    pub fn new(opcode: u8, interpreter: &Interpreter) -> Self {
        Self {
            opcode,
            immediate: 0,
            static_gas: 0,
            gas: interpreter.gas.remaining(),
            stack_items: interpreter.stack.len(),
            operands: top_of_stack(interpreter),
            memory_words: (interpreter.memory.size() / 32) as u64,
            is_static: interpreter.runtime_flag.is_static(),
            cold_cost: 0,
        }
    }

    /// Returns geth's error as the content of a JSON string, given revm's reason for the halt.
    pub fn error<DB: Database>(&self, result: InstructionResult, context: &Ctx<DB>) -> String {
        use InstructionResult::*;
        if matches!(result, OpcodeNotFound | InvalidFEOpcode) || is_of_later_fork(self.opcode, context.cfg.spec) {
            return self.invalid_opcode();
        }

        if let Err(error) = self.check_stack().and_then(|()| self.check_gas(context)) {
            return error;
        }

        match result {
            InvalidJump => "invalid jump destination".into(),
            OutOfOffset => "return data out of bounds".into(),
            StateChangeDuringStaticCall => "write protection".into(),
            ReentrancySentryOOG => "out of gas: not enough gas for reentrancy sentry".into(),
            InvalidImmediateEncoding => format!("{} (operand: {:#04x})", self.invalid_opcode(), self.immediate),
            // Only the EIP-8024 instructions can pass the stack check and then reach below the stack.
            StackUnderflow | StackOverflow => self.underflow(self.stack_depth()),
            _ => OUT_OF_GAS.into(),
        }
    }

    /// Classifies the halt, given revm's reason for it.
    pub fn failure<DB: Database>(&self, result: InstructionResult, context: &Ctx<DB>) -> Failure {
        use InstructionResult::*;
        if matches!(result, OpcodeNotFound | InvalidFEOpcode | InvalidImmediateEncoding | StackUnderflow | StackOverflow)
            || is_of_later_fork(self.opcode, context.cfg.spec)
            || self.check_stack().is_err()
        {
            return Failure::Invalid;
        }

        match (self.check_gas(context), result) {
            (Ok(gas), InvalidJump | OutOfOffset | StateChangeDuringStaticCall) => Failure::Paid { gas, state_gas: 0 },
            // A creation is charged for the new account only while it executes (EIP-8037).
            (Ok(gas), OutOfGas) if matches!(self.opcode, CREATE | CREATE2) => {
                Failure::Paid { gas, state_gas: context.cfg.gas_params.create_state_gas() }
            }
            _ => Failure::Unpaid,
        }
    }

    fn invalid_opcode(&self) -> String {
        let mut name = Vec::new();
        put_opcode_name(&mut name, self.opcode);
        format!("invalid opcode: {}", String::from_utf8_lossy(&name))
    }

    /// Returns geth's message for a stack underflow. It contains `<=>`, escaped as Go's JSON encoder does.
    fn underflow(&self, required: usize) -> String {
        format!("stack underflow ({} \\u003c=\\u003e {required})", self.stack_items)
    }

    /// Checks for a stack underflow or overflow, as geth does before it charges any gas.
    fn check_stack(&self) -> Checked {
        let (inputs, outputs) = match self.opcode {
            // For the EIP-8024 instructions, geth checks only this minimum before it reads the immediate.
            DUPN => (1, 2),
            SWAPN | EXCHANGE => (2, 2),
            opcode => OPCODE_INFO[opcode as usize].map_or((0, 0), |info| (info.inputs().into(), info.outputs().into())),
        };

        if self.stack_items < inputs {
            return Err(self.underflow(inputs));
        }
        if self.stack_items - inputs + outputs > STACK_ITEMS_MAX {
            return Err(format!("stack limit reached {} ({})", self.stack_items, STACK_ITEMS_MAX - 1));
        }
        Ok(())
    }

    /// Returns the number of stack items that the instruction reaches. For DUPN, SWAPN and EXCHANGE, that number is
    /// encoded in the immediate (EIP-8024).
    pub fn stack_depth(&self) -> usize {
        match self.opcode {
            DUPN => decode_single(self.immediate),
            SWAPN => decode_single(self.immediate) + 1,
            EXCHANGE => decode_deeper_of_pair(self.immediate) + 1,
            opcode => OPCODE_INFO[opcode as usize].map_or(0, |info| info.inputs().into()),
        }
    }

    /// Charges the constant and then the dynamic gas, as geth does. Returns their sum, or geth's error. The sum may be
    /// only a lower bound (see `dynamic_gas`).
    pub fn check_gas<DB: Database>(&self, context: &Ctx<DB>) -> Checked<u64> {
        let after_constant = self.gas.checked_sub(self.constant_gas(context)).ok_or(OUT_OF_GAS)?;
        let after_dynamic = after_constant.checked_sub(self.dynamic_gas(after_constant, context)?).ok_or(OUT_OF_GAS)?;
        Ok(self.gas - after_dynamic)
    }

    /// Returns geth's `constantGas`, the part of the cost that geth charges first. revm's static cost differs from it for
    /// several instructions. This corrects the difference only where it can change the error message, that is, where a later
    /// check fails with something other than a plain "out of gas".
    fn constant_gas<DB: Database>(&self, context: &Ctx<DB>) -> u64 {
        match self.opcode {
            LOG0..=LOG4 => 0,
            EXTCODECOPY if is_enabled(SpecId::AMSTERDAM, context) => WARM_STORAGE_READ_COST,
            CREATE | CREATE2 => context.cfg.gas_params.create_cost(),
            SELFDESTRUCT if !is_enabled(SpecId::BERLIN, context) => 0,
            _ => self.static_gas,
        }
    }

    /// Returns the dynamic gas, or the error at which geth stops calculating it. `remaining` is the gas that is left after the
    /// constant gas.
    ///
    /// The amount is exact for an instruction that can still fail for another reason after paying it, such as a RETURNDATACOPY
    /// out of bounds. For an instruction that can then only run out of gas, it is a lower bound.
    fn dynamic_gas<DB: Database>(&self, remaining: u64, context: &Ctx<DB>) -> Checked<u64> {
        let [_, b, c, ..] = self.operands;
        let end = self.memory_end().ok_or(SIZE_OVERFLOW)?;
        match self.opcode {
            CALL | CALLCODE | DELEGATECALL | STATICCALL => return self.call(remaining, end, context),
            SSTORE | CREATE | CREATE2 | SELFDESTRUCT if self.is_static => return Err(WRITE_PROTECTION.into()),
            _ => {}
        }

        let memory = self.memory_cost(end)?;
        let other = match self.opcode {
            RETURNDATACOPY => COPY_GAS * words(c),
            LOG0..=LOG4 => LOG_GAS + LOG_TOPIC_GAS * u64::from(self.opcode - LOG0) + LOG_DATA_GAS * b.saturating_to::<u64>(),
            CREATE => init_code_cost(c, context)?,
            CREATE2 => init_code_cost(c, context)? + KECCAK256_WORD_GAS * words(c),
            SELFDESTRUCT if self.cold_cost > 0 && remaining < context.cfg.gas_params.selfdestruct_cold_cost() => {
                return Err(DYNAMIC_OUT_OF_GAS.into());
            }
            _ => 0,
        };
        Ok(memory + other)
    }

    /// Like `dynamic_gas`, for one of the four call instructions.
    fn call<DB: Database>(&self, remaining: u64, memory_end: u64, context: &Ctx<DB>) -> Checked<u64> {
        let [requested, _, value, ..] = self.operands;
        let has_value = matches!(self.opcode, CALL | CALLCODE) && !value.is_zero();
        let is_prague = is_enabled(SpecId::PRAGUE, context);

        // Reject a value transfer in a static call. Before Prague, geth first charges for the access to a cold target.
        let is_forbidden = self.opcode == CALL && has_value && self.is_static;
        let after_cold = remaining.checked_sub(self.cold_cost);
        if is_forbidden && (is_prague || after_cold.is_some()) {
            return Err(WRITE_PROTECTION.into());
        }

        let remaining = after_cold.ok_or(DYNAMIC_OUT_OF_GAS)?;
        let transfer_cost = if has_value { context.cfg.gas_params.transfer_value_cost() } else { 0 };
        let base = self.memory_cost(memory_end)? + transfer_cost;

        // Decide whether the gas runs out within the dynamic gas calculation, which changes the message. From Prague on, geth
        // charges each component there. Before Prague, only CALL checks its gas there, before it reads the target.
        if is_prague || (self.opcode == CALL && remaining < base) {
            return Err(DYNAMIC_OUT_OF_GAS.into());
        }
        if is_enabled(SpecId::TANGERINE, context) {
            return Ok(base);
        }

        // Before EIP-150, a call forwards all the gas that it requests.
        Ok(u64::try_from(requested).ok().and_then(|forwarded| base.checked_add(forwarded)).ok_or(DYNAMIC_OVERFLOW)?)
    }

    /// Returns the end offset of the memory that the instruction accesses, or `None` if it overflows 64 bits when
    /// rounded up to whole words.
    fn memory_end(&self) -> Option<u64> {
        let [a, b, c, d, e, f, g] = self.operands;
        match self.opcode {
            KECCAK256 | LOG0..=LOG4 | RETURN | REVERT => end_of(a, b),
            CALLDATACOPY | CODECOPY | RETURNDATACOPY => end_of(a, c),
            EXTCODECOPY => end_of(b, d),
            MLOAD | MSTORE => end_of(a, U256::from(32)),
            MSTORE8 => end_of(a, U256::from(1)),
            MCOPY => end_of(a.max(b), c),
            CREATE | CREATE2 => end_of(b, c),
            CALL | CALLCODE => Some(end_of(d, e)?.max(end_of(f, g)?)),
            DELEGATECALL | STATICCALL => Some(end_of(c, d)?.max(end_of(e, f)?)),
            _ => Some(0),
        }
    }

    /// Returns the cost of expanding the memory to `end` bytes.
    fn memory_cost(&self, end: u64) -> Checked<u64> {
        if end > MEMORY_BYTES_MAX {
            return Err(DYNAMIC_OVERFLOW.into());
        }

        let cost = |words: u64| MEMORY_GAS * words + words * words / QUAD_COEFF_DIV;
        Ok(cost(end.div_ceil(32)).saturating_sub(cost(self.memory_words)))
    }
}

/// Decodes the immediate of DUPN or SWAPN into a position on the stack (`decode_single` of EIP-8024).
fn decode_single(immediate: u8) -> usize {
    immediate.wrapping_add(145).into()
}

/// Decodes the immediate of EXCHANGE, and returns the deeper of its two positions (`decode_pair` of EIP-8024).
fn decode_deeper_of_pair(immediate: u8) -> usize {
    let pair = usize::from(immediate ^ 143);
    let row = pair / 16;
    let column = pair % 16;
    if row < column { column + 1 } else { 29 - row }
}

/// Returns true if the opcode is introduced by a fork after `spec`.
pub fn is_of_later_fork(opcode: u8, spec: SpecId) -> bool {
    use revm::bytecode::opcode::*;
    let introduced_in = match opcode {
        DELEGATECALL => SpecId::HOMESTEAD,
        RETURNDATASIZE | RETURNDATACOPY | STATICCALL | REVERT => SpecId::BYZANTIUM,
        SHL | SHR | SAR | EXTCODEHASH | CREATE2 => SpecId::PETERSBURG,
        CHAINID | SELFBALANCE => SpecId::ISTANBUL,
        BASEFEE => SpecId::LONDON,
        PUSH0 => SpecId::SHANGHAI,
        BLOBHASH | BLOBBASEFEE | TLOAD | TSTORE | MCOPY => SpecId::CANCUN,
        CLZ => SpecId::OSAKA,
        SLOTNUM | DUPN | SWAPN | EXCHANGE => SpecId::AMSTERDAM,
        _ => return false,
    };
    !spec.is_enabled_in(introduced_in)
}

fn is_enabled<DB: Database>(fork: SpecId, context: &Ctx<DB>) -> bool {
    context.cfg.spec.is_enabled_in(fork)
}

/// Returns the initcode cost (EIP-3860).
fn init_code_cost<DB: Database>(length: U256, context: &Ctx<DB>) -> Checked<u64> {
    if !is_enabled(SpecId::SHANGHAI, context) {
        return Ok(0);
    }

    let bytes = length.saturating_to::<u64>();
    let bytes_max = Cfg::max_initcode_size(&context.cfg) as u64;
    if bytes > bytes_max {
        return Err(format!("out of gas: max initcode size exceeded: code size {bytes} limit {bytes_max}"));
    }

    Ok(INIT_CODE_WORD_GAS * words(length))
}

/// Returns the end of a memory range, or 0 if it is empty. Returns `None` if the end overflows 64 bits when rounded up
/// to whole words.
fn end_of(offset: U256, length: U256) -> Option<u64> {
    if length.is_zero() {
        return Some(0);
    }
    u64::try_from(offset.checked_add(length)?).ok().filter(|end| end.checked_add(31).is_some())
}

/// Rounds a length up to words. Its memory cost must already have been checked for overflow.
fn words(length: U256) -> u64 {
    length.saturating_to::<u64>().div_ceil(32)
}

/// Returns the top seven words of the stack, topmost first, with zeros for those that are missing.
pub fn top_of_stack(interpreter: &Interpreter) -> [U256; 7] {
    core::array::from_fn(|at| interpreter.stack.data().iter().rev().nth(at).copied().unwrap_or_default())
}

/// Returns the additional cost of accessing the account in `word` if it is cold (EIP-2929), otherwise 0.
pub fn cold_account_cost<DB: Database>(word: U256, context: &Ctx<DB>) -> u64 {
    let address = Address::from_word(word.into());
    let journal = &context.journaled_state.inner;
    let is_loaded = journal.state.get(&address).is_some_and(|account| !account.is_cold_transaction_id(journal.transaction_id));

    if is_loaded || journal.warm_addresses.is_warm(&address) { 0 } else { context.cfg.gas_params.cold_account_additional_cost() }
}
