//! Chain-specific rules that apply within a transaction. One revm `Handler` executes all transactions, and departs from mainnet
//! behaviour where the rule set requires it. The *host*, the TypeScript code that embeds this EVM, resolves the fork schedule
//! and supplies the parameters (`src/ethereum/chain/fork/rule-set.ts`).
//!
//! The handler also has its own loop over call frames, so that the host can suspend a long call and resume it later.
mod bor;
mod op_stack;

pub use bor::{precompile_gas as pip88_precompile_gas, reprice_storage as apply_pip88_storage_gas};
pub use op_stack::{Deposit, Surcharge};

use crate::{
    codec::TxResult,
    execute::Evm,
    guard::{self, Opcodes, Usage},
    instructions::{Ctx, consume_fuel, enter_frame, is_suspending},
    operands::run_frame,
    overrides,
    precompiles::PrecompileRule,
    tracer::{LATE_LOG, LOG},
};
use core::marker::PhantomData;
use revm::{
    Database,
    context::{
        Context, TxEnv,
        result::{EVMError, ExecutionResult, HaltReason},
    },
    context_interface::{Cfg, JournalTr, LocalContextTr, context::take_error, transaction::AuthorizationTr},
    handler::{EvmTr, FrameResult, Handler, ItemOrResult, SystemCallTx, execution, post_execution, pre_execution, validation},
    inspector::InspectorEvmTr,
    interpreter::{FrameInput, GasTracker, InitialAndFloorGas, interpreter_action::FrameInit},
    primitives::{Address, Bytes, U256, hardfork::SpecId},
    state::AccountStatus,
};

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum RuleSet {
    #[default]
    Ethereum,
    OpStack,
    Bor,
}

/// The chain-specific parameters in effect at one block.
#[derive(Clone, Default, PartialEq)]
pub struct ChainRules {
    pub set: RuleSet,
    /// The account that receives the base fee, or `None` if it is burnt.
    pub base_fee_recipient: Option<Address>,
    pub precompiles: Vec<PrecompileRule>,
    /// True if each system call on Polygon (Bor) begins with the access list and transient storage of a new transaction.
    pub resets_system_calls: bool,
    /// The opcodes that the node has confirmed, which are the only ones that a portable call may run. If this is set,
    /// executions are *guarded*: guard.rs records what each depends on, and ends one that cannot be portable.
    pub confirmed: Option<Opcodes>,
}

/// How the current transaction pays its fees.
#[derive(Clone, Copy, Default)]
pub enum FeeMode {
    #[default]
    Gas,
    GasAndSurcharge(Surcharge),
    Deposit(Deposit),
    /// A system call, which pays nothing.
    System,
}

/// The chain-specific part of revm's context: the rules, and our own state of the current execution.
#[derive(Default)]
pub struct Chain {
    pub rules: ChainRules,
    pub fee_mode: FeeMode,
    /// True if the current execution has created a frame. A direct call to a precompile creates none, so the frame
    /// stack still holds a frame from an earlier execution.
    pub has_frame: bool,
    /// What the guard of portable calls has recorded.
    pub usage: Usage,
    /// The access list and transient storage of the last execution, which a system call on Polygon may inherit.
    carried_state: bor::CarriedState,
}

impl Chain {
    /// Creates the chain context for an EVM that has not executed anything yet.
    pub fn new(rules: ChainRules) -> Self {
        Self { rules, ..Self::default() }
    }
}

type HandlerError<DB> = EVMError<<DB as Database>::Error>;

pub struct ChainHandler<DB>(PhantomData<DB>);

pub fn handler<DB>() -> ChainHandler<DB> {
    ChainHandler(PhantomData)
}

/// The gas accounting of a suspended transaction, which is needed to settle its gas once its last frame has ended.
pub struct Progress {
    initial: InitialAndFloorGas,
    gas: GasTracker,
    refund: i64,
}

/// The result of starting or resuming a transaction.
pub enum Run {
    Finished(ExecutionResult),
    Suspended(Progress),
}

/// Starts the EVM's transaction, or resumes it. Follows the steps of revm's `Handler::run`, which cannot be left halfway.
pub fn run_transaction<const TRACED: bool, DB: Database>(
    evm: &mut Evm<DB>,
    resumed: Option<Progress>,
) -> Result<Run, HandlerError<DB>> {
    run_steps::<TRACED, DB>(evm, resumed).or_else(|error| handler().catch_error(evm, error).map(Run::Finished))
}

