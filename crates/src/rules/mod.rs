//! What a chain does inside a transaction. One handler runs all transactions, and leaves revm's way where the rule set of the environment
//! says so. The embedder knows the forks and computes their numbers (`src/chain/fork/rule-set.ts`).
mod bor;
mod op_stack;

pub use op_stack::Surcharge;

use crate::{codec::Ran, instructions::Ctx, operands::run_frame, precompiles::PrecompileRule, run::Evm};
use core::marker::PhantomData;
use revm::{
    context::{
        result::{EVMError, HaltReason},
        TxEnv,
    },
    context_interface::{context::take_error, JournalTr, LocalContextTr},
    handler::{post_execution, pre_execution, validation, EvmTr, FrameResult, Handler, ItemOrResult, SystemCallTx},
    inspector::{InspectorEvmTr, InspectorHandler},
    interpreter::{interpreter::EthInterpreter, interpreter_action::FrameInit, GasTracker, InitialAndFloorGas},
    primitives::{Address, Bytes, U256},
    Database,
};

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum RuleSet {
    #[default]
    Ethereum,
    OpStack,
    Bor,
}

/// A chain's own rules at one block.
#[derive(Clone, Default, PartialEq)]
pub struct ChainRules {
    pub set: RuleSet,
    /// None: the base fee is burnt.
    pub base_fee_recipient: Option<Address>,
    pub precompiles: Vec<PrecompileRule>,
}

/// How the transaction at hand pays.
#[derive(Clone, Copy, Default)]
pub enum Terms {
    #[default]
    Gas,
    GasAnd(Surcharge),
    /// It has paid on L1, and mints this many wei.
    Deposit(U256),
    /// A call of the protocol pays nothing.
    System,
}

#[derive(Default)]
pub struct Chain {
    pub rules: ChainRules,
    pub terms: Terms,
    /// The run at hand has run code. A call of a precompile has not, and finds the frame of an earlier run.
    pub has_frame: bool,
    leftovers: bor::Leftovers,
}

impl Chain {
    /// Before its first run.
    pub fn of(rules: ChainRules) -> Self {
        Self { rules, ..Self::default() }
    }
}

type Failure<DB> = EVMError<<DB as Database>::Error>;

pub struct Rules<DB>(PhantomData<DB>);

pub fn handler<DB>() -> Rules<DB> {
    Rules(PhantomData)
}

/// Calls that share one journal, like the frames of a transaction. The result is the last one's, with the logs of all.
pub fn system_calls<DB: Database>(evm: &mut Evm<DB>, first: Vec<SystemCall>, last: SystemCall) -> Ran<DB::Error> {
    evm.ctx.chain.terms = Terms::System;
    let beneficiary = evm.ctx.block.beneficiary;
    if evm.ctx.chain.rules.set == RuleSet::Bor {
        bor::begin_system_calls(&mut evm.ctx);
    }
    let ran = match first.into_iter().try_for_each(|call| call_and_go_on(evm, call)) {
        Ok(()) => {
            set_call(&mut evm.ctx, last);
            handler().run_system_call(evm)
        }
        Err(error) => handler().catch_error(evm, error),
    };
    evm.ctx.block.beneficiary = beneficiary;
    ran
}

pub type SystemCall = (Address, Bytes);

fn set_call<DB: Database>(context: &mut Ctx<DB>, (address, data): SystemCall) {
    context.tx = TxEnv::new_system_tx(address, data);
    if context.chain.rules.set == RuleSet::Bor {
        bor::prepare_system_call(&mut context.tx);
    }
}

fn call_and_go_on<DB: Database>(evm: &mut Evm<DB>, call: SystemCall) -> Result<(), Failure<DB>> {
    set_call(&mut evm.ctx, call);
    let mut gas = handler().tx_gas(evm, &InitialAndFloorGas::new(0, 0));
    let checkpoint = evm.ctx.journaled_state.checkpoint();
    handler().execution(evm, checkpoint, &mut gas)?;
    evm.ctx.local.clear();
    evm.frame_stack.clear();
    take_error(&mut evm.ctx.error)
}

impl<DB: Database> Handler for Rules<DB> {
    type Evm = Evm<DB>;
    type Error = Failure<DB>;
    type HaltReason = HaltReason;

    fn validate_env(&self, evm: &mut Evm<DB>) -> Result<(), Failure<DB>> {
        match evm.ctx.chain.terms {
            Terms::Deposit(_) => Ok(()),
            _ => validation::validate_env(&mut evm.ctx),
        }
    }

    fn validate_against_state_and_deduct_caller(&self, evm: &mut Evm<DB>, _: &mut InitialAndFloorGas) -> Result<(), Failure<DB>> {
        match evm.ctx.chain.terms {
            Terms::Deposit(mint) => return op_stack::begin_deposit(&mut evm.ctx, mint),
            Terms::GasAnd(surcharge) => surcharge.take(&mut evm.ctx)?,
            Terms::Gas | Terms::System => (),
        }
        pre_execution::validate_against_state_and_deduct_caller(&mut evm.ctx)
    }

