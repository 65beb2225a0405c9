//! The price and the error of an instruction that failed. geth works out the whole price before it runs an instruction, and revm stops at
//! the first part that is too much, so it is worked out here (core/vm/interpreter.go, gas_table.go, operations_acl.go).
use crate::instructions::Ctx;
use revm::{
    context_interface::{context::SStoreResult, Cfg},
    primitives::{hardfork::SpecId, Address, U256},
    Database,
};

/// Above this geth takes the price for an overflow.
const MEMORY_BYTES_MAX: u64 = 0x1f_ffff_ffe0;

const CALL: u8 = 0xf1;
const CALLCODE: u8 = 0xf2;
const SELFDESTRUCT: u8 = 0xff;

pub const OUT_OF_GAS: &str = "out of gas";
const SIZE_OVERFLOW: &str = "gas uint64 overflow";
// geth wraps an error that it meets while it works out a price.
const PART_UNPAID: &str = "out of gas: out of gas";
const PRICE_OVERFLOW: &str = "out of gas: gas uint64 overflow";
const WRITE_PROTECTION: &str = "out of gas: write protection";

/// A price, or the error at which geth stops working it out.
type Price = Result<u64, String>;

pub struct Unpaid {
    pub opcode: u8,
    /// What revm's table says.
    pub fixed: u64,
    /// What the frame had left before it.
    pub gas: u64,
    /// The top of the stack before it ran, topmost first.
    pub operands: [U256; 7],
    pub memory_words: u64,
    pub is_static: bool,
    /// The contract whose storage it reads.
    pub own: Address,
    /// Of an SSTORE, which revm carries out before it asks for its gas.
    pub store: u64,
    pub target: Target,
}

impl Unpaid {
    /// The price that geth tells, and its error if it cannot work out the whole price.
    pub fn price<DB: Database>(&self, context: &mut Ctx<DB>) -> (u64, Option<String>) {
        let fixed = self.fixed(context);
        // geth asks for the fixed part first.
        let Some(left) = self.gas.checked_sub(fixed) else { return (fixed, None) };
        match self.rest(left, context) {
            Ok(rest) => (fixed.wrapping_add(rest), None),
            Err(error) if error == PART_UNPAID && self.opcode == SELFDESTRUCT && is_from(SpecId::AMSTERDAM, context) => {
                (fixed + context.cfg.gas_params.selfdestruct_cold_cost(), Some(error))
            }
            Err(error) => (fixed, Some(error)),
        }
    }

    /// The part that geth knows without the operands.
    pub fn fixed<DB: Database>(&self, context: &Ctx<DB>) -> u64 {
        match self.opcode {
            0x0a | 0xa0..=0xa4 => 0,
            0x3b | 0x3c if is_from(SpecId::AMSTERDAM, context) => 100,
            0x54 if is_from(SpecId::BERLIN, context) => 0,
            0xf0 | 0xf5 => context.cfg.gas_params.create_cost(),
            SELFDESTRUCT if !is_from(SpecId::BERLIN, context) => 0,
            _ => self.fixed,
        }
    }

    fn rest<DB: Database>(&self, left: u64, context: &mut Ctx<DB>) -> Price {
        let [a, b, c, d, ..] = self.operands;
        let end = self.memory_end().ok_or(SIZE_OVERFLOW)?;
        match self.opcode {
            CALL | CALLCODE | 0xf4 | 0xfa => return self.call(left, end, context),
            0x55 | 0xf0 | 0xf5 | SELFDESTRUCT if self.is_static => return Err(WRITE_PROTECTION.into()),
            _ => {}
        }
        let memory = self.memory(end)?;
        let code_read = if is_from(SpecId::AMSTERDAM, context) { 100 } else { 0 };
        let other = match self.opcode {
            0x0a => 10 + context.cfg.gas_params.exp_cost(b),
            0x20 => 6 * words(b),
            0x31 | 0x3f => cold_account(address_of(a), context),
            0x37 | 0x39 | 0x3e | 0x5e => 3 * words(c),
            0x3b => cold_account(address_of(a), context) + code_read,
            0x3c => cold_account(address_of(a), context) + code_read + 3 * words(d),
            0x54 if is_from(SpecId::BERLIN, context) => 100 + if is_cold(self.own, a, context) { 2_000 } else { 0 },
            0x55 => self.store,
            0xa0..=0xa4 => 375 * (1 + u64::from(self.opcode - 0xa0)) + 8 * b.saturating_to::<u64>(),
            0xf0 => init_code(c, context)?,
            0xf5 => init_code(c, context)? + 6 * words(c),
            SELFDESTRUCT => self.selfdestruct(left, context)?,
            _ => 0,
        };
        Ok(memory + other)
    }

    fn call<DB: Database>(&self, left: u64, memory_end: u64, context: &mut Ctx<DB>) -> Price {
        let [asked, _, value, ..] = self.operands;
        let has_value = matches!(self.opcode, CALL | CALLCODE) && !value.is_zero();
        let is_forbidden = self.opcode == CALL && has_value && self.is_static;
        let is_prague = is_from(SpecId::PRAGUE, context);
        let after_cold = left.checked_sub(self.target.cold_price);
        if is_forbidden && (is_prague || after_cold.is_some()) {
            return Err(WRITE_PROTECTION.into());
        }
        let left = after_cold.ok_or(PART_UNPAID)?;
        let mut own = self.memory(memory_end)? + if has_value { context.cfg.gas_params.transfer_value_cost() } else { 0 };
        // From Prague on, geth takes each part at once. Before, only a CALL looks at its gas before it reads its target.
        if is_prague || (self.opcode == CALL && left < own) {
            return Err(PART_UNPAID.into());
        }
        if self.opcode == CALL && self.target.is_new(context) {
            own += context.cfg.gas_params.new_account_cost(is_from(SpecId::SPURIOUS_DRAGON, context), has_value);
        }
        let handed_on = if is_from(SpecId::TANGERINE, context) {
            // The difference is below zero here, and geth lets it wrap.
            let spare = left.wrapping_sub(own);
            asked.saturating_to::<u64>().min(spare - spare / 64)
        } else {
            u64::try_from(asked).map_err(|_| PRICE_OVERFLOW)?
        };
        Ok((self.target.cold_price + own).checked_add(handed_on).ok_or(PRICE_OVERFLOW)?)
    }