fn run_steps<const TRACED: bool, DB: Database>(evm: &mut Evm<DB>, resumed: Option<Progress>) -> Result<Run, HandlerError<DB>> {
    let mut handler = handler();
    let is_resumed = resumed.is_some();
    let (mut progress, first) = match resumed {
        Some(progress) => (progress, None),
        None => prepare(evm)?,
    };

    // Run the frames. A new transaction without a first frame has already run out of gas.
    let mut result = if is_resumed || first.is_some() {
        let Some(mut result) = run_frames::<TRACED, DB>(evm, first)? else { return Ok(Run::Suspended(progress)) };
        handler.last_frame_result(evm, &mut result, &mut progress.gas)?;
        result
    } else {
        // No frame will tell the tracer how much gas the transaction had left, so do that here.
        evm.inspector.set_unstarted_gas(progress.gas.remaining(), progress.gas.reservoir());
        handler.runtime_oog_result(evm, &progress.initial, &mut progress.gas)?
    };

    // Settle the gas and pay the fees. On Polygon this emits a log, which the tracer must receive too.
    let logs = evm.ctx.journaled_state.logs().len();
    let gas = handler.post_execution(evm, &mut result, progress.initial, progress.refund)?;
    if TRACED && evm.ctx.chain.rules.set == RuleSet::Bor {
        trace_logs(evm, logs, LATE_LOG);
    }

    handler.execution_result(evm, result, gas).map(Run::Finished)
}

/// Passes the journal's logs from index `first` on to the tracer, which otherwise sees only the logs of LOG instructions.
fn trace_logs<DB: Database>(evm: &mut Evm<DB>, first: usize, event: u8) {
    for log in &evm.ctx.journaled_state.logs()[first..] {
        evm.inspector.put_log(event, log);
    }
}

/// Validates the transaction, charges the gas that is due before its code runs, and returns its first frame. The frame is
/// `None` if those charges have used up the gas (EIP-2780).
fn prepare<DB: Database>(evm: &mut Evm<DB>) -> Result<(Progress, Option<FrameInit>), HandlerError<DB>> {
    let mut handler = handler();
    let initial = handler.validate(evm)?;
    let mut gas = handler.tx_gas(evm, &initial);
    let Some(before) = handler.pre_execution(evm, &mut gas)? else { return Ok((Progress { initial, gas, refund: 0 }, None)) };

    let first = handler.first_frame_input(evm, &mut gas)?;
    match first {
        Some(_) => evm.ctx.journaled_state.checkpoint_commit(),
        None => execution::runtime_oog_unwind(&mut evm.ctx, before.checkpoint)?,
    }

    Ok((Progress { initial, gas, refund: before.eip7702_refund as i64 }, first))
}

/// Executes system calls in one journal, like the frames of a transaction. Returns the result of the last call with the logs of
/// all.
pub fn system_calls<DB: Database>(evm: &mut Evm<DB>, first: Vec<SystemCall>, last: SystemCall) -> TxResult<DB::Error> {
    evm.ctx.chain.fee_mode = FeeMode::System;
    let beneficiary = evm.ctx.block.beneficiary;
    if evm.ctx.chain.rules.set == RuleSet::Bor {
        bor::begin_system_calls(&mut evm.ctx);
    }

    let result = match first.into_iter().try_for_each(|call| run_without_commit(evm, call)) {
        Ok(()) => {
            set_call(evm, last);
            handler().run_system_call(evm)
        }
        Err(error) => handler().catch_error(evm, error),
    };

    evm.ctx.block.beneficiary = beneficiary;
    result
}

/// The recipient and the input of a system call.
pub type SystemCall = (Address, Bytes);

fn set_call<DB: Database>(evm: &mut Evm<DB>, (address, data): SystemCall) {
    evm.ctx.tx = TxEnv::new_system_tx(address, data);
    if evm.ctx.chain.rules.set == RuleSet::Bor {
        bor::prepare_system_call(evm);
    }
}

/// Runs a system call, and leaves its changes in the journal for the next one.
fn run_without_commit<DB: Database>(evm: &mut Evm<DB>, call: SystemCall) -> Result<(), HandlerError<DB>> {
    set_call(evm, call);
    let mut gas = handler().tx_gas(evm, &InitialAndFloorGas::new(0, 0));
    let checkpoint = evm.ctx.journaled_state.checkpoint();
    let result = handler().execution(evm, checkpoint, &mut gas)?;

    // After a call that fails, Bor makes the current values of all slots their original values for the next call.
    let has_succeeded = result.is_some_and(|result| result.instruction_result().is_ok());
    if evm.ctx.chain.rules.set == RuleSet::Bor && !has_succeeded {
        bor::finalise(&mut evm.ctx);
    }

    evm.ctx.local.clear();
    evm.frame_stack.clear();
    take_error(&mut evm.ctx.error)
}

