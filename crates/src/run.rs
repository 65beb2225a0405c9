//! Calls and block sessions. An environment is set first; a call drops what it changed, a session keeps it until it is finished,
//! abandoned, or another is begun.
use crate::{
    codec::{
        put_bytes, read_credits, read_environment, read_system_calls, read_transaction, write_failure, write_outcome,
        Environment, Ran, Reader, Status, Stopped,
    },
    global::{input, output, Global},
    host::{report_panics, HostDb},
    instructions::{aborted, instructions, refill, single_steps, Ctx},
    operands::{depends_on_operands, operands},
    precompiles::Precompiles,
    rules::{handler, system_calls, Chain},
    watch::{Wanted, Watch, OPERATIONS, STEPS},
};
use alloy_rlp::encode_list;
use core::mem::take;
use revm::{
    context::{result::ExecutionResult, Context, FrameStack, JournalInner},
    context_interface::{journaled_state::account::JournaledAccountTr, ContextTr, JournalTr},
    database::{State, TransitionAccount},
    database_interface::DatabaseCommitExt,
    handler::{instructions::EthInstructions, EthFrame, Handler, SYSTEM_ADDRESS},
    inspector::InspectorHandler,
    interpreter::{
        interpreter::EthInterpreter,
        interpreter_types::{Jumps, LegacyBytecode},
    },
    primitives::{hardfork::SpecId, Address, Bytes, B256, KECCAK_EMPTY, U256},
    state::{
        bal::{Bal, BlockAccessIndex},
        AccountInfo, Bytecode,
    },
    Database, ExecuteCommitEvm, ExecuteEvm,
};

pub type Evm<DB> =
    revm::context::Evm<Ctx<DB>, Watch, EthInstructions<EthInterpreter, Ctx<DB>>, Precompiles, EthFrame<EthInterpreter>>;

static ENVIRONMENT: Global<Option<Environment>> = Global::new(None);
static CALL: Global<Option<Evm<HostDb>>> = Global::new(None);
static BLOCK: Global<Option<Evm<State<HostDb>>>> = Global::new(None);
/// The EVM of the last session that has ended. An old block has a session for each transaction.
static SPARE: Global<Option<Evm<State<HostDb>>>> = Global::new(None);

fn build<DB: Database>(db: DB, Environment { cfg, block, precompiles, rules }: Environment) -> Evm<DB> {
    let spec = cfg.spec;
    let mut context: Ctx<DB> = Context::new(db, spec);
    context.cfg = cfg;
    context.block = block;
    context.chain = Chain::of(rules.clone());
    context.journaled_state.set_spec_id(spec);
    Evm {
        ctx: context,
        inspector: Watch::default(),
        instruction: instructions(spec, rules.set),
        precompiles: Precompiles::new(spec, rules.precompiles, precompiles),
        frame_stack: FrameStack::new_prealloc(1),
    }
}

/// Puts an EVM into the environment, if it was built for the same fork and chain.
fn adapt<DB: Database>(evm: &mut Evm<DB>, Environment { cfg, block, precompiles, rules }: &Environment) -> bool {
    if evm.ctx.cfg.spec != cfg.spec || evm.ctx.chain.rules != *rules {
        return false;
    }
    evm.ctx.cfg = cfg.clone();
    evm.ctx.block = block.clone();
    evm.precompiles.change(precompiles.clone());
    true
}

/// Sets the block and the rules of the runs that follow.
#[no_mangle]
pub extern "C" fn set_env(length: usize) -> i32 {
    report_panics();
    let Ok(environment) = read_environment(input(length)) else { return Status::Malformed as i32 };
    let slot = CALL.get();
    if !slot.as_mut().is_some_and(|evm| adapt(evm, &environment)) {
        *slot = Some(build(HostDb, environment.clone()));
    }
    *ENVIRONMENT.get() = Some(environment);
    Status::Success as i32
}

/// One transaction whose changes are dropped; its outcome is the output. `kinds` says what is recorded of it
/// (watch.rs), 0 nothing; `steps_bytes_max` limits the text of its steps.
#[no_mangle]
pub extern "C" fn call(length: usize, kinds: u32, steps_bytes_max: f64) {
    run(CALL.get(), length, Wanted { kinds, steps_bytes_max }, |evm| drop(evm.finalize()));
}

/// Begins a block session in the environment, before its first transaction.
#[no_mangle]
pub extern "C" fn block_begin() -> i32 {
    let Some(environment) = ENVIRONMENT.get() else { return Status::Unready as i32 };
    block_abandon();
    let slot = BLOCK.get();
    *slot = SPARE.get().take();
    if !slot.as_mut().is_some_and(|evm| adapt(evm, environment)) {
        *slot = None;
    }
    let evm = slot
        .get_or_insert_with(|| build(State::builder().with_database(HostDb).with_bundle_update().build(), environment.clone()));
    let lists_access = environment.cfg.spec.is_enabled_in(SpecId::AMSTERDAM);
    evm.ctx.journaled_state.db_mut().bal_state.bal_builder = lists_access.then(Bal::new);
    Status::Success as i32
}

