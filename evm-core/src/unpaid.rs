//! The price of an instruction that its frame could not pay. geth tells the whole of it, and revm stops at the first part that is too
//! much, so it is worked out here (core/vm/gas_table.go, operations_acl.go). Calls are left out: their price holds the gas they ask for.
use crate::instructions::Ctx;
use revm::{
    context_interface::context::SStoreResult,
    interpreter::InstructionResult,
    primitives::{hardfork::SpecId, Address, U256},
    Database,
};

/// Above this geth takes the price for an overflow.
const MEMORY_BYTES_MAX: u64 = 0x1f_ffff_ffe0;

pub struct Unpaid {
    pub opcode: u8,
    /// What revm's table says.
    pub fixed: u64,
    /// What the frame had left before it.
    pub gas: u64,
    /// The top of the stack before it ran, topmost first.
    pub operands: [U256; 4],
    pub memory_words: u64,
    /// The contract whose storage it reads.
    pub own: Address,
    /// Of an SSTORE, which revm carries out before it asks for its gas.
    pub store: u64,
}

impl Unpaid {
    /// None where revm has taken as much as geth tells.
    pub fn price<DB: Database>(&self, result: InstructionResult, context: &mut Ctx<DB>) -> Option<u64> {
        let fixed = self.fixed(context.cfg.spec);
        match result {
            // geth asks for the fixed part first.
            _ if self.gas < fixed => Some(fixed),
            InstructionResult::OutOfGas | InstructionResult::MemoryOOG | InstructionResult::MemoryLimitOOG => {
                self.rest(context).map(|rest| fixed + rest)
            }
            _ => Some(fixed),
        }
    }

    /// The part that geth knows without the operands.
    fn fixed(&self, spec: SpecId) -> u64 {
        match self.opcode {
            0x0a | 0xa0..=0xa4 => 0,
            0x54 if spec.is_enabled_in(SpecId::BERLIN) => 0,
            0xf0 | 0xf5 => 32_000,
            _ => self.fixed,
        }
    }

    fn rest<DB: Database>(&self, context: &mut Ctx<DB>) -> Option<u64> {
        let [a, b, c, d] = self.operands;
        let spec = context.cfg.spec;
        Some(match self.opcode {
            0x0a => 10 + context.cfg.gas_params.exp_cost(b),
            0x20 => self.memory(a, b)? + 6 * words(b)?,
            0x31 | 0x3b | 0x3f => cold_account(a, context),
            0x37 | 0x39 | 0x3e => self.memory(a, c)? + 3 * words(c)?,
            0x3c => cold_account(a, context) + self.memory(b, d)? + 3 * words(d)?,
            0x51 | 0x52 => self.memory(a, U256::from(32))?,
            0x53 => self.memory(a, U256::from(1))?,
            0x54 if spec.is_enabled_in(SpecId::BERLIN) => 100 + if is_cold(self.own, a, context) { 2_000 } else { 0 },
            0x55 => self.store,
            0x5e => self.memory(a.max(b), c)? + 3 * words(c)?,
            0xa0..=0xa4 => self.memory(a, b)? + 375 * (1 + u64::from(self.opcode - 0xa0)) + 8 * u64::try_from(b).ok()?,
            0xf0 | 0xf5 => {
                let hashed = if self.opcode == 0xf5 { 6 } else { 0 };
                let counted = if spec.is_enabled_in(SpecId::SHANGHAI) { 2 } else { 0 };
                self.memory(b, c)? + (hashed + counted) * words(c)?
            }
            0xf1 | 0xf2 | 0xf4 | 0xfa => return None,
            0xf3 | 0xfd => self.memory(a, b)?,
            _ => 0,
        })
    }

    /// What more memory costs.
    fn memory(&self, offset: U256, length: U256) -> Option<u64> {
        if length.is_zero() {
            return Some(0);
        }
        let cost = |words: u64| 3 * words + words * words / 512;
        Some(cost(words(offset.checked_add(length)?)?).saturating_sub(cost(self.memory_words)))
    }
}

fn is_cold<DB: Database>(own: Address, key: U256, context: &Ctx<DB>) -> bool {
    let journal = &context.journaled_state.inner;
    let slot = journal.state.get(&own).and_then(|account| account.storage.get(&key));
    let is_read = slot.is_some_and(|slot| !slot.is_cold_transaction_id(journal.transaction_id));
    !is_read && !journal.warm_addresses.is_storage_warm(&own, &key)
}

/// The price of an SSTORE that has not run yet.
pub fn store_price<DB: Database>(own: Address, key: U256, new_value: U256, context: &mut Ctx<DB>) -> u64 {
    let known = context.journaled_state.inner.state.get(&own).and_then(|account| account.storage.get(&key)).cloned();
    let (original_value, present_value) = match known {
        Some(slot) => (slot.original_value, slot.present_value),
        None => {
            // A read that fails does so again in the instruction, and ends the run there.
            let value = context.journaled_state.database.storage(own, key).unwrap_or_default();
            (value, value)
        }
    };
    let values = SStoreResult { original_value, present_value, new_value };
    let prices = &context.cfg.gas_params;
    let is_istanbul = context.cfg.spec.is_enabled_in(SpecId::ISTANBUL);
    prices.sstore_static_gas() + prices.sstore_dynamic_gas(is_istanbul, &values, is_cold(own, key, context))
}

fn words(length: U256) -> Option<u64> {
    u64::try_from(length).ok().filter(|bytes| *bytes <= MEMORY_BYTES_MAX).map(|bytes| bytes.div_ceil(32))
}

/// What the first touch of an account costs beside the rest.
fn cold_account<DB: Database>(word: U256, context: &Ctx<DB>) -> u64 {
    let address = Address::from_word(word.into());
    let journal = &context.journaled_state.inner;
    let is_loaded = journal.state.get(&address).is_some_and(|account| !account.is_cold_transaction_id(journal.transaction_id));
    if is_loaded || journal.warm_addresses.is_warm(&address) {
        0
    } else {
        context.cfg.gas_params.cold_account_additional_cost()
    }
}
