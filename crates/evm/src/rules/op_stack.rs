//! OP Stack rules: deposit transactions, the L1 data fee and the operator fee (OP Stack specification, "Deposits" and
//! "Execution Engine: Fees").
use super::HandlerError;
use crate::{codec::TxResult, instructions::Ctx};
use revm::{
    Database,
    context::result::{ExecutionResult, HaltReason, InvalidTransaction, ResultGas},
    context_interface::{Cfg, JournalTr, journaled_state::account::JournaledAccountTr},
    primitives::{Address, U256, address, hardfork::SpecId},
};

const L1_FEE_VAULT: Address = address!("420000000000000000000000000000000000001a");
const OPERATOR_FEE_VAULT: Address = address!("420000000000000000000000000000000000001b");

/// The extra fields of a deposit, which is a transaction whose gas has been paid for on L1.
#[derive(Clone, Copy)]
pub struct Deposit {
    /// The amount that is credited to the sender, in wei.
    pub mint: U256,
    /// True if the TypeScript code that submits the deposit has found that it breaks a rule. It then fails without running.
    pub is_invalid: bool,
}

/// The fees that a transaction pays in addition to gas, in wei.
#[derive(Clone, Copy)]
pub struct Surcharge {
    pub l1_fee: U256,
    pub operator_per_million_gas: u64,
    pub operator_constant: u64,
}

impl Surcharge {
    fn operator_fee(&self, gas: u64) -> U256 {
        U256::from(u128::from(gas) * u128::from(self.operator_per_million_gas) / 1_000_000 + u128::from(self.operator_constant))
    }

    /// Charges the sender in advance, with the operator fee for the whole gas limit.
    #[inline(never)]
    pub fn charge<DB: Database>(&self, context: &mut Ctx<DB>) -> Result<(), HandlerError<DB>> {
        let fee = self.l1_fee.saturating_add(self.operator_fee(context.tx.gas_limit));
        let mut sender = context.journaled_state.load_account_mut(context.tx.caller)?.data;
        let remaining = checked_debit(*sender.balance(), fee)?;
        sender.set_balance(remaining);
        Ok(())
    }

    /// Pays the fee vaults and refunds the operator fee for unused gas.
    pub fn settle<DB: Database>(&self, context: &mut Ctx<DB>, gas_used: u64) -> Result<(), DB::Error> {
        let journal = &mut context.journaled_state;
        journal.balance_incr(L1_FEE_VAULT, self.l1_fee)?;

        // Skip the operator fee before Isthmus (which has Prague's EVM), because the witnesses of earlier blocks do not include
        // its vault.
        if context.cfg.spec.is_enabled_in(SpecId::PRAGUE) {
            let fee = self.operator_fee(gas_used);
            journal.balance_incr(context.tx.caller, self.operator_fee(context.tx.gas_limit) - fee)?;
            journal.balance_incr(OPERATOR_FEE_VAULT, fee)?;
        }
        Ok(())
    }
}

/// Validates a deposit and credits its mint. A deposit has no gas price or nonce to check, and its sender may have code.
#[inline(never)]
pub fn begin_deposit<DB: Database>(context: &mut Ctx<DB>, Deposit { mint, is_invalid }: Deposit) -> Result<(), HandlerError<DB>> {
    let tx = &context.tx;
    let cfg = &context.cfg;
    if is_invalid {
        return Err(InvalidTransaction::Str("invalid deposit".into()).into());
    }
    if tx.kind.is_create() && cfg.spec.is_enabled_in(SpecId::SHANGHAI) && tx.data.len() > cfg.max_initcode_size() {
        return Err(InvalidTransaction::CreateInitCodeSizeLimit.into());
    }

    let mut sender = context.journaled_state.load_account_mut(tx.caller)?.data;
    sender.incr_balance(mint);
    checked_debit(*sender.balance(), tx.value)?;

    // Increment the nonce only for a call, because a create frame increments it itself.
    if tx.kind.is_call() {
        sender.bump_nonce();
    }
    Ok(())
}

/// Applies a deposit that failed validation. It is still included in the block: it mints, increments the nonce and uses
/// all its gas.
#[inline(never)]
pub fn fail_deposit<DB: Database>(context: &mut Ctx<DB>, mint: U256) -> TxResult<DB::Error> {
    let mut sender = context.journaled_state.load_account_mut(context.tx.caller)?.data;
    sender.incr_balance(mint);
    sender.bump_nonce();
    context.journaled_state.commit_tx();

    let gas = ResultGas::default().with_total_gas_spent(context.tx.gas_limit);
    Ok(ExecutionResult::Halt { reason: HaltReason::OutOfFunds, gas, logs: Vec::new() })
}

/// Returns the balance minus `wei`, or the error for insufficient funds.
fn checked_debit(balance: U256, wei: U256) -> Result<U256, InvalidTransaction> {
    balance.checked_sub(wei).ok_or_else(|| InvalidTransaction::LackOfFundForMaxFee { fee: wei.into(), balance: balance.into() })
}
