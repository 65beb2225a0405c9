//! The exports with which the *host*, the TypeScript code that embeds this EVM, executes calls and blocks. The host first sets
//! an *environment*: the block's header fields and the chain's rules. A call discards its state changes. A *block session*
//! executes a block's transactions one by one, and accumulates their changes until it is finished, abandoned or replaced by a
//! new session.
//!
//! A running call regularly asks the host whether it may go on, and the host may then suspend it. A suspended call keeps its
//! own EVM, environment included, so that other calls can run on a new EVM until it is resumed.
use crate::{
    codec::{
        Environment, HaltContext, Reader, Status, put_bytes, read_credits, read_environment, read_system_calls, read_transaction,
        write_failure, write_outcome,
    },
    host::HostDb,
    instance::{input, instance, output},
    instructions::{Ctx, aborted, disable_fast_path, disable_operand_checks, instructions, reset_execution},
    operands::{depends_on_operands, operands},
    overrides,
    precompiles::Precompiles,
    rules::{Chain, FeeMode, Progress, Run, run_transaction, system_calls},
    touched::sorted,
    tracer::{GETH_OPERATIONS, NO_FEES, OPCODES, OPERATIONS, PREIMAGES, REVM_HALTS, STEPS, TraceOptions, Tracer},
};
use alloy_rlp::encode_list;
use core::mem::take;
use revm::{
    Database, ExecuteCommitEvm, ExecuteEvm,
    context::{
        Context, FrameStack, JournalInner, TxEnv,
        result::{EVMError, ExecutionResult},
    },
    context_interface::{ContextTr, JournalTr, journaled_state::account::JournaledAccountTr},
    database::{State, TransitionAccount, states::StorageSlot},
    handler::{EthFrame, SYSTEM_ADDRESS, instructions::EthInstructions},
    interpreter::{
        interpreter::EthInterpreter,
        interpreter_types::{Jumps, LegacyBytecode},
    },
    primitives::{Address, B256, Bytes, KECCAK_EMPTY, U256, hardfork::SpecId},
    state::{
        AccountInfo, Bytecode,
        bal::{Bal, BlockAccessIndex},
    },
};

pub type Evm<DB> =
    revm::context::Evm<Ctx<DB>, Tracer, EthInstructions<EthInterpreter, Ctx<DB>>, Precompiles, EthFrame<EthInterpreter>>;

/// A call that the host has suspended, with everything that is needed to resume it.
pub struct SuspendedCall {
    evm: Evm<HostDb>,
    progress: Progress,
    options: TraceOptions,
}

/// Builds an EVM that reads state from `db`.
fn build<DB: Database>(db: DB, Environment { cfg, block, precompiles, rules }: Environment) -> Evm<DB> {
    let spec = cfg.spec;
    let mut context: Ctx<DB> = Context::new(db, spec);
    context.cfg = cfg;
    context.block = block;
    context.chain = Chain::new(rules.clone());
    context.journaled_state.set_spec_id(spec);

    Evm {
        ctx: context,
        inspector: Tracer::default(),
        instruction: instructions(spec, &rules),
        precompiles: Precompiles::new(spec, rules.precompiles, precompiles),
        frame_stack: FrameStack::new_prealloc(1),
    }
}

/// Applies an environment to an existing EVM. Returns false if the EVM was built for another fork or other chain rules.
fn reconfigure<DB: Database>(evm: &mut Evm<DB>, Environment { cfg, block, precompiles, rules }: &Environment) -> bool {
    if evm.ctx.cfg.spec != cfg.spec || evm.ctx.chain.rules != *rules {
        return false;
    }

    evm.ctx.cfg = cfg.clone();
    evm.ctx.block = block.clone();
    evm.precompiles.set_overrides(precompiles.clone());
    true
}

/// Sets the block environment and the chain rules for subsequent executions.
#[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
pub extern "C-unwind" fn set_env(length: usize) -> i32 {
    #[cfg(target_family = "wasm")]
    crate::wasm::report_panics();
    let Ok(environment) = read_environment(input(length)) else { return Status::Malformed as i32 };

    let slot = instance().call.get();

    // Reuse the existing EVM if its fork and chain rules still apply.
    let is_reused = slot.as_mut().is_some_and(|evm| reconfigure(evm, &environment));
    if !is_reused {
        *slot = Some(build(HostDb { spec: environment.cfg.spec }, environment.clone()));
    }

    *instance().environment.get() = Some(environment);
    Status::Success as i32
}