    fn selfdestruct<DB: Database>(&self, left: u64, context: &mut Ctx<DB>) -> Price {
        let is_cold = self.target.cold_price > 0;
        if is_cold && left < context.cfg.gas_params.selfdestruct_cold_cost() {
            return Err(PART_UNPAID.into());
        }
        let may_create = self.target.has_funds || !is_from(SpecId::SPURIOUS_DRAGON, context);
        let creates = may_create && self.target.is_new(context);
        Ok(self.fixed - self.fixed(context) + context.cfg.gas_params.selfdestruct_cost(creates, is_cold))
    }

    /// The end of the memory that it uses. None if whole words up to there do not fit 64 bits.
    fn memory_end(&self) -> Option<u64> {
        let [a, b, c, d, e, f, g] = self.operands;
        match self.opcode {
            0x20 | 0xa0..=0xa4 | 0xf3 | 0xfd => end_of(a, b),
            0x37 | 0x39 | 0x3e => end_of(a, c),
            0x3c => end_of(b, d),
            0x51 | 0x52 => end_of(a, U256::from(32)),
            0x53 => end_of(a, U256::from(1)),
            0x5e => end_of(a.max(b), c),
            0xf0 | 0xf5 => end_of(b, c),
            CALL | CALLCODE => Some(end_of(d, e)?.max(end_of(f, g)?)),
            0xf4 | 0xfa => Some(end_of(c, d)?.max(end_of(e, f)?)),
            _ => Some(0),
        }
    }

    /// What more memory costs.
    fn memory(&self, end: u64) -> Price {
        if end > MEMORY_BYTES_MAX {
            return Err(PRICE_OVERFLOW.into());
        }
        let cost = |words: u64| 3 * words + words * words / 512;
        Ok(cost(end.div_ceil(32)).saturating_sub(cost(self.memory_words)))
    }
}

/// The account that a call or a SELFDESTRUCT names, as it was before: revm may load and pay it before it finds the gas too little.
#[derive(Clone, Copy, Default)]
pub struct Target {
    address: Address,
    cold_price: u64,
    /// None if the run has not loaded it.
    is_new: Option<bool>,
    /// The running contract has a balance to send.
    has_funds: bool,
}

impl Target {
    pub fn before<DB: Database>(word: U256, own: Address, context: &Ctx<DB>) -> Self {
        let (address, accounts) = (address_of(word), &context.journaled_state.inner.state);
        Self {
            address,
            cold_price: cold_account(address, context),
            is_new: accounts.get(&address).map(|account| account.state_clear_aware_is_empty(context.cfg.spec)),
            has_funds: accounts.get(&own).is_some_and(|account| !account.info.balance.is_zero()),
        }
    }

    /// Call it only where geth reads the account too: a witness has no other accounts.
    fn is_new<DB: Database>(&self, context: &mut Ctx<DB>) -> bool {
        self.is_new.unwrap_or_else(|| {
            let stored = context.journaled_state.database.basic(self.address).unwrap_or_default();
            stored.is_none_or(|account| account.is_empty() && is_from(SpecId::SPURIOUS_DRAGON, context))
        })
    }
}

fn is_from<DB: Database>(fork: SpecId, context: &Ctx<DB>) -> bool {
    context.cfg.spec.is_enabled_in(fork)
}

/// EIP-3860.
fn init_code<DB: Database>(length: U256, context: &Ctx<DB>) -> Price {
    if !is_from(SpecId::SHANGHAI, context) {
        return Ok(0);
    }
    let (bytes, bytes_max) = (length.saturating_to::<u64>(), Cfg::max_initcode_size(&context.cfg) as u64);
    if bytes > bytes_max {
        return Err(format!("out of gas: max initcode size exceeded: code size {bytes} limit {bytes_max}"));
    }
    Ok(2 * words(length))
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

fn end_of(offset: U256, length: U256) -> Option<u64> {
    if length.is_zero() {
        return Some(0);
    }
    u64::try_from(offset.checked_add(length)?).ok().filter(|end| end.checked_add(31).is_some())
}

/// Of a length whose memory has a price.
fn words(length: U256) -> u64 {
    length.saturating_to::<u64>().div_ceil(32)
}

fn address_of(word: U256) -> Address {
    Address::from_word(word.into())
}

/// What the first touch of an account costs beside the rest.
fn cold_account<DB: Database>(address: Address, context: &Ctx<DB>) -> u64 {
    let journal = &context.journaled_state.inner;
    let is_loaded = journal.state.get(&address).is_some_and(|account| !account.is_cold_transaction_id(journal.transaction_id));
    if is_loaded || journal.warm_addresses.is_warm(&address) {
        0
    } else {
        context.cfg.gas_params.cold_account_additional_cost()
    }
}
