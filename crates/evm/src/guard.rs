//! The guard of portable calls (docs/internals/portable-calls.md). It watches a *run*, one execution of such a call. It ends a
//! run that can never be portable, and records what any other run depends on.
//!
//! The *host*, the TypeScript code that embeds this EVM, checks that record against what the node has confirmed: the block's
//! call profile (its opcodes and prices), and *facts*. A fact states that one kind of call to a system account, such as one
//! function of one contract, behaves at the node as it does here.
use crate::{
    codec::put_bytes,
    execute::Evm,
    instructions::Ctx,
    precompiles::{BLAKE2F, IDENTITY, MODEXP},
};
use revm::{
    Database,
    bytecode::opcode::*,
    context_interface::cfg::gas_params::{GasId, GasParams},
    handler::{FrameResult, PrecompileProvider},
    interpreter::{
        CallInputs, FrameInput, InstructionContext, InstructionResult,
        instructions::{block_info, host, system, tx_info},
        interpreter::EthInterpreter,
        interpreter_types::{InputsTr, Jumps},
    },
    primitives::{Address, AddressSet, address},
    state::AccountInfo,
};
use std::collections::BTreeSet;

/// The deepest call that is allowed. The master has tested the node's EVM only up to a depth of 64.
const DEPTH_MAX: usize = 60;
/// The largest input of an expensive precompile, because chains limit that input differently. It is also the most that is
/// recorded of any call's input.
const INPUT_BYTES_MAX: usize = 4_096;
/// The most distinct calls to system accounts in one run. Each of them needs a fact.
const SYSTEM_CALLEES_MAX: usize = 2_048;
/// The size of the record beyond which only the first call to each ordinary account is recorded, with just its selector.
const RECORDED_BYTES_MAX: usize = 256 << 10;
/// The estimated memory of a recorded call, without its input.
const CALLEE_BYTES: usize = 64;
/// The size of a function selector.
const SELECTOR_BYTES: usize = 4;
/// The addresses that token lists use for ether or for no token, so that Multicalls often call them. No fork will put a
/// precompile at one of them. `src/ethereum/evm/portable/request.ts` has the same list.
const PLACEHOLDERS: [Address; 3] =
    [Address::ZERO, Address::repeat_byte(0xee), address!("000000000000000000000000000000000000dead")];

// Flags for what a run has done, in the order of `USAGE_FLAGS` in `src/ethereum/revm/usage.ts`.
const READS_GAS: u8 = 1;
const READS_FEES: u8 = 2;
const HALTS: u8 = 4;
const MOVES_VALUE: u8 = 8;
const CREATES: u8 = 16;
const INSPECTS_SYSTEM: u8 = 32;
const HAS_SYSTEM_SENDER: u8 = 64;

/// The reason why the guard has ended a run, by its name in `src/ethereum/revm/evm-values.ts`.
type Refusal = &'static str;
type OpContext<'a, DB> = InstructionContext<'a, Ctx<DB>, EthInterpreter>;

/// The set of opcodes that the node has confirmed, with one bit for each opcode, least significant first.
#[derive(Clone, Copy, PartialEq)]
pub struct Opcodes {
    bits: [u8; 32],
    /// True if the set includes every opcode that fast_path.rs runs itself. It bypasses revm's instruction table, which is
    /// where unconfirmed opcodes are rejected.
    pub allow_fast_path: bool,
}

impl Opcodes {
    pub fn new(bits: [u8; 32]) -> Self {
        let ranges = [ADD..=SIGNEXTEND, LT..=SAR, KECCAK256..=KECCAK256, CALLVALUE..=CALLDATASIZE, PUSH0..=SWAP16];
        let mut fast = ranges.into_iter().flatten().chain([RETURNDATASIZE, POP, MLOAD, MSTORE, JUMP, JUMPI, JUMPDEST]);
        let opcodes = Self { bits, allow_fast_path: false };
        Self { bits, allow_fast_path: fast.all(|opcode| opcodes.contains(opcode)) }
    }