/// Executes a transaction, discards its state changes and writes the outcome to the output buffer. `kinds` selects what
/// to trace (tracer.rs; 0 disables tracing), and `steps_bytes_max` limits the size of the struct logs.
///
/// Returns 0 if the call has ended. If the host has suspended the call, stores it under `id` and returns an estimate of its
/// memory in bytes.
#[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
pub extern "C-unwind" fn call(length: usize, kinds: u32, steps_bytes_max: f64, id: u32) -> usize {
    let Ok((transaction, fee_mode)) = read_transaction(input(length)) else {
        write_failure(output(), Status::Malformed, "malformed transaction");
        return 0;
    };
    let options = TraceOptions { kinds, steps_bytes_max };

    // Build a new EVM if a suspended call has taken the previous one.
    let slot = instance().call.get();
    if slot.is_none() {
        *slot = instance().environment.get().clone().map(|environment| build(HostDb { spec: environment.cfg.spec }, environment));
    }

    let Some(evm) = load(slot, transaction, fee_mode) else { return 0 };
    let Some(progress) = run(evm, None, options, discard) else { return 0 };
    slot.take().map_or(0, |evm| suspend(id, SuspendedCall { evm, progress, options }))
}

/// Continues a suspended call. The return value has the same meaning as that of `call`.
#[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
pub extern "C-unwind" fn call_resume(id: u32) -> usize {
    let Some(suspended) = instance().suspended.get().remove(&id) else {
        write_failure(output(), Status::Unready, "no such call is suspended");
        return 0;
    };

    let SuspendedCall { mut evm, progress, options } = *suspended;
    if let Some(progress) = run(&mut evm, Some(progress), options, discard) {
        return suspend(id, SuspendedCall { evm, progress, options });
    }

    // Keep the EVM for the next call, if the instance has none and this one fits the current environment.
    let is_reusable = instance().call.get().is_none()
        && instance().environment.get().as_ref().is_some_and(|environment| reconfigure(&mut evm, environment));
    if is_reusable {
        *instance().call.get() = Some(evm);
    }
    0
}

/// Frees a suspended call.
#[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
pub extern "C-unwind" fn call_abandon(id: u32) {
    instance().suspended.get().remove(&id);
}

/// Discards the state changes of the last execution.
fn discard(evm: &mut Evm<HostDb>) {
    drop(evm.finalize());
}

/// The memory of one call frame: a stack of 1,024 words of 32 bytes, and 1 KiB for the rest.
const FRAME_BYTES: usize = 33 << 10;
/// A generous estimate of the memory of one journal entry, with the account or slot that it refers to.
const JOURNAL_ENTRY_BYTES: usize = 256;

/// Stores a suspended call, and returns an estimate of its memory.
fn suspend(id: u32, call: SuspendedCall) -> usize {
    let Evm { ctx, frame_stack, .. } = &call.evm;
    let bytes = ctx.local.shared_memory_buffer.borrow().capacity()
        + ctx.tx.data.len()
        + ctx.chain.usage.bytes()
        + frame_stack.index().map_or(1, |top| top + 1) * FRAME_BYTES
        + ctx.journaled_state.inner.journal.len() * JOURNAL_ENTRY_BYTES;

    instance().suspended.get().insert(id, Box::new(call));
    bytes
}

/// Opens a block session in the current environment, discarding any open one.
#[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
pub extern "C-unwind" fn block_begin() -> i32 {
    let Some(environment) = instance().environment.get() else { return Status::Unready as i32 };
    block_abandon();

    // Reuse the EVM of the last session if its fork and chain rules still apply, and otherwise build a new one.
    let slot = instance().block.get();
    *slot = instance().spare.get().take();
    if !slot.as_mut().is_some_and(|evm| reconfigure(evm, environment)) {
        *slot = None;
    }
    let evm = slot.get_or_insert_with(|| {
        build(
            State::builder().with_database(HostDb { spec: environment.cfg.spec }).with_bundle_update().build(),
            environment.clone(),
        )
    });

    let builds_access_list = environment.cfg.spec.is_enabled_in(SpecId::AMSTERDAM);
    evm.ctx.journaled_state.db_mut().bal_state.bal_builder = builds_access_list.then(Bal::new);
    Status::Success as i32
}