    fn apply_eip7702_auth_list(&self, evm: &mut Evm<DB>, gas: &mut GasTracker) -> Result<Option<u64>, Failure<DB>> {
        let refund = pre_execution::apply_eip7702_auth_list::<_, Failure<DB>>(&mut evm.ctx, gas)?;
        evm.inspector.begin_with_refund(refund.unwrap_or(0));
        Ok(refund)
    }

    fn run_exec_loop(&mut self, evm: &mut Evm<DB>, first: FrameInit) -> Result<FrameResult, Failure<DB>> {
        run_frames::<false, DB>(evm, first)
    }

    fn reward_beneficiary(&self, evm: &mut Evm<DB>, result: &mut FrameResult) -> Result<(), Failure<DB>> {
        let context = &mut evm.ctx;
        if matches!(context.chain.terms, Terms::Deposit(_)) {
            return Ok(());
        }
        post_execution::reward_beneficiary(context, result.gas())?;
        if context.chain.rules.set != RuleSet::Ethereum {
            pay_other_fees(context, result.gas().used())?;
        }
        Ok(())
    }

    fn catch_error(&self, evm: &mut Evm<DB>, error: Failure<DB>) -> Ran<DB::Error> {
        evm.ctx.local.clear();
        evm.ctx.journaled_state.discard_tx();
        evm.frame_stack.clear();
        match (evm.ctx.chain.terms, &error) {
            (Terms::Deposit(mint), EVMError::Transaction(_)) => op_stack::fail_deposit(&mut evm.ctx, mint),
            _ => Err(error),
        }
    }
}

impl<DB: Database> InspectorHandler for Rules<DB> {
    type IT = EthInterpreter;

    fn inspect_run_exec_loop(&mut self, evm: &mut Evm<DB>, first: FrameInit) -> Result<FrameResult, Failure<DB>> {
        run_frames::<true, DB>(evm, first)
    }
}

#[inline(never)]
fn pay_other_fees<DB: Database>(context: &mut Ctx<DB>, gas_used: u64) -> Result<(), DB::Error> {
    // A call without a price reads no account for its fees.
    if let Some(recipient) = context.chain.rules.base_fee_recipient.filter(|_| context.tx.gas_price != 0) {
        context.journaled_state.balance_incr(recipient, U256::from(context.block.basefee) * U256::from(gas_used))?;
    }
    if let Terms::GasAnd(surcharge) = context.chain.terms {
        surcharge.settle(context, gas_used)?;
    }
    if context.chain.rules.set == RuleSet::Bor {
        bor::log_fee(context, gas_used);
    }
    Ok(())
}

fn run_frames<const WATCHED: bool, DB: Database>(evm: &mut Evm<DB>, mut first: FrameInit) -> Result<FrameResult, Failure<DB>> {
    let is_bor = evm.ctx.chain.rules.set == RuleSet::Bor;
    if is_bor && matches!(evm.ctx.chain.terms, Terms::System) {
        bor::call_as_system(&mut first.frame_input);
    }
    let result = frame_loop::<WATCHED, DB>(evm, first);
    if is_bor {
        evm.ctx.chain.leftovers = bor::Leftovers::of(&evm.ctx);
    }
    result
}

/// Runs a frame and all that it calls. revm's own loop has no place between a transfer and the code that receives it.
fn frame_loop<const WATCHED: bool, DB: Database>(evm: &mut Evm<DB>, first: FrameInit) -> Result<FrameResult, Failure<DB>> {
    if let Some(result) = begin_frame::<WATCHED, DB>(evm, first)? {
        return Ok(result);
    }
    evm.ctx.chain.has_frame = true;
    loop {
        let ended = match if WATCHED { evm.inspect_frame_run()? } else { run_frame(evm)? } {
            ItemOrResult::Item(inner) => begin_frame::<WATCHED, DB>(evm, inner)?,
            ItemOrResult::Result(result) => Some(result),
        };
        let Some(ended) = ended else { continue };
        if let Some(outermost) = evm.frame_return_result(ended)? {
            return Ok(outermost);
        }
    }
}

/// The result of a frame that has no code to run.
#[inline(always)]
fn begin_frame<const WATCHED: bool, DB: Database>(
    evm: &mut Evm<DB>,
    init: FrameInit,
) -> Result<Option<FrameResult>, Failure<DB>> {
    let transfer = if evm.ctx.chain.rules.set == RuleSet::Bor { bor::Transfer::of(&init.frame_input, &evm.ctx) } else { None };
    let ended = match if WATCHED { evm.inspect_frame_init(init)? } else { evm.frame_init(init)? } {
        ItemOrResult::Item(_) => None,
        ItemOrResult::Result(result) => Some(result),
    };
    if let Some(transfer) = transfer {
        transfer.log(&mut evm.ctx, ended.as_ref());
    }
    Ok(ended)
}