impl<DB: Database> Handler for ChainHandler<DB> {
    type Evm = Evm<DB>;
    type Error = HandlerError<DB>;
    type HaltReason = HaltReason;

    fn validate_env(&self, evm: &mut Evm<DB>) -> Result<(), HandlerError<DB>> {
        match evm.ctx.chain.fee_mode {
            FeeMode::Deposit(_) => Ok(()),
            _ => validation::validate_env(&mut evm.ctx),
        }
    }

    /// Splits the gas limit into regular gas and the reservoir for state gas (EIP-8037), as revm does, but exempts the OP
    /// Stack's deposits from the gas cap (EIP-7825). With the cap, a deposit's code could not spend the gas above it.
    fn tx_gas(&self, evm: &mut Evm<DB>, initial: &InitialAndFloorGas) -> GasTracker {
        let Context { tx, cfg, chain, .. } = &evm.ctx;
        let cap = if matches!(chain.fee_mode, FeeMode::Deposit(_)) { u64::MAX } else { cfg.tx_gas_limit_cap() };
        let (remaining, reservoir) = initial.initial_gas_and_reservoir(tx.gas_limit, cap);
        GasTracker::new(tx.gas_limit, remaining, reservoir)
    }

    fn validate_against_state_and_deduct_caller(
        &self,
        evm: &mut Evm<DB>,
        _: &mut InitialAndFloorGas,
    ) -> Result<(), HandlerError<DB>> {
        match evm.ctx.chain.fee_mode {
            FeeMode::Deposit(deposit) => return op_stack::begin_deposit(&mut evm.ctx, deposit),
            FeeMode::GasAndSurcharge(surcharge) => surcharge.charge(&mut evm.ctx)?,
            FeeMode::Gas | FeeMode::System => (),
        }
        pre_execution::validate_against_state_and_deduct_caller::<_, HandlerError<DB>>(&mut evm.ctx)?;

        if overrides::is_call(&evm.ctx) {
            overrides::after_charge(&mut evm.ctx);
        }
        Ok(())
    }

    fn apply_eip7702_auth_list(&self, evm: &mut Evm<DB>, gas: &mut GasTracker) -> Result<Option<u64>, HandlerError<DB>> {
        if evm.ctx.cfg.spec.is_enabled_in(SpecId::AMSTERDAM) {
            hide_empty_authorities(&mut evm.ctx)?;

            // If the gas runs out during the authorizations, give the tracer the remaining gas that geth would report.
            if evm.inspector.has_frames()
                && let Some(left) = gas_at_unpaid_authorization(&mut evm.ctx, *gas)?
            {
                evm.inspector.set_unstarted_gas(left.remaining(), left.reservoir());
            }
        }

        let refund = pre_execution::apply_eip7702_auth_list::<_, HandlerError<DB>>(&mut evm.ctx, gas)?;
        evm.inspector.set_initial_refund(refund.unwrap_or(0));
        Ok(refund)
    }

    fn run_exec_loop(&mut self, evm: &mut Evm<DB>, first: FrameInit) -> Result<FrameResult, HandlerError<DB>> {
        run_frames::<false, DB>(evm, Some(first))?.ok_or_else(|| EVMError::Custom("cannot suspend a system call".into()))
    }

    fn reimburse_caller(&self, evm: &mut Evm<DB>, result: &mut FrameResult) -> Result<(), HandlerError<DB>> {
        let caller = evm.ctx.tx.caller;
        let reimburse = |context: &mut Ctx<DB>| post_execution::reimburse_caller(context, result.gas(), U256::ZERO);
        Ok(overrides::pay_wrapping(&mut evm.ctx, caller, reimburse)?)
    }

    fn reward_beneficiary(&self, evm: &mut Evm<DB>, result: &mut FrameResult) -> Result<(), HandlerError<DB>> {
        let context = &mut evm.ctx;
        if matches!(context.chain.fee_mode, FeeMode::Deposit(_)) {
            return Ok(());
        }

        let beneficiary = context.block.beneficiary;
        overrides::pay_wrapping(context, beneficiary, |context| post_execution::reward_beneficiary(context, result.gas()))?;
        if context.chain.rules.set != RuleSet::Ethereum {
            pay_other_fees(context, result.gas().used())?;
        }
        Ok(())
    }

