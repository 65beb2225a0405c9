//! Polygon PoS: each transfer of value and each fee is a log of the token contract 0x…1010, and so part of the receipts root.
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
    /// The value that a frame is about to receive. CALLCODE moves none.
    #[inline(never)]
    pub fn of<DB: Database>(input: &FrameInput, context: &Ctx<DB>) -> Option<Self> {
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

    /// Called when the frame has begun, so that the log is reverted with it. `ended` is the result of a frame without code.
    #[inline(never)]
    pub fn log<DB: Database>(&self, context: &mut Ctx<DB>, ended: Option<&FrameResult>) {
        if !ended.is_none_or(|result| matches!(result, FrameResult::Call(call) if call.result.is_ok())) {
            return;
        }
        let state = &context.journaled_state.state;
        let [from, to] = [self.from, self.to].map(|address| state.get(&address).map_or(U256::ZERO, |one| one.info.balance));
        let moved = if self.from == self.to { U256::ZERO } else { self.wei };
        self.emit(context, LOG_TRANSFER, [self.wei, from + moved, to - moved, from, to]);
    }

    /// `words`: the amount, both balances before, both after.
    fn emit<DB: Database>(&self, context: &mut Ctx<DB>, event: B256, words: [U256; 5]) {
        let topics = vec![event, TOKEN.into_word(), self.from.into_word(), self.to.into_word()];
        let data = words.map(|word| word.to_be_bytes::<32>()).concat();
        context.journaled_state.log(Log::new_unchecked(TOKEN, topics, data.into()));
    }
}

/// The last log of a transaction, also of a failed one. Its balances are those before the transaction, and the same with the tip moved.
pub fn log_fee<DB: Database>(context: &mut Ctx<DB>, gas_used: u64) {
    let base_fee = context.block.basefee.into();
    let wei = U256::from(context.tx.effective_gas_price(base_fee).saturating_sub(base_fee)) * U256::from(gas_used);
    if wei.is_zero() {
        return;
    }
    let fee = Transfer { from: context.tx.caller, to: context.block.beneficiary, wei };
    let state = &context.journaled_state.state;
    let [from, to] = [fee.from, fee.to].map(|address| state.get(&address).map_or(U256::ZERO, |one| one.original_info().balance));
    fee.emit(context, LOG_FEE_TRANSFER, [wei, from, to, from - wei, to + wei]);
}

/// Bor resets warm keys and transient storage only when a transaction begins. So system calls find those of the run before them.
#[derive(Default)]
pub struct Leftovers {
    warm: AddressMap<HashSet<U256>>,
    transient: TransientStorage,
}

impl Leftovers {
    /// At the end of a run's code, before fees load further accounts.
    #[inline(never)]
    pub fn of<DB: Database>(context: &Ctx<DB>) -> Self {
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

/// COINBASE reads the header's own field there, which is zero.
pub fn begin_system_calls<DB: Database>(context: &mut Ctx<DB>) {
    let Leftovers { warm, transient } = core::mem::take(&mut context.chain.leftovers);
    context.journaled_state.warm_access_list(warm);
    context.journaled_state.inner.transient_storage = transient;
    context.block.beneficiary = Address::ZERO;
}

/// A system call is no transaction, so ORIGIN reads zero.
pub fn prepare_system_call(call: &mut TxEnv) {
    call.gas_limit = u64::MAX / 2;
    call.caller = Address::ZERO;
}

/// CALLER is the system address all the same.
pub fn call_as_system(first: &mut FrameInput) {
    if let FrameInput::Call(call) = first {
        call.caller = SYSTEM_ADDRESS;
    }
}