/// Sets the block access index (EIP-7928) for subsequent changes: 0 before the transactions, 1 to n for the
/// transactions, and n + 1 after them.
#[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
pub extern "C-unwind" fn block_access_index(index: u32) -> i32 {
    let Some(evm) = instance().block.get() else { return Status::Unready as i32 };
    evm.ctx.journaled_state.db_mut().set_bal_index(BlockAccessIndex::new(index.into()));
    Status::Success as i32
}

/// Executes a transaction, commits it to the session and writes the outcome to the output buffer. The tracing
/// parameters are those of `call`.
#[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
pub extern "C-unwind" fn block_tx(length: usize, kinds: u32, steps_bytes_max: f64) {
    let Ok((transaction, fee_mode)) = read_transaction(input(length)) else {
        return write_failure(output(), Status::Malformed, "malformed transaction");
    };

    let Some(evm) = load(instance().block.get(), transaction, fee_mode) else { return };
    let suspended = run(evm, None, TraceOptions { kinds, steps_bytes_max }, |evm| {
        overrides::before_commit(evm);
        evm.commit_inner();
    });
    assert!(suspended.is_none(), "the host never suspends a block session");
}

/// Loads a transaction into the EVM, and returns the EVM. If there is no EVM, writes a failure to the output buffer and returns
/// `None`.
fn load<DB: Database>(evm: &mut Option<Evm<DB>>, transaction: TxEnv, fee_mode: FeeMode) -> Option<&mut Evm<DB>> {
    let Some(evm) = evm else {
        write_failure(output(), Status::Unready, "no environment is set, or no block session is open");
        return None;
    };

    // Clear any error that is left from the previous execution, because it would fail this one. revm leaves an error behind if
    // a code read fails and the fee payment then fails too (findings/revm-error-outlives-its-run.sh).
    evm.ctx.error = Ok(());

    evm.ctx.tx = transaction;
    evm.ctx.chain.fee_mode = fee_mode;
    evm.ctx.chain.has_frame = false;
    Some(evm)
}

/// Starts or resumes the EVM's transaction. Returns its progress if it is suspended, and otherwise writes its outcome.
/// `on_success` must commit or discard the journal's changes; after an error they are always discarded.
fn run<DB: Database>(
    evm: &mut Evm<DB>,
    resumed: Option<Progress>,
    options: TraceOptions,
    on_success: impl FnOnce(&mut Evm<DB>),
) -> Option<Progress> {
    reset_execution();

    // A portable call may run only the opcodes that the node has confirmed. The *fast path*, an optimised interpreter loop,
    // skips that check, so disable it unless all opcodes that it runs are confirmed.
    if evm.ctx.chain.rules.confirmed.is_some_and(|opcodes| !opcodes.allow_fast_path) {
        disable_fast_path();
    }

    let outcome = if options.kinds == 0 { run_transaction::<false, DB>(evm, resumed) } else { run_traced(evm, resumed, options) };
    let result = match outcome {
        Ok(Run::Suspended(progress)) => return Some(progress),
        Ok(Run::Finished(result)) => Ok(result),
        Err(error) => Err(error),
    };

    match result {
        Ok(_) => on_success(evm),
        Err(_) => drop(evm.finalize()),
    }

    // Record where the execution halted. A direct call to a precompile has no frame from which to read that.
    let halt_context = match &result {
        Ok(ExecutionResult::Halt { reason, .. }) if evm.ctx.chain.has_frame => halt_context(evm, depends_on_operands(reason)),
        _ => HaltContext::default(),
    };

    // Write the outcome. A portable call runs under a guard, which may have refused it, and which has recorded the calls and
    // features that its result depends on. Append that record, so that the host can check it.
    let out = output();
    let usage = take(&mut evm.ctx.chain.usage);
    match usage.refusal {
        Some(reason) => write_failure(out, Status::Refused, reason),
        None => write_outcome(out, &result, aborted(), halt_context),
    }
    if evm.ctx.chain.rules.confirmed.is_some() {
        usage.write(out);
    }

    None
}