    fn catch_error(&self, evm: &mut Evm<DB>, error: HandlerError<DB>) -> TxResult<DB::Error> {
        evm.ctx.local.clear();
        evm.ctx.journaled_state.discard_tx();
        evm.frame_stack.clear();

        match (evm.ctx.chain.fee_mode, &error) {
            (FeeMode::Deposit(deposit), EVMError::Transaction(_)) => op_stack::fail_deposit(&mut evm.ctx, deposit.mint),
            _ => Err(error),
        }
    }
}

/// Returns the gas that is left before the first authorization that cannot be paid for, or `None` if all can. Changes no state.
/// geth charges for an authorization at once and revm in steps, so this runs a binary search for the longest prefix of the list
/// that revm can pay for.
#[inline(never)]
fn gas_at_unpaid_authorization<DB: Database>(
    context: &mut Ctx<DB>,
    gas: GasTracker,
) -> Result<Option<GasTracker>, HandlerError<DB>> {
    let all = context.tx.authorization_list.len();

    // `paid` is the length of the longest prefix known to succeed, after which `left` remains. `unpaid` is the length of
    // the shortest prefix known to fail.
    let mut paid = 0;
    let mut unpaid = all + 1;
    let mut left = gas;
    let mut count = all;
    while count > paid {
        // Apply the first `count` authorizations, and undo their changes.
        let rest = context.tx.authorization_list.split_off(count);
        let checkpoint = context.journaled_state.checkpoint();
        let mut trial = gas;
        let outcome = pre_execution::apply_eip7702_auth_list::<_, HandlerError<DB>>(context, &mut trial);
        context.journaled_state.checkpoint_revert(checkpoint);
        context.tx.authorization_list.extend(rest);

        if outcome?.is_some() {
            paid = count;
            left = trial;
        } else {
            unpaid = count;
        }
        count = (paid + unpaid) / 2;
    }

    Ok((paid < all).then_some(left))
}

/// Marks empty authorities as absent, so that revm charges for creating their accounts. geth charges that for both empty and
/// absent authorities (EIP-2780), but revm only for absent ones.
#[inline(never)]
fn hide_empty_authorities<DB: Database>(context: &mut Ctx<DB>) -> Result<(), DB::Error> {
    let Context { tx, cfg, journaled_state: journal, .. } = context;
    for authorization in &tx.authorization_list {
        // Skip authorizations that cannot be valid for an empty account on this chain.
        let chain_id = authorization.chain_id();
        let is_for_this_chain = chain_id.is_zero() || chain_id == U256::from(cfg.chain_id);
        if authorization.nonce() != 0 || !is_for_this_chain {
            continue;
        }

        let Some(authority) = authorization.authority() else { continue };
        if journal.database.basic(authority)?.is_some_and(|info| info.is_empty()) {
            journal.load_account(authority)?;
            journal.inner.state.entry(authority).and_modify(|account| account.status |= AccountStatus::LoadedAsNotExisting);
        }
    }
    Ok(())
}

/// Settles the fees that Ethereum does not have: pays the base fee to its recipient, pays the OP Stack's L1 and operator fees
/// (the surcharge), and emits Bor's log of the fee.
#[inline(never)]
fn pay_other_fees<DB: Database>(context: &mut Ctx<DB>, gas_used: u64) -> Result<(), DB::Error> {
    // Credit the base fee, except in a call with a zero gas price, which must not load the recipient's account. A transaction
    // touches that account even if the fee is 0.
    let is_free_call = context.cfg.disable_base_fee && context.tx.gas_price == 0;
    if let Some(recipient) = context.chain.rules.base_fee_recipient.filter(|_| !is_free_call) {
        context.journaled_state.balance_incr(recipient, U256::from(context.block.basefee) * U256::from(gas_used))?;
    }

    if let FeeMode::GasAndSurcharge(surcharge) = context.chain.fee_mode {
        surcharge.settle(context, gas_used)?;
    }

    if context.chain.rules.set == RuleSet::Bor {
        bor::log_fee(context, gas_used);
    }
    Ok(())
}

/// Runs the frames of a transaction from `first`, or else from where they were suspended. Returns `None` if they are
/// suspended again.
fn run_frames<const TRACED: bool, DB: Database>(
    evm: &mut Evm<DB>,
    mut first: Option<FrameInit>,
) -> Result<Option<FrameResult>, HandlerError<DB>> {
    let is_bor = evm.ctx.chain.rules.set == RuleSet::Bor;
    let is_bor_system_call = is_bor && matches!(evm.ctx.chain.fee_mode, FeeMode::System);
    if let Some(first) = first.as_mut().filter(|_| is_bor_system_call) {
        bor::call_as_system(&mut first.frame_input);
    }

    let result = frame_loop::<TRACED, DB>(evm, first);

    let is_suspended = matches!(result, Ok(None));
    if is_bor && !is_suspended {
        evm.ctx.chain.carried_state = bor::CarriedState::capture(&evm.ctx);
    }
    result
}

