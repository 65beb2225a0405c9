//! Polygon PoS (Bor) rules. Every value transfer and every fee emits a log from the native token contract 0x…1010, and
//! these logs are part of the receipts root.
use crate::instructions::Ctx;
use revm::{
    context::TxEnv,
    context_interface::{JournalTr, Transaction},
    handler::{FrameResult, SYSTEM_ADDRESS},
    interpreter::{CallScheme, FrameInput},
    primitives::{address, b256, Address, AddressMap, HashSet, Log, B256, U256},
    state::TransientStorage,
    Database,
};

const TOKEN: Address = address!("0000000000000000000000000000000000001010");
const LOG_TRANSFER: B256 = b256!("e6497e3ee548a3372136af2fcb0696db31fc6cf20260707645068bd3fe97f3c4");
const LOG_FEE_TRANSFER: B256 = b256!("4dfe1bbbcf077ddc3e01291eea2d5c70c2b422b415d95645b9adcfd678cb1d63");

pub struct Transfer {
    from: Address,
    to: Address,
    wei: U256,
}

impl Transfer {
    /// Returns the transfer that a new frame is about to make, if any. CALLCODE transfers nothing.
    #[inline(never)]
    pub fn from_frame<DB: Database>(input: &FrameInput, context: &Ctx<DB>) -> Option<Self> {
        let (from, to, wei) = match input {
            FrameInput::Call(call) if call.scheme == CallScheme::Call => (call.caller, call.target_address, call.value.get()),
            FrameInput::Create(create) => {
                let nonce = context.journaled_state.state.get(&create.caller())?.info.nonce;
                (create.caller(), create.created_address(nonce), create.value())
            }
            _ => return None,
        };
        (!wei.is_zero()).then_some(Self { from, to, wei })
    }

    /// Emits `LogTransfer`. Must be called after the frame is initialised, so that the log reverts with it. `result` is
    /// set if the frame has already ended because it has no code to run.
    #[inline(never)]
    pub fn log<DB: Database>(&self, context: &mut Ctx<DB>, result: Option<&FrameResult>) {
        if !result.is_none_or(|result| matches!(result, FrameResult::Call(call) if call.result.is_ok())) {
            return;
        }
        let state = &context.journaled_state.state;
        let [from, to] =
            [self.from, self.to].map(|address| state.get(&address).map_or(U256::ZERO, |account| account.info.balance));
        let moved = if self.from == self.to { U256::ZERO } else { self.wei };
        self.emit(context, LOG_TRANSFER, [self.wei, from + moved, to - moved, from, to]);
    }

    /// Emits a transfer event. `words` holds the amount, both balances before the transfer and both balances after it.
    fn emit<DB: Database>(&self, context: &mut Ctx<DB>, event: B256, words: [U256; 5]) {
        let topics = vec![event, TOKEN.into_word(), self.from.into_word(), self.to.into_word()];
        let data = words.map(|word| word.to_be_bytes::<32>()).concat();
        context.journaled_state.log(Log::new_unchecked(TOKEN, topics, data.into()));
    }
}

/// Emits `LogFeeTransfer`, the last log of a transaction, even of a failed one. It reports the balances before the
/// transaction, and the same balances with only the tip applied.
pub fn log_fee<DB: Database>(context: &mut Ctx<DB>, gas_used: u64) {
    let base_fee = context.block.basefee.into();
    let wei = U256::from(context.tx.effective_gas_price(base_fee).saturating_sub(base_fee)) * U256::from(gas_used);
    if wei.is_zero() {
        return;
    }
    let fee = Transfer { from: context.tx.caller, to: context.block.beneficiary, wei };
    let state = &context.journaled_state.state;
    let [from, to] =
        [fee.from, fee.to].map(|address| state.get(&address).map_or(U256::ZERO, |account| account.original_info().balance));
    fee.emit(context, LOG_FEE_TRANSFER, [wei, from, to, from - wei, to + wei]);
}

/// The access list and transient storage that carry over to system calls. Bor resets both only at the start of a
/// transaction, so a system call inherits those of the preceding execution.
#[derive(Default)]
pub struct CarriedState {
    warm: AddressMap<HashSet<U256>>,
    transient: TransientStorage,
}

impl CarriedState {
    /// Captures the state after the outermost frame ends, before fee payment loads more accounts.
    #[inline(never)]
    pub fn capture<DB: Database>(context: &Ctx<DB>) -> Self {
        let journal = &context.journaled_state.inner;
        let id = journal.transaction_id;
        let mut warm = journal.warm_addresses.access_list().clone();
        if let Some(coinbase) = journal.warm_addresses.coinbase() {
            warm.entry(coinbase).or_default();
        }
        for (address, account) in journal.state.iter().filter(|(_, account)| !account.is_cold_transaction_id(id)) {
            let slots = account.storage.iter().filter(|(_, slot)| !slot.is_cold_transaction_id(id));
            warm.entry(*address).or_default().extend(slots.map(|(key, _)| *key));
        }
        Self { warm, transient: journal.transient_storage.clone() }
    }
}

/// Restores the carried state. In a system call, COINBASE returns the header's coinbase field, which is zero.
pub fn begin_system_calls<DB: Database>(context: &mut Ctx<DB>) {
    let CarriedState { warm, transient } = core::mem::take(&mut context.chain.carried_state);
    context.journaled_state.warm_access_list(warm);
    context.journaled_state.inner.transient_storage = transient;
    context.block.beneficiary = Address::ZERO;
}

/// Sets the gas limit and the origin. A system call is not a transaction, so ORIGIN returns zero.
pub fn prepare_system_call(call: &mut TxEnv) {
    call.gas_limit = u64::MAX / 2;
    call.caller = Address::ZERO;
}

/// Makes CALLER return the system address, although ORIGIN is zero.
pub fn call_as_system(first: &mut FrameInput) {
    if let FrameInput::Call(call) = first {
        call.caller = SYSTEM_ADDRESS;
    }
}