/// Starts or resumes the EVM's transaction with a tracer, and emits the last trace events if the transaction finishes.
fn run_traced<DB: Database>(
    evm: &mut Evm<DB>,
    resumed: Option<Progress>,
    options: TraceOptions,
) -> Result<Run, EVMError<DB::Error>> {
    // A tracer that watches single instructions would miss those that the fast path runs.
    if options.kinds & (STEPS | OPERATIONS | GETH_OPERATIONS | OPCODES | PREIMAGES) != 0 {
        disable_fast_path();
    }
    if options.kinds & REVM_HALTS != 0 {
        disable_operand_checks();
    }

    let charges_no_fees = evm.ctx.cfg.disable_fee_charge;
    evm.ctx.cfg.disable_fee_charge |= options.kinds & NO_FEES != 0;
    if resumed.is_none() {
        evm.inspector = Tracer::new(options, evm.instruction.gas_table());
    }
    let run = run_transaction::<true, DB>(evm, resumed);
    evm.ctx.cfg.disable_fee_charge = charges_no_fees;

    if let Ok(Run::Finished(_)) = run {
        evm.inspector.finish(&mut evm.ctx)?;
    }
    run
}

/// Reads where the outermost frame halted. The frame remains on the frame stack until the next execution.
fn halt_context<DB: Database>(evm: &mut Evm<DB>, with_operands: bool) -> HaltContext {
    let mut frame = evm.frame_stack.start_init();
    let interpreter = &mut frame.get(Default::default).interpreter;
    let next = interpreter.bytecode.pc();
    let byte = |at: usize| interpreter.bytecode.bytecode_slice().get(at).copied().unwrap_or(0);

    // The program counter has already moved past the opcode that halted.
    let opcode = next.checked_sub(1).map_or(0, byte);
    let immediate = byte(next);
    let stack = interpreter.stack.len() as u32;
    let operands = if with_operands { operands(interpreter, opcode) } else { Vec::new() };
    HaltContext { opcode, immediate, stack, operands }
}

/// Executes one or more system calls, commits them to the session and writes the outcome to the output buffer.
#[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
pub extern "C-unwind" fn block_system_call(length: usize) {
    let out = output();
    let Some(evm) = instance().block.get() else { return write_failure(out, Status::Unready, "no block session is open") };
    let mut calls = read_system_calls(input(length)).unwrap_or_default();
    let Some(last) = calls.pop() else { return write_failure(out, Status::Malformed, "malformed or empty list of system calls") };

    reset_execution();
    evm.ctx.error = Ok(());
    let target = last.0;
    let result = system_calls(evm, calls, last);

    let mut changes = evm.ctx.journal_mut().finalize();
    if result.is_ok() {
        // As in all execution clients, the system address is excluded from the state changes.
        changes.remove(&SYSTEM_ADDRESS);
        // Do not let the call touch an empty target, which would delete it (EIP-161). In geth, a system call makes no value
        // transfer, and so touches nothing.
        if let Some(account) = changes.get_mut(&target).filter(|account| account.is_empty()) {
            account.unmark_touch();
        }
        evm.commit(changes);
    }

    write_outcome(out, &result, aborted(), HaltContext::default());
}

/// Credits withdrawals or block rewards. Each account is credited once, because the block access list (EIP-7928) holds
/// one change per account and index, and revm loses that change if a zero credit follows.
#[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
pub extern "C-unwind" fn block_credit(length: usize) -> i32 {
    let Some(evm) = instance().block.get() else { return Status::Unready as i32 };
    let Ok(sums) = read_credits(input(length)) else { return Status::Malformed as i32 };
    match overrides::credit_wrapping(evm.ctx.journaled_state.db_mut(), sums) {
        Ok(_) => Status::Success as i32,
        Err(_) => Status::Host as i32,
    }
}