/// What follows has this index in the block's access list (EIP-7928): 0 before the transactions, then one each, then one more.
#[no_mangle]
pub extern "C" fn block_access_index(index: u32) -> i32 {
    let Some(evm) = BLOCK.get() else { return Status::Unready as i32 };
    evm.ctx.journaled_state.db_mut().set_bal_index(BlockAccessIndex::new(index.into()));
    Status::Success as i32
}

/// One transaction that is kept; its outcome is the output. What is recorded of it is said as to `call`.
#[no_mangle]
pub extern "C" fn block_tx(length: usize, kinds: u32, steps_bytes_max: f64) {
    run(BLOCK.get(), length, Wanted { kinds, steps_bytes_max }, |evm| {
        wrap_nonce(evm);
        evm.commit_inner();
    });
}

/// After the last nonce geth goes on from 0, which only simulations see: no real transaction may have the last one.
fn wrap_nonce<DB: Database>(evm: &mut Evm<DB>) {
    let Context { tx, journaled_state, .. } = &mut evm.ctx;
    let Some(caller) = journaled_state.state.get_mut(&tx.caller) else { return };
    if tx.kind.is_call() && caller.original_info().nonce == u64::MAX {
        caller.info.nonce = 0;
    }
}

/// `settle` takes what the run changed out of the journal; changes of a run that failed are dropped.
fn run<DB: Database>(evm: &mut Option<Evm<DB>>, length: usize, wanted: Wanted, settle: impl FnOnce(&mut Evm<DB>)) {
    let out = output();
    let Some(evm) = evm else { return write_failure(out, Status::Unready, "no environment is set, or no block is begun") };
    let Ok((transaction, terms)) = read_transaction(input(length)) else {
        return write_failure(out, Status::Malformed, "the transaction is not of its layout");
    };
    refill();
    // revm leaves a failed read of the code here if the fee's payment fails too, and would end this run with it.
    evm.ctx.error = Ok(());
    evm.ctx.tx = transaction;
    evm.ctx.chain.terms = terms;
    evm.ctx.chain.has_frame = false;
    let ran = if wanted.kinds == 0 { handler().run(evm) } else { watched(evm, wanted) };
    match ran {
        Ok(_) => settle(evm),
        Err(_) => drop(evm.finalize()),
    }
    let stopped = match &ran {
        Ok(ExecutionResult::Halt { reason, .. }) if evm.ctx.chain.has_frame => stopped(evm, depends_on_operands(reason)),
        _ => Stopped::default(),
    };
    write_outcome(out, &ran, aborted(), stopped);
}

fn watched<DB: Database>(evm: &mut Evm<DB>, wanted: Wanted) -> Ran<DB::Error> {
    if wanted.kinds & (STEPS | OPERATIONS) != 0 {
        single_steps();
    }
    evm.inspector = Watch::new(wanted, evm.instruction.gas_table());
    let ran = handler().inspect_run(evm)?;
    evm.inspector.finish(&mut evm.ctx)?;
    Ok(ran)
}

/// The outermost frame stays where it stopped until the next run.
fn stopped<DB: Database>(evm: &mut Evm<DB>, with_operands: bool) -> Stopped {
    let mut frame = evm.frame_stack.start_init();
    let interpreter = &mut frame.get(Default::default).interpreter;
    let next = interpreter.bytecode.pc();
    let byte = |at: usize| interpreter.bytecode.bytecode_slice().get(at).copied().unwrap_or(0);
    let (opcode, immediate, stack) = (next.checked_sub(1).map_or(0, byte), byte(next), interpreter.stack.len() as u32);
    Stopped { opcode, immediate, stack, operands: if with_operands { operands(interpreter, opcode) } else { Vec::new() } }
}

/// Calls by the system address, at least one; their outcome is the output.
#[no_mangle]
pub extern "C" fn block_system_call(length: usize) {
    let out = output();
    let Some(evm) = BLOCK.get() else { return write_failure(out, Status::Unready, "no block is begun") };
    let mut calls = read_system_calls(input(length)).unwrap_or_default();
    let Some(last) = calls.pop() else { return write_failure(out, Status::Malformed, "no call") };
    refill();
    evm.ctx.error = Ok(());
    let ran = system_calls(evm, calls, last);
    let mut changes = evm.ctx.journal_mut().finalize();
    if ran.is_ok() {
        // As every client does: the system address is not part of what changed.
        changes.remove(&SYSTEM_ADDRESS);
        evm.commit(changes);
    }
    write_outcome(out, &ran, aborted(), Stopped::default());
}