    pub fn contains(&self, opcode: u8) -> bool {
        self.bits[usize::from(opcode / 8)] >> (opcode % 8) & 1 != 0
    }
}

/// Adjusts five of the fork's gas prices by the amounts that the node charges in addition. `differences` is in the order of
/// `PRICES` in `src/ethereum/evm/portable/probe.ts`.
pub fn add_to_prices(prices: &mut GasParams, differences: [i32; 5]) {
    let ids = [
        GasId::cold_account_additional_cost(),
        GasId::cold_storage_additional_cost(),
        GasId::cold_storage_cost(),
        GasId::sstore_set_without_load_cost(),
        GasId::sstore_reset_without_cold_load_cost(),
    ];

    let changed: Vec<_> =
        ids.into_iter().zip(differences).map(|(id, by)| (id, prices.get(id).saturating_add_signed(by.into()))).collect();
    prices.override_gas(changed);
}

/// The kind of an account, by whether a chain may treat it specially.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Ordinary,
    /// A system account with code, or one of the `PLACEHOLDERS`. The chain might run native code in place of the bytecode, so a
    /// call to it needs a fact.
    SystemWithCode,
    /// A system account without code. It may be a chain-specific precompile, or become one at an unannounced fork.
    SystemWithoutCode,
}

/// Classifies an account by its address and by its state before the run. It is a system account if its address has four
/// equal bytes in a row, or if it has code that no transaction has deployed, which leaves its nonce at 0 (EIP-161).
fn kind_of(address: &Address, account: &AccountInfo) -> Kind {
    let is_patterned = address.windows(4).any(|bytes| bytes[1..] == bytes[..3]);
    let has_code = !account.is_code_hash_empty_or_zero();

    match (is_patterned, has_code) {
        (true, true) => Kind::SystemWithCode,
        (true, false) if PLACEHOLDERS.contains(address) => Kind::SystemWithCode,
        (true, false) => Kind::SystemWithoutCode,
        (false, true) if account.nonce == 0 => Kind::SystemWithCode,
        (false, _) => Kind::Ordinary,
    }
}

/// Classifies an account that the run has referenced. An account that the run has created is ordinary.
fn classify<DB: Database>(context: &mut Ctx<DB>, address: Address) -> Kind {
    let journal = &mut context.journaled_state;
    match journal.inner.state.get_mut(&address) {
        Some(account) if account.is_created_locally() => Kind::Ordinary,
        Some(account) => kind_of(&address, account.original_info_mut()),
        // Read the account from the database. revm has not loaded it, because the instruction ran out of gas first.
        None => match journal.database.basic(address) {
            Ok(account) => kind_of(&address, &account.unwrap_or_default()),
            Err(_) => Kind::SystemWithCode,
        },
    }
}

/// One recorded call.
struct Callee {
    address: Address,
    /// For a system account, the key of the fact that the call needs: the address, followed by the selector or by the result of
    /// `precompile_key`. Empty for an ordinary account.
    key: Vec<u8>,
    /// The position of the call's input in `Usage::inputs`.
    input: core::ops::Range<usize>,
    /// The gas that the call has used, or 0 if it has halted.
    gas_used: u64,
    /// True if this call or an enclosing one has halted. A halt consumes all gas, which hides how much the call has used.
    is_hidden: bool,
}

/// A call frame that has started and not yet ended.
struct OpenFrame {
    /// The number of calls that had been recorded when the frame started.
    callees_before: usize,
    /// True if the frame's own call was recorded, in which case it is at index `callees_before`.
    is_recorded: bool,
}

