//! Polygon PoS (Bor) rules. Every value transfer and every fee emits a log from the native token contract 0x…1010, and these
//! logs are part of the receipts root. This file also has the gas prices of Polygon's proposal PIP-88, and the context in which
//! system calls run.
use crate::{execute::Evm, instructions::Ctx, precompiles::*};
use revm::{
    Database,
    context_interface::{
        JournalTr, Transaction,
        cfg::gas_params::{GasId, GasParams},
    },
    handler::{FrameResult, PrecompileProvider, SYSTEM_ADDRESS},
    interpreter::{CallScheme, FrameInput},
    precompile::{
        bls12_381_const::{DISCOUNT_TABLE_G1_MSM, DISCOUNT_TABLE_G2_MSM},
        bls12_381_utils::msm_required_gas,
    },
    primitives::{Address, AddressMap, B256, HashSet, Log, U256, address, b256},
    state::TransientStorage,
};

const TOKEN: Address = address!("0000000000000000000000000000000000001010");
const LOG_TRANSFER: B256 = b256!("e6497e3ee548a3372136af2fcb0696db31fc6cf20260707645068bd3fe97f3c4");
const LOG_FEE_TRANSFER: B256 = b256!("4dfe1bbbcf077ddc3e01291eea2d5c70c2b422b415d95645b9adcfd678cb1d63");

/// The gas limit of a system call.
const SYSTEM_CALL_GAS: u64 = 1 << 25;

/// A transfer of the native token.
pub struct Transfer {
    from: Address,
    to: Address,
    wei: U256,
}

impl Transfer {
    /// Returns the transfer that a new call frame is about to make, if any. CALLCODE transfers nothing.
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
        let has_failed = result.is_some_and(|result| !matches!(result, FrameResult::Call(call) if call.result.is_ok()));
        if has_failed {
            return;
        }

        // The transfer has already happened, so derive the earlier balances from the present ones.
        let state = &context.journaled_state.state;
        let balance_of = |address: Address| state.get(&address).map_or(U256::ZERO, |account| account.info.balance);
        let from = balance_of(self.from);
        let to = balance_of(self.to);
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
    let original_balance_of =
        |address: Address| state.get(&address).map_or(U256::ZERO, |account| account.original_info().balance);
    let from = original_balance_of(fee.from);
    let to = original_balance_of(fee.to);

    fee.emit(context, LOG_FEE_TRANSFER, [wei, from, to, from - wei, to + wei]);
}

/// Applies the storage prices of PIP-88. Where revm charges the cost of a warm access separately, that cost is subtracted from
/// the price.
pub fn reprice_storage(prices: &mut GasParams) {
    const COLD_SLOAD: u64 = 5_460;
    const COLD_SSTORE: u64 = 2_940;
    const RESET: u64 = 5_000 - COLD_SSTORE;
    const WARM: u64 = 100;
    const ACCESS_LIST_KEY: u64 = 1_900;

    prices.override_gas([
        (GasId::cold_storage_additional_cost(), COLD_SLOAD - WARM),
        (GasId::cold_storage_cost(), COLD_SSTORE),
        (GasId::sstore_reset_without_cold_load_cost(), RESET - WARM),
        (GasId::sstore_reset_refund(), RESET - WARM),
        (GasId::sstore_clearing_slot_refund(), RESET + ACCESS_LIST_KEY),
    ]);
}

/// Returns the price of a precompile under PIP-88, which is never below Ethereum's, or `None` if it has not changed.
pub fn precompile_gas(number: u16, input: &[u8]) -> Option<u64> {
    // The number of points or pairs in the input, each of which has `bytes` bytes.
    let pairs = |bytes: usize| (input.len() / bytes) as u64;

    Some(match number {
        BN254_ADD => 540,
        BN254_MUL => 12_600,
        BN254_PAIRING => 67_500 + 51_000 * pairs(192),
        BLAKE2F => blake2f_gas(input),
        BLS12_G1_ADD => 1_050,
        BLS12_G1_MSM => msm_required_gas(input.len() / 160, &DISCOUNT_TABLE_G1_MSM, 73_200),
        BLS12_G2_ADD => 1_620,
        BLS12_G2_MSM => msm_required_gas(input.len() / 288, &DISCOUNT_TABLE_G2_MSM, 144_000),
        BLS12_PAIRING => 109_330 + 94_540 * pairs(384),
        BLS12_MAP_FP_TO_G1 => 15_400,
        BLS12_MAP_FP2_TO_G2 => 66_640,
        _ => return None,
    })
}

/// Returns the price of BLAKE2F under PIP-88. It is 0 for an input of the wrong length, which the precompile rejects.
fn blake2f_gas(input: &[u8]) -> u64 {
    const INPUT_BYTES: usize = 213;
    const ROUND_GAS: u64 = 22;

    match input.first_chunk() {
        Some(rounds) if input.len() == INPUT_BYTES => ROUND_GAS * u64::from(u32::from_be_bytes(*rounds)),
        _ => 0,
    }
}

/// The access list and transient storage that carry over to system calls. Before its Austin fork, Bor resets both only at the
/// start of a transaction, so a system call inherits those of the preceding execution.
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

        // Collect everything that is warm: the access list, the coinbase, and all that this transaction has loaded.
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

/// Restores the carried state before system calls. Also zeroes the beneficiary, because in a system call COINBASE returns the
/// header's coinbase field, which is zero.
pub fn begin_system_calls<DB: Database>(context: &mut Ctx<DB>) {
    let CarriedState { warm, transient } = core::mem::take(&mut context.chain.carried_state);
    context.journaled_state.warm_access_list(warm);
    context.journaled_state.inner.transient_storage = transient;
    context.block.beneficiary = Address::ZERO;
}

/// Makes the present values of all slots their original values, because Bor finalises the state after a system call that
/// fails. Warm keys and transient storage remain.
pub fn finalise<DB: Database>(context: &mut Ctx<DB>) {
    context.journaled_state.inner.transaction_id.increment();
    begin_system_calls(context);
}

/// Sets the gas limit and the origin. A system call is not a transaction, so ORIGIN returns zero.
pub fn prepare_system_call<DB: Database>(evm: &mut Evm<DB>) {
    evm.ctx.tx.gas_limit = SYSTEM_CALL_GAS;
    evm.ctx.tx.caller = Address::ZERO;
    if evm.ctx.chain.rules.resets_system_calls {
        reset_access(evm);
    }
}

/// Clears transient storage and the access list, as Bor does before each system call from Austin on. Slots keep their original
/// values. Unlike Bor, revm then forgets that an earlier call has created an account, which matters only if a later call runs
/// SELFDESTRUCT there.
fn reset_access<DB: Database>(evm: &mut Evm<DB>) {
    let journal = &mut evm.ctx.journaled_state;
    for account in journal.inner.state.values_mut() {
        account.mark_cold();
        account.storage.values_mut().for_each(|slot| slot.mark_cold());
    }
    journal.inner.transient_storage.clear();

    // Warm the system address, the coinbase (zero) and the precompiles. The call itself warms its recipient.
    journal.warm_access_list([SYSTEM_ADDRESS, Address::ZERO].into_iter().map(|address| (address, HashSet::default())).collect());
    journal.warm_precompiles(PrecompileProvider::<Ctx<DB>>::warm_addresses(&evm.precompiles));
}

/// Makes CALLER return the system address, although ORIGIN is zero.
pub fn call_as_system(first: &mut FrameInput) {
    if let FrameInput::Call(call) = first {
        call.caller = SYSTEM_ADDRESS;
    }
}
