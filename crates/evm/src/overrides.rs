//! Makes calls follow geth on states that only state overrides can build. revm takes shortcuts that hold on every chain:
//!
//! * An account without nonce and code has no storage, so a new contract's slots are zero without a read.
//! * No balance or nonce overflows. In geth, both wrap around.
//! * The system address never calls with a value. In geth, such a call transfers nothing.
//!
//! Each hook adjusts the journal around one of revm's steps. Those that would cost a block's transactions anything apply
//! only to calls, including the calls of a simulated block.
use crate::{execute::Evm, host::HostDb, instructions::Ctx, rules::RuleSet};
use core::mem::take;
use revm::{
    Database, DatabaseCommit,
    context_interface::JournalTr,
    database::{AccountStatus, State},
    handler::SYSTEM_ADDRESS,
    interpreter::{CallInputs, CallScheme, CallValue, CreateInputs, FrameInput, interpreter_action::FrameInit},
    primitives::{Address, U256, constants::CALL_STACK_LIMIT, hardfork::SpecId},
    state::{Account, TransactionId},
};

/// Returns true if the EVM executes calls, whose state may be overridden, and not the transactions of a real block.
#[inline(always)]
pub fn is_call<DB: Database>(context: &Ctx<DB>) -> bool {
    context.cfg.disable_nonce_check
}

/// Adjusts a call's sender once revm has charged it.
pub fn after_charge<DB: Database>(context: &mut Ctx<DB>) {
    let Some(sender) = context.journaled_state.inner.state.get_mut(&context.tx.caller) else { return };

    if context.tx.kind.is_create() {
        // Use the account's nonce, because revm derives from the transaction's whether the new address costs state gas
        // (EIP-8037).
        context.tx.nonce = sender.info.nonce;
    } else if sender.info.nonce == u64::MAX && sender.original_info().nonce == u64::MAX {
        sender.info.nonce = 0;
    }
}

/// What `after_frame_init` must do once revm has initialised a frame.
#[derive(Default)]
pub struct Adjustments {
    balance: Option<SetAside>,
    /// The sender of a creation whose nonce wraps around.
    wrapping_creator: Option<Address>,
    /// The address of a new contract whose account already exists, and so may have storage.
    existing_contract: Option<Address>,
}

/// Prepares the journal for a frame of a call. Returns `None` if revm needs no help with the frame.
#[inline(always)]
pub fn before_frame_init<DB: Database>(context: &mut Ctx<DB>, init: &mut FrameInit) -> Result<Option<Adjustments>, DB::Error> {
    match &mut init.frame_input {
        FrameInput::Call(call) if call.transfers_value() || call.caller == SYSTEM_ADDRESS => Ok(before_transfer(context, call)),
        FrameInput::Create(create) => before_creation(context, create, init.depth),
        _ => Ok(None),
    }
}

#[inline(never)]
fn before_transfer<DB: Database>(context: &mut Ctx<DB>, call: &mut CallInputs) -> Option<Adjustments> {
    // Other chains' nodes, and those that portable calls stand in for, may predate geth's rule for the system address.
    let rules = &context.chain.rules;
    let is_geth = rules.set == RuleSet::Ethereum && rules.confirmed.is_none();
    if is_geth && call.caller == SYSTEM_ADDRESS && call.scheme == CallScheme::Call {
        call.value = CallValue::Apparent(call.value.get());

        // Touch a contract as the transfer would have, because revm's SELFDESTRUCT relies on that.
        if !call.known_bytecode.1.is_empty() {
            context.journaled_state.inner.touch(call.target_address);
        }
    }

    let value = call.transfer_value().filter(|_| call.caller != call.target_address)?;
    let balance = Some(set_aside(context, call.target_address, value)?);
    Some(Adjustments { balance, ..Adjustments::default() })
}

#[inline(never)]
fn before_creation<DB: Database>(
    context: &mut Ctx<DB>,
    create: &CreateInputs,
    depth: usize,
) -> Result<Option<Adjustments>, DB::Error> {
    let Some(creator) = context.journaled_state.inner.state.get_mut(&create.caller()) else { return Ok(None) };
    let nonce = creator.info.nonce;

    // From Amsterdam on, geth checks the nonce in the creating instruction, which the outermost frame does not have.
    let wraps = nonce == u64::MAX && depth == 0 && context.cfg.spec.is_enabled_in(SpecId::AMSTERDAM);

    // Leave a creation alone if revm refuses it before it loads the new account, which must then stay cold.
    let is_refused = depth > CALL_STACK_LIMIT as usize || creator.info.balance < create.value() || (nonce == u64::MAX && !wraps);
    if is_refused {
        return Ok(None);
    }

    // `create` caches the address, so revm uses this one even if the nonce is lowered to let it pass.
    let address = create.created_address(nonce);
    if wraps {
        creator.info.nonce -= 1;
    }
    let exists = !context.journaled_state.load_account(address)?.is_loaded_as_not_existing();

    Ok(Some(Adjustments {
        balance: set_aside(context, address, create.value()),
        wrapping_creator: wraps.then_some(create.caller()),
        existing_contract: exists.then_some(address),
    }))
}

