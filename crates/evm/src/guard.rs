//! The guard of portable calls (docs/internals/portable-calls.md). It ends a run that leaves what the node has confirmed
//! for the block, and records what else the run depended on, which the host checks against its facts.
use crate::{codec::put_bytes, execute::Evm, instructions::Ctx};
use revm::{
    bytecode::opcode::*,
    context_interface::cfg::gas_params::{GasId, GasParams},
    handler::{FrameResult, PrecompileProvider},
    interpreter::{
        instructions::system, interpreter::EthInterpreter, interpreter_types::Jumps, FrameInput, InstructionContext,
        InstructionResult,
    },
    primitives::{Address, AddressSet},
    Database,
};
use std::collections::{BTreeMap, BTreeSet};

/// The probe confirms a depth of 64.
const DEPTH_MAX: usize = 60;
/// Chains limit the input of the expensive precompiles differently. A callee is also confirmed with at most so much.
const INPUT_BYTES_MAX: usize = 4_096;
/// Bounds the memory of the recorded inputs.
const CALLEES_MAX: usize = 2_048;

/// One bit for each confirmed opcode, least significant first.
#[derive(Clone, Copy, PartialEq)]
pub struct Opcodes {
    bits: [u8; 32],
    /// True if all opcodes of fast_path.rs are confirmed, because it does not consult the instruction table.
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

/// Adds what the node charges beyond the fork's prices, in the order of `PRICES` in `src/ethereum/evm/portable/probe.ts`.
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

/// The first call with one key.
struct Callee {
    input: Vec<u8>,
    gas_used: u64,
}

/// What a guarded run has depended on so far.
#[derive(Default)]
pub struct Usage {
    /// The condition that has failed, by its name in `src/ethereum/revm/evm-values.ts`.
    pub refusal: Option<&'static str>,
    pub inspected: BTreeSet<Address>,
    reads_gas: bool,
    creates: bool,
    /// Indexes into `callees`. A key is an address, followed by a selector or by the size of a precompile's input.
    keys: BTreeMap<Vec<u8>, usize>,
    callees: Vec<Callee>,
    /// For each open frame, its callee if that is the first with its key.
    open: Vec<Option<usize>>,
}

/// Checks and records a frame that is about to start.
#[inline(never)]
pub fn enter<DB: Database>(evm: &mut Evm<DB>, frame: &FrameInput) -> Result<(), &'static str> {
    let Ctx { chain, local, journaled_state, .. } = &mut evm.ctx;
    let usage = &mut chain.usage;
    usage.open.push(None);
    let call = match frame {
        _ if usage.open.len() > DEPTH_MAX => return Err("size"),
        FrameInput::Call(call) if !call.transfers_value() => call,
        FrameInput::Create(create) if create.value().is_zero() => {
            usage.creates = true;
            return Ok(());
        }
        _ => return Err("value"),
    };
    let (address, input) = (call.bytecode_address, call.input.as_bytes_local(local));
    let prefix = |bytes: usize| &input[..input.len().min(bytes)];
    let mut key = Vec::with_capacity(24);
    key.extend_from_slice(address.as_slice());
    if PrecompileProvider::<Ctx<DB>>::warm_addresses(&evm.precompiles).contains(&address) {
        match u16::from_be_bytes([address[18], address[19]]) {
            ..=4 => key.push(input.is_empty().into()),
            _ if input.len() > INPUT_BYTES_MAX => return Err("size"),
            // The price of MODEXP depends on three lengths, and that of BLAKE2F on its rounds.
            number => key.extend((input.len() as u16).to_be_bytes().iter().chain(prefix(match number {
                5 => 96,
                9 => 4,
                _ => 0,
            }))),
        }
    } else if journaled_state.state.get(&address).is_some_and(|account| account.is_created()) {
        return Ok(());
    } else if call.known_bytecode.1.is_empty() {
        return Err("no_code");
    } else {
        key.extend_from_slice(prefix(4));
    }
    let next = usage.callees.len();
    if *usage.keys.entry(key).or_insert(next) == next {
        usage.callees.push(Callee { input: prefix(INPUT_BYTES_MAX).to_vec(), gas_used: 0 });
        usage.open.last_mut().map(|open| open.insert(next));
    }
    if usage.callees.len() > CALLEES_MAX {
        return Err("size");
    }
    Ok(())
}

impl Usage {
    /// Checks and records the end of the innermost frame. `precompiles` are those of the fork.
    #[inline(never)]
    pub fn exit(&mut self, result: &FrameResult, precompiles: &AddressSet) -> Result<(), &'static str> {
        match result.instruction_result() {
            end if end.is_ok() || end == InstructionResult::Revert => (),
            InstructionResult::OpcodeNotFound | InstructionResult::NotActivated => return Err("opcode"),
            _ => return Err("halt"),
        }
        if let Some(Some(index)) = self.open.pop() {
            self.callees[index].gas_used = result.gas().limit().saturating_sub(result.gas().remaining());
        }
        // Chains differ in the accounts that are warm from the start. A callee's fact covers its own.
        let is_called =
            |at: &Address| self.keys.range(at.to_vec()..).next().is_some_and(|(key, _)| key.starts_with(at.as_slice()));
        let is_risky = |at: &Address| (self.reads_gas || precompiles.contains(at)) && !is_called(at);
        if self.open.is_empty() && self.inspected.iter().any(is_risky) {
            return Err("gas");
        }
        Ok(())
    }

    /// Estimates its memory.
    pub fn bytes(&self) -> usize {
        self.callees.iter().map(|callee| callee.input.len() + 256).sum()
    }

    /// Layout: reads gas u8, creates u8, n u32 × (n u32 key, gas used u64, n u32 input).
    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&[self.reads_gas.into(), self.creates.into()]);
        out.extend_from_slice(&(self.keys.len() as u32).to_le_bytes());
        for (key, index) in &self.keys {
            let Callee { input, gas_used } = &self.callees[*index];
            put_bytes(out, key);
            out.extend_from_slice(&gas_used.to_le_bytes());
            put_bytes(out, input);
        }
    }
}

/// GAS, which does not count as a read of the remaining gas if a call follows it.
pub fn gas<DB: Database>(op: InstructionContext<'_, Ctx<DB>, EthInterpreter>) -> Result<(), InstructionResult> {
    op.host.chain.usage.reads_gas |= !matches!(op.interpreter.bytecode.opcode(), CALL | CALLCODE | DELEGATECALL | STATICCALL);
    system::gas(op)
}