/// Withdrawals or rewards. Each account is credited once: the access list (EIP-7928) holds one change for an account and an index,
/// and revm loses that change if a zero credit follows.
#[no_mangle]
pub extern "C" fn block_credit(length: usize) -> i32 {
    let Some(evm) = BLOCK.get() else { return Status::Unready as i32 };
    let Ok(sums) = read_credits(input(length)) else { return Status::Malformed as i32 };
    match evm.ctx.journaled_state.db_mut().increment_balances(sums) {
        Ok(_) => Status::Success as i32,
        Err(_) => Status::Host as i32,
    }
}

/// address 20 -> nonce u64 | balance 32 | code hash 32, big-endian, as the output: an account as the session has it.
/// 1 found, 0 absent, <0 the host does not have it.
#[no_mangle]
pub extern "C" fn block_account() -> i32 {
    let out = output();
    let Some(evm) = BLOCK.get() else { return -1 };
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

/// address 20 | slot 32 -> its 32 bytes as the session has them, as the output. <0 the host does not have it.
#[no_mangle]
pub extern "C" fn block_slot() -> i32 {
    let out = output();
    let Some(evm) = BLOCK.get() else { return -1 };
    let mut reader = Reader(input(20 + 32));
    let (Ok(address), Ok(slot)) = (reader.address(), reader.u256()) else { return -1 };
    let state = evm.ctx.journaled_state.db_mut();
    let Ok(value) = state.basic(address).and_then(|_| state.storage(address, slot)) else { return -1 };
    out.extend_from_slice(&value.to_be_bytes::<32>());
    1
}

/// address 20 | code. A fork replaces the code of an account.
#[no_mangle]
pub extern "C" fn block_set_code(length: usize) -> i32 {
    let Some(evm) = BLOCK.get() else { return Status::Unready as i32 };
    let mut reader = Reader(input(length));
    let Ok(address) = reader.address() else { return Status::Malformed as i32 };
    let Ok(mut account) = evm.ctx.journaled_state.load_account_mut(address) else { return Status::Host as i32 };
    account.set_code_and_hash_slow(Bytecode::new_legacy(Bytes::copy_from_slice(reader.0)));
    evm.commit_inner();
    Status::Success as i32
}

/// Forgets the session.
#[no_mangle]
pub extern "C" fn block_abandon() {
    let Some(evm) = BLOCK.get() else { return };
    // A used journal has warm precompiles, which the system calls at the start of a block must not find.
    evm.ctx.journaled_state.inner = JournalInner::new();
    evm.ctx.journaled_state.set_spec_id(evm.ctx.cfg.spec);
    evm.inspector = Watch::default();
    evm.ctx.chain = Chain::of(take(&mut evm.ctx.chain.rules));
    // All fields are named, so that a new one of revm's cannot reach the next session unnoticed.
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
    *SPARE.get() = BLOCK.get().take();
}

/// Ends the session; what it changed, net, is the output:
/// n u32 × (address 20, flags u8, nonce u64, balance 32, code hash 32, n u32 × (key 32, value 32)), n u32 × (hash 32, n u32 code),
/// n u32 access list (RLP; no bytes before Amsterdam)
#[no_mangle]
pub extern "C" fn block_finish() -> i32 {
    let Some(evm) = BLOCK.get() else { return Status::Unready as i32 };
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

const EXISTS: u8 = 1;
/// Destroyed at the end of some transaction: the slots are all that are not zero after.
const WIPED: u8 = 2;
const EXISTED: u8 = 4;
/// Its existence, nonce, balance or code hash is another.
const CHANGED: u8 = 8;

/// The session's transitions are net already. revm's bundle would copy them, and build their reverts.
fn write_changes(out: &mut Vec<u8>, state: &State<HostDb>, clears_empty: bool) {
    let mut codes: Vec<(B256, Bytes)> = Vec::new();
    let mut count = 0u32;
    out.extend_from_slice(&count.to_le_bytes());
    for (address, account) in state.transition_state.iter().flat_map(|all| &all.transitions) {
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

/// False where nothing of it changed.
fn write_account(out: &mut Vec<u8>, address: &Address, account: &TransitionAccount, clears_empty: bool) -> bool {
    if account.info.is_none() && account.previous_info.is_none() {
        return false;
    }
    // EIP-161: an empty account does not exist.
    let exists = |info: &&AccountInfo| !(clears_empty && info.is_empty());
    let after = account.info.as_ref().filter(exists);
    let before = account.previous_info.as_ref().filter(exists);
    let wiped = account.status.was_destroyed();
    let slots: Vec<(&U256, U256)> = account
        .storage
        .iter()
        .filter(
            |(_, slot)| {
                if wiped {
                    !slot.present_value.is_zero()
                } else {
                    slot.previous_or_original_value != slot.present_value
                }
            },
        )
        .map(|(key, slot)| (key, slot.present_value))
        .collect();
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
    for (key, value) in slots {
        out.extend_from_slice(&key.to_be_bytes::<32>());
        out.extend_from_slice(&value.to_be_bytes::<32>());
    }
    true
}

/// The code that the account did not have before.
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