/// Completes what `before_frame_init` has begun. `has_started` is false if the frame has ended without running code.
#[inline(never)]
pub fn after_frame_init<DB: Database>(context: &mut Ctx<DB>, adjustments: Adjustments, has_started: bool) {
    if let Some(balance) = adjustments.balance {
        balance.add_back(context);
    }

    let state = &mut context.journaled_state.inner.state;
    if let Some(creator) = adjustments.wrapping_creator.and_then(|address| state.get_mut(&address)) {
        creator.info.nonce = 0;
    }

    // Clear the flag that makes revm skip storage reads. It has a second one for SELFDESTRUCT (EIP-6780), which stays set.
    if let Some(contract) = adjustments.existing_contract.filter(|_| has_started).and_then(|address| state.get_mut(&address)) {
        contract.unmark_created();
    }
}

/// A balance that has been replaced by zero while revm credits its account, so that the sum can wrap around.
struct SetAside {
    address: Address,
    balance: U256,
}

/// Sets the balance of a loaded account aside if a credit of up to `credit_max` could overflow it.
fn set_aside<DB: Database>(context: &mut Ctx<DB>, address: Address, credit_max: U256) -> Option<SetAside> {
    let account = context.journaled_state.inner.state.get_mut(&address)?;
    let overflows = account.info.balance.checked_add(credit_max).is_none();
    overflows.then(|| SetAside { address, balance: take(&mut account.info.balance) })
}

impl SetAside {
    /// Adds the balance to whatever the account has been credited. The journal needs no entry, because it reverts a transfer
    /// by a wrapping subtraction.
    fn add_back<DB: Database>(self, context: &mut Ctx<DB>) {
        if let Some(account) = context.journaled_state.inner.state.get_mut(&self.address) {
            account.info.balance = account.info.balance.wrapping_add(self.balance);
        }
    }
}

/// Runs `pay`, which credits a fee or a refund to `recipient`, and lets that balance wrap around in a call.
pub fn pay_wrapping<DB: Database>(
    context: &mut Ctx<DB>,
    recipient: Address,
    pay: impl FnOnce(&mut Ctx<DB>) -> Result<(), DB::Error>,
) -> Result<(), DB::Error> {
    if !is_call(context) || context.tx.gas_price == 0 || context.cfg.disable_fee_charge {
        return pay(context);
    }

    context.journaled_state.load_account(recipient)?;
    let balance = set_aside(context, recipient, U256::from(u128::MAX));
    pay(context)?;
    if let Some(balance) = balance {
        balance.add_back(context);
    }
    Ok(())
}

/// Credits accounts outside any transaction. Unlike revm's `increment_balances`, lets a balance wrap around.
pub fn credit_wrapping(
    state: &mut State<HostDb>,
    credits: Vec<(Address, u128)>,
) -> Result<(), <State<HostDb> as Database>::Error> {
    let mut changes = Vec::with_capacity(credits.len());
    for (address, wei) in credits {
        let mut account = state.basic(address)?.map_or_else(|| Account::new_not_existing(TransactionId::ZERO), Account::from);
        account.info.balance = account.info.balance.wrapping_add(U256::from(wei));
        account.mark_touch();
        changes.push((address, account));
    }

    state.commit_iter(&mut changes.into_iter());
    Ok(())
}

/// Corrects what a block session knows about the storage of the accounts that a transaction has changed, before it is
/// committed. A genesis can give storage to an account without nonce and code too.
pub fn before_commit(evm: &mut Evm<State<HostDb>>) {
    let keeps_destructed = evm.ctx.cfg.spec.is_enabled_in(SpecId::AMSTERDAM);
    let journal = &mut evm.ctx.journaled_state;
    for (address, account) in journal.inner.state.iter_mut().filter(|(_, account)| account.is_touched()) {
        let Some(cached) = journal.database.cache.accounts.get_mut(address) else { continue };

        // A new contract that has destructed loses all slots. If it keeps its balance (EIP-8246), revm zeroes only those that
        // it has loaded. geth's block access list (EIP-7928) shows these as read, and not as written.
        let may_have_storage = account.is_created_locally() && !account.is_created();
        let is_cleared = keeps_destructed && account.info.nonce == 0;
        if may_have_storage && (is_cleared || account.is_selfdestructed()) {
            account.storage.values_mut().for_each(|slot| slot.original_value = U256::ZERO);
        }
        if may_have_storage && is_cleared {
            cached.status = AccountStatus::DestroyedChanged;
            cached.account.iter_mut().for_each(|plain| plain.storage.clear());
        }

        // Keep reading the slots of any other account from the database.
        if matches!(cached.status, AccountStatus::Loaded | AccountStatus::LoadedEmptyEIP161) {
            cached.status = AccountStatus::Changed;
        }
    }
}