/// Runs a frame and all its subcalls, and returns `None` if they are suspended. Replaces revm's loop, which has no hook between
/// a value transfer and the recipient's code, where Bor emits a log.
fn frame_loop<const TRACED: bool, DB: Database>(
    evm: &mut Evm<DB>,
    first: Option<FrameInit>,
) -> Result<Option<FrameResult>, HandlerError<DB>> {
    if let Some(first) = first {
        if let Some(result) = init_frame::<TRACED, DB>(evm, first)? {
            return Ok(Some(result));
        }
        evm.ctx.chain.has_frame = true;
    }

    while !is_suspending() {
        // Count the frame's gas against the *fuel*: the gas that may be spent before the host is asked whether to continue.
        enter_frame(evm.frame_stack.get().interpreter.gas.remaining());
        let next = if TRACED { evm.inspect_frame_run()? } else { run_frame(evm)? };
        let finished = match next {
            // An empty frame is not a real call: it only leaves the interpreter in order to suspend (instructions.rs).
            ItemOrResult::Item(FrameInit { frame_input: FrameInput::Empty, .. }) => {
                evm.frame_stack.get().interpreter.memory.free_child_context();
                None
            }
            ItemOrResult::Item(inner) => init_frame::<TRACED, DB>(evm, inner)?,
            ItemOrResult::Result(result) => {
                consume_fuel(result.gas().remaining());
                guard_exit(evm, &result)?;
                Some(result)
            }
        };

        // Pass the result of a finished frame to its parent. The outermost frame has none, and ends the loop.
        let Some(finished) = finished else { continue };
        if let Some(outermost) = evm.frame_return_result(finished)? {
            return Ok(Some(outermost));
        }
    }
    Ok(None)
}

/// Initialises a frame. Returns its result if it ends at once, without running code.
#[inline(always)]
fn init_frame<const TRACED: bool, DB: Database>(
    evm: &mut Evm<DB>,
    mut init: FrameInit,
) -> Result<Option<FrameResult>, HandlerError<DB>> {
    if evm.ctx.chain.rules.confirmed.is_some() {
        guard::enter(evm, &init.frame_input).map_err(|reason| refuse(evm, reason))?;
    }

    let transfer =
        if evm.ctx.chain.rules.set == RuleSet::Bor { bor::Transfer::from_frame(&init.frame_input, &evm.ctx) } else { None };
    let adjustments = if overrides::is_call(&evm.ctx) { overrides::before_frame_init(&mut evm.ctx, &mut init)? } else { None };
    let initialised = if TRACED { evm.inspect_frame_init(init)? } else { evm.frame_init(init)? };
    let finished = match initialised {
        ItemOrResult::Item(_) => None,
        ItemOrResult::Result(result) => Some(result),
    };
    if let Some(adjustments) = adjustments {
        overrides::after_frame_init(&mut evm.ctx, adjustments, finished.is_none());
    }
    if let Some(result) = &finished {
        guard_exit(evm, result)?;
    }

    // Emit Bor's log of the value transfer. If the frame has already ended, mark the log as late, so that the tracer still adds
    // it to that frame.
    if let Some(transfer) = transfer {
        let logs = evm.ctx.journaled_state.logs().len();
        transfer.log(&mut evm.ctx, finished.as_ref());
        if TRACED {
            trace_logs(evm, logs, if finished.is_some() { LATE_LOG } else { LOG });
        }
    }

    Ok(finished)
}

/// Reports the end of a frame to the guard, if the execution is guarded.
#[inline(always)]
fn guard_exit<DB: Database>(evm: &mut Evm<DB>, result: &FrameResult) -> Result<(), HandlerError<DB>> {
    if evm.ctx.chain.rules.confirmed.is_none() {
        return Ok(());
    }
    evm.ctx.chain.usage.exit(result).map_err(|reason| refuse(evm, reason))
}

/// Records why the guard has refused the execution, and returns the error that ends it.
#[cold]
fn refuse<DB: Database>(evm: &mut Evm<DB>, reason: &'static str) -> HandlerError<DB> {
    evm.ctx.chain.usage.refusal = Some(reason);
    EVMError::Custom(reason.into())
}