/// Reads an account from the session: address 20 -> nonce u64 | balance 32 | code hash 32, big-endian. Returns 1 if
/// found, 0 if absent, <0 if the host cannot provide it.
#[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
pub extern "C-unwind" fn block_account() -> i32 {
    let out = output();
    let Some(evm) = instance().block.get() else { return -1 };

    match evm.ctx.journaled_state.db_mut().basic(Address::from_slice(input(20))) {
        Ok(Some(info)) => {
            out.extend_from_slice(&info.nonce.to_be_bytes());
            out.extend_from_slice(&info.balance.to_be_bytes::<32>());
            out.extend_from_slice(info.code_hash.as_slice());
            1
        }
        Ok(None) => 0,
        Err(_) => -1,
    }
}

/// Reads a storage slot from the session: address 20 | slot 32 -> value 32. Returns <0 if the host cannot provide it.
#[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
pub extern "C-unwind" fn block_slot() -> i32 {
    let out = output();
    let Some(evm) = instance().block.get() else { return -1 };
    let mut reader = Reader(input(20 + 32));
    let (Ok(address), Ok(slot)) = (reader.address(), reader.u256()) else { return -1 };

    let state = evm.ctx.journaled_state.db_mut();
    let Ok(value) = state.basic(address).and_then(|_| state.storage(address, slot)) else { return -1 };
    out.extend_from_slice(&value.to_be_bytes::<32>());
    1
}

/// Replaces the code of an account, for a fork's irregular state change. Input: address 20 | code.
#[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
pub extern "C-unwind" fn block_set_code(length: usize) -> i32 {
    let Some(evm) = instance().block.get() else { return Status::Unready as i32 };
    let mut reader = Reader(input(length));
    let Ok(address) = reader.address() else { return Status::Malformed as i32 };

    let Ok(mut account) = evm.ctx.journaled_state.load_account_mut(address) else { return Status::Host as i32 };
    account.set_code_and_hash_slow(Bytecode::new_legacy(Bytes::copy_from_slice(reader.0)));
    evm.commit_inner();
    Status::Success as i32
}

/// Closes the session and discards its changes.
#[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
pub extern "C-unwind" fn block_abandon() {
    let Some(evm) = instance().block.get() else { return };

    // Replace the journal, because a used one has warm precompiles, and these must be cold for the system calls at the start of
    // a block.
    evm.ctx.journaled_state.inner = JournalInner::new();
    evm.ctx.journaled_state.set_spec_id(evm.ctx.cfg.spec);
    evm.inspector = Tracer::default();
    evm.ctx.chain = Chain::new(take(&mut evm.ctx.chain.rules));

    // Clear the session's state. The pattern lists every field, so that one which revm adds later cannot leak into the next
    // session unnoticed.
    let State {
        cache,
        transition_state,
        block_hashes,
        bal_state,
        database: _,
        bundle_state: _,
        use_preloaded_bundle: _,
        state_hook: _,
    } = evm.ctx.journaled_state.db_mut();
    *cache = Default::default();
    *transition_state = Some(Default::default());
    *bal_state = Default::default();
    if block_hashes.iter().next().is_some() {
        *block_hashes = Default::default();
    }

    *instance().spare.get() = instance().block.get().take();
}

/// Closes the session and writes its net state changes to the output buffer.
///
/// Layout: n u32 × (address 20, flags u8, nonce u64, balance 32, code hash 32, n u32 × (key 32, value 32)), n u32 ×
/// (hash 32, n u32 code), n u32 block access list (RLP; empty before Amsterdam).
#[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
pub extern "C-unwind" fn block_finish() -> i32 {
    let Some(evm) = instance().block.get() else { return Status::Unready as i32 };
    let clears_empty = evm.ctx.cfg.spec.is_enabled_in(SpecId::SPURIOUS_DRAGON);
    let state = evm.ctx.journaled_state.db_mut();
    let access_list = state.take_built_alloy_bal();

    let out = output();
    write_changes(out, state, clears_empty);

    let mut encoded = Vec::new();
    if let Some(list) = access_list {
        encode_list(&list, &mut encoded);
    }
    put_bytes(out, &encoded);

    block_abandon();
    Status::Success as i32
}