/// What a guarded run has depended on so far.
#[derive(Default)]
pub struct Usage {
    pub refusal: Option<Refusal>,
    flags: u8,
    callees: Vec<Callee>,
    /// The inputs of all recorded calls, concatenated.
    inputs: Vec<u8>,
    /// The keys of the recorded calls to system accounts.
    keys: BTreeSet<Vec<u8>>,
    /// The accounts in which a frame has started.
    called: AddressSet,
    /// The system accounts that an instruction has accessed without starting a frame.
    inspected: AddressSet,
    /// The accounts in `inspected` that have no code in our state, and whose code an instruction has read.
    inspected_code: AddressSet,
    /// The open frames, outermost first.
    open: Vec<OpenFrame>,
}

/// Checks and records a call frame that is about to start.
#[inline(never)]
pub fn enter<DB: Database>(evm: &mut Evm<DB>, frame: &FrameInput) -> Result<(), Refusal> {
    let sender = evm.ctx.tx.caller;
    let is_outermost = evm.ctx.chain.usage.open.is_empty();
    if is_outermost && classify(&mut evm.ctx, sender) != Kind::Ordinary {
        evm.ctx.chain.usage.flags |= HAS_SYSTEM_SENDER;
    }

    let usage = &mut evm.ctx.chain.usage;
    usage.open.push(OpenFrame { callees_before: usage.callees.len(), is_recorded: false });
    if usage.open.len() > DEPTH_MAX {
        return Err("size");
    }

    let (payer, moves_value) = match frame {
        FrameInput::Call(call) => (call.caller, call.transfers_value()),
        FrameInput::Create(create) => (create.caller(), !create.value().is_zero()),
        FrameInput::Empty => return Ok(()),
    };
    if moves_value {
        usage.flags |= MOVES_VALUE;
    }
    // A transfer from the sender's own code depends on the fees, because they reduce the balance that it can spend.
    if moves_value && payer == sender && !is_outermost {
        usage.flags |= READS_FEES;
    }

    match frame {
        FrameInput::Call(call) => enter_call(evm, call, is_outermost),
        _ => {
            usage.flags |= CREATES;
            Ok(())
        }
    }
}

/// Checks and records the frame of a call. A call to a precompile or to a system account with code is recorded with the key of
/// the fact that it needs, and a call to an ordinary account without a key. The run is refused if the node might run native
/// code where our state has no bytecode.
fn enter_call<DB: Database>(evm: &mut Evm<DB>, call: &CallInputs, is_outermost: bool) -> Result<(), Refusal> {
    // Refuse a call to the coinbase, because BNB Smart Chain runs no frame there.
    let address = call.bytecode_address;
    if address == evm.ctx.block.beneficiary {
        return Err("no_code");
    }

    inspect_delegate(&mut evm.ctx, address);
    let kind = classify(&mut evm.ctx, address);
    let is_precompile = PrecompileProvider::<Ctx<DB>>::warm_addresses(&evm.precompiles).contains(&address);
    let Ctx { chain, local, .. } = &mut evm.ctx;
    let input = call.input.as_bytes_local(local);

    let key_end = match kind {
        _ if is_precompile => precompile_key(&address, &input)?,
        Kind::SystemWithCode => prefix(&input, SELECTOR_BYTES).to_vec(),
        Kind::SystemWithoutCode => return Err("no_code"),
        Kind::Ordinary => {
            // Refuse input for a recipient without code, because IoTeX runs native code at some ordinary addresses.
            if is_outermost && call.known_bytecode.1.is_empty() && !input.is_empty() {
                return Err("no_code");
            }

            chain.usage.record_ordinary(address, &input);
            return Ok(());
        }
    };
    chain.usage.record_system(address, [address.as_slice(), &key_end].concat(), &input)
}