// The flags of an account in the output of `block_finish`.
/// The account exists after the session.
const EXISTS: u8 = 1;
/// The account was destroyed by one of the transactions, so the listed slots are its entire non-zero storage.
const WIPED: u8 = 2;
/// The account existed before the session.
const EXISTED: u8 = 4;
/// The account's existence, nonce, balance or code hash changed.
const CHANGED: u8 = 8;

/// Encodes the changed accounts and their new code. Reads revm's transitions, which are already net changes, because building
/// its bundle state would copy them and also compute how to revert them.
fn write_changes(out: &mut Vec<u8>, state: &State<HostDb>, clears_empty: bool) {
    // Write the accounts after a placeholder for their count, which is filled in afterwards.
    let mut codes: Vec<(B256, Bytes)> = Vec::new();
    let mut count = 0u32;
    out.extend_from_slice(&count.to_le_bytes());
    for (address, account) in sorted(state.transition_state.iter().flat_map(|all| &all.transitions)) {
        if write_account(out, address, account, clears_empty) {
            count += 1;
            codes.extend(new_code(account, state));
        }
    }
    out[..4].copy_from_slice(&count.to_le_bytes());

    out.extend_from_slice(&(codes.len() as u32).to_le_bytes());
    for (hash, code) in codes {
        out.extend_from_slice(hash.as_slice());
        put_bytes(out, &code);
    }
}

/// Encodes one account. Writes nothing and returns false if the account is unchanged.
fn write_account(out: &mut Vec<u8>, address: &Address, account: &TransitionAccount, clears_empty: bool) -> bool {
    if account.info.is_none() && account.previous_info.is_none() {
        return false;
    }

    // Treat an empty account as absent in forks that clear empty accounts (EIP-161).
    let exists = |info: &&AccountInfo| !(clears_empty && info.is_empty());
    let after = account.info.as_ref().filter(exists);
    let before = account.previous_info.as_ref().filter(exists);

    // List the slots that have changed, or all non-zero slots if the storage was wiped.
    let wiped = account.status.was_destroyed();
    let is_listed = |slot: &StorageSlot| {
        let baseline = if wiped { U256::ZERO } else { slot.previous_or_original_value };
        slot.present_value != baseline
    };
    let slots: Vec<(&U256, U256)> =
        account.storage.iter().filter(|(_, slot)| is_listed(slot)).map(|(key, slot)| (key, slot.present_value)).collect();

    let fields = |info: &AccountInfo| (info.nonce, info.balance, info.code_hash);
    let changed = after.map(fields) != before.map(fields);
    if !changed && slots.is_empty() && !wiped {
        return false;
    }

    let info = after.cloned().unwrap_or_default();
    out.extend_from_slice(address.as_slice());
    let flag = |on: bool, flag: u8| if on { flag } else { 0 };
    out.push(flag(after.is_some(), EXISTS) | flag(wiped, WIPED) | flag(before.is_some(), EXISTED) | flag(changed, CHANGED));
    out.extend_from_slice(&info.nonce.to_le_bytes());
    out.extend_from_slice(&info.balance.to_be_bytes::<32>());
    out.extend_from_slice(info.code_hash.as_slice());

    out.extend_from_slice(&(slots.len() as u32).to_le_bytes());
    for (key, value) in sorted(slots) {
        out.extend_from_slice(&key.to_be_bytes::<32>());
        out.extend_from_slice(&value.to_be_bytes::<32>());
    }
    true
}

/// Returns the account's code if it changed in this session.
fn new_code(account: &TransitionAccount, state: &State<HostDb>) -> Option<(B256, Bytes)> {
    let after = account.info.as_ref()?;
    let hash = after.code_hash;
    let before = account.previous_info.as_ref().map(|info| info.code_hash);
    if hash == KECCAK_EMPTY || before == Some(hash) {
        return None;
    }

    let code = after.code.clone().or_else(|| state.cache.contracts.get(&hash).cloned())?;
    Some((hash, code.original_bytes()))
}