/// Returns the part of a fact's key that distinguishes calls to a precompile whose prices may differ. For the four cheap
/// precompiles, ECRECOVER to IDENTITY, that is only whether the input is empty. For all later ones, it is the input's length
/// and the bytes on which the price depends.
fn precompile_key(address: &Address, input: &[u8]) -> Result<Vec<u8>, Refusal> {
    let number = u16::from_be_bytes([address[18], address[19]]);
    if number <= IDENTITY {
        return Ok(vec![input.is_empty().into()]);
    }
    if input.len() > INPUT_BYTES_MAX {
        return Err("size");
    }

    // The price of MODEXP depends on three lengths of 32 bytes, and that of BLAKE2F on its 4-byte number of rounds.
    let priced_bytes = match number {
        MODEXP => 96,
        BLAKE2F => 4,
        _ => 0,
    };
    Ok([&(input.len() as u16).to_be_bytes(), prefix(input, priced_bytes)].concat())
}

fn prefix(input: &[u8], bytes: usize) -> &[u8] {
    &input[..input.len().min(bytes)]
}

impl Usage {
    /// Records a call to a system account, unless one with the same key is recorded already. Each key needs one fact.
    fn record_system(&mut self, address: Address, key: Vec<u8>, input: &[u8]) -> Result<(), Refusal> {
        if self.keys.contains(&key) {
            return Ok(());
        }
        if self.keys.len() == SYSTEM_CALLEES_MAX {
            return Err("size");
        }

        self.keys.insert(key.clone());
        self.called.insert(address);
        self.record(address, key, prefix(input, INPUT_BYTES_MAX));
        Ok(())
    }

    /// Records a call to an ordinary account, although it needs no fact. A sample of the served calls is repeated at the node,
    /// and if a result differs, the host searches these records for the callee that caused the difference.
    fn record_ordinary(&mut self, address: Address, input: &[u8]) {
        let is_first = self.called.insert(address);
        if self.bytes() < RECORDED_BYTES_MAX {
            self.record(address, Vec::new(), prefix(input, INPUT_BYTES_MAX));
        } else if is_first {
            self.record(address, Vec::new(), prefix(input, SELECTOR_BYTES));
        }
    }

    fn record(&mut self, address: Address, key: Vec<u8>, input: &[u8]) {
        let start = self.inputs.len();
        self.inputs.extend_from_slice(input);
        self.callees.push(Callee { address, key, input: start..self.inputs.len(), gas_used: 0, is_hidden: false });

        if let Some(frame) = self.open.last_mut() {
            frame.is_recorded = true;
        }
    }

    /// Checks and records the end of the innermost frame.
    #[inline(never)]
    pub fn exit(&mut self, result: &FrameResult) -> Result<(), Refusal> {
        let has_halted = is_halt(result.instruction_result())?;
        let Some(frame) = self.open.pop() else { return Ok(()) };

        if has_halted {
            self.flags |= HALTS;
            self.callees[frame.callees_before..].iter_mut().for_each(|callee| callee.is_hidden = true);
        } else if frame.is_recorded {
            self.callees[frame.callees_before].gas_used = result.gas().limit().saturating_sub(result.gas().remaining());
        }

        if !self.open.is_empty() {
            return Ok(());
        }

        // The run has ended, so check the system accounts that it has *inspected*: accessed with an instruction such as BALANCE
        // or EXTCODESIZE. If it has also called such an account, that call's fact confirms the account's code hash and whether
        // it starts warm. If it has not, both are unconfirmed.
        if !self.inspected_code.is_subset(&self.called) {
            return Err("no_code");
        }
        if !self.inspected.is_subset(&self.called) {
            self.flags |= INSPECTS_SYSTEM;
        }
        Ok(())
    }

    /// Returns an estimate of the record's memory.
    pub fn bytes(&self) -> usize {
        self.inputs.len() + self.callees.len() * CALLEE_BYTES
    }

    /// Encodes the record for the host.
    ///
    /// Layout: flags u8, and then the system and the ordinary callees, each as n u32 bytes. A callee is n u32 key, gas used
    /// u64, is hidden u8, n u32 input. The key of an ordinary callee is its address.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.push(self.flags);

        for is_ordinary in [false, true] {
            // Write the callees after a placeholder for their length in bytes, which is filled in afterwards.
            let start = out.len() + 4;
            out.extend_from_slice(&[0; 4]);
            for callee in self.callees.iter().filter(|callee| callee.key.is_empty() == is_ordinary) {
                put_bytes(out, if is_ordinary { callee.address.as_slice() } else { &callee.key });
                out.extend_from_slice(&callee.gas_used.to_le_bytes());
                out.push(callee.is_hidden.into());
                put_bytes(out, &self.inputs[callee.input.clone()]);
            }

            let length = (out.len() - start) as u32;
            out[start - 4..start].copy_from_slice(&length.to_le_bytes());
        }
    }
}

/// Returns true if a frame has failed and lost all its gas. Refuses the run after any kind of failure that the master does not
/// test on the node's EVM, such as exceeding a size limit, which differs between chains.
fn is_halt(end: InstructionResult) -> Result<bool, Refusal> {
    use InstructionResult::*;
    match end {
        Stop | Return | Revert | OutOfFunds => Ok(false),
        OutOfGas | MemoryOOG | PrecompileOOG | InvalidOperandOOG | ReentrancySentryOOG => Ok(true),
        InvalidFEOpcode | InvalidJump | StackUnderflow | OutOfOffset => Ok(true),
        StateChangeDuringStaticCall | CallNotAllowedInsideStatic => Ok(true),
        OpcodeNotFound | NotActivated => Err("opcode"),
        _ => Err("halt"),
    }
}

/// Records that an instruction has accessed an account without starting a frame there.
pub fn inspect<DB: Database>(context: &mut Ctx<DB>, address: Address, opcode: u8) {
    // Do not record the sender: it is warm on every chain, and needs a separate fact if it is a system account.
    if address == context.tx.caller {
        if opcode == BALANCE {
            context.chain.usage.flags |= READS_FEES;
        }
        return;
    }

    let kind = classify(context, address);
    if kind == Kind::Ordinary {
        return;
    }

    let usage = &mut context.chain.usage;
    usage.inspected.insert(address);
    match opcode {
        // The balance may depend on the fees, because a chain may pay them to a system account before the run.
        BALANCE => usage.flags |= READS_FEES,
        EXTCODESIZE | EXTCODECOPY | EXTCODEHASH if kind == Kind::SystemWithoutCode => {
            usage.inspected_code.insert(address);
        }
        _ => (),
    }
}

/// Records that a call has read the code of the account to which its callee delegates, if there is one (EIP-7702).
pub fn inspect_delegate<DB: Database>(context: &mut Ctx<DB>, callee: Address) {
    let account = context.journaled_state.inner.state.get(&callee);
    if let Some(delegate) = account.and_then(|account| account.info.code.as_ref()?.eip7702_address()) {
        inspect(context, delegate, EXTCODECOPY);
    }
}

/// Runs GAS, and records that the run reads the remaining gas, unless a call instruction follows directly.
pub fn gas<DB: Database>(op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    if !matches!(op.interpreter.bytecode.opcode(), CALL | CALLCODE | DELEGATECALL | STATICCALL) {
        op.host.chain.usage.flags |= READS_GAS;
    }
    system::gas(op)
}

/// Runs GASPRICE, BASEFEE or SELFBALANCE, and records that the run depends on the call's fees. SELFBALANCE depends on them only
/// in the sender's own account.
pub fn read_fees<const OPCODE: u8, DB: Database>(op: OpContext<'_, DB>) -> Result<(), InstructionResult> {
    if OPCODE != SELFBALANCE || op.interpreter.input.target_address() == op.host.tx.caller {
        op.host.chain.usage.flags |= READS_FEES;
    }

    match OPCODE {
        GASPRICE => tx_info::gasprice(op),
        BASEFEE => block_info::basefee(op),
        _ => host::selfbalance(op),
    }
}
