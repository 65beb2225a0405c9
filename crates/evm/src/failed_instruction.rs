//! Computes the `gasCost` and the error that geth's struct logger reports for a failed instruction. geth calculates the
//! full cost before it executes an instruction, whereas revm stops at the first component that exceeds the remaining
//! gas. Follows geth's core/vm/interpreter.go, gas_table.go and operations_acl.go.
use crate::instructions::Ctx;
use revm::{
    context_interface::{context::SStoreResult, Cfg},
    primitives::{hardfork::SpecId, Address, U256},
    Database,
};

/// geth reports a gas overflow for a larger memory size.
const MEMORY_BYTES_MAX: u64 = 0x1f_ffff_ffe0;

const CALL: u8 = 0xf1;
const CALLCODE: u8 = 0xf2;
const SELFDESTRUCT: u8 = 0xff;

pub const OUT_OF_GAS: &str = "out of gas";
const SIZE_OVERFLOW: &str = "gas uint64 overflow";
// geth wraps errors from the dynamic gas calculation in "out of gas".
const DYNAMIC_OUT_OF_GAS: &str = "out of gas: out of gas";
const DYNAMIC_OVERFLOW: &str = "out of gas: gas uint64 overflow";
const WRITE_PROTECTION: &str = "out of gas: write protection";

/// A gas cost, or the error at which geth stops calculating it.
type Cost = Result<u64, String>;

pub struct FailedInstruction {
    pub opcode: u8,
    /// The static cost from revm's gas table.
    pub constant_gas: u64,
    /// The gas remaining before the instruction.
    pub gas: u64,
    /// The top of the stack before the instruction ran, topmost first.
    pub operands: [U256; 7],
    pub memory_words: u64,
    pub is_static: bool,
    /// The contract whose storage the frame accesses.
    pub contract: Address,
    /// The cost of an SSTORE, calculated beforehand because revm writes the slot before it charges gas.
    pub sstore_cost: u64,
    pub target: Target,
}

impl FailedInstruction {
    /// Returns the cost that geth reports, and geth's error if the dynamic gas calculation fails.
    pub fn cost<DB: Database>(&self, context: &mut Ctx<DB>) -> (u64, Option<String>) {
        let constant_gas = self.constant_gas(context);
        // geth charges the constant gas first.
        let Some(remaining) = self.gas.checked_sub(constant_gas) else { return (constant_gas, None) };
        match self.dynamic_gas(remaining, context) {
            Ok(dynamic_gas) => (constant_gas.wrapping_add(dynamic_gas), None),
            Err(error)
                if error == DYNAMIC_OUT_OF_GAS && self.opcode == SELFDESTRUCT && is_enabled(SpecId::AMSTERDAM, context) =>
            {
                (constant_gas + context.cfg.gas_params.selfdestruct_cold_cost(), Some(error))
            }
            Err(error) => (constant_gas, Some(error)),
        }
    }

    /// Returns geth's `constantGas`: the part of the cost that does not depend on the operands.
    pub fn constant_gas<DB: Database>(&self, context: &Ctx<DB>) -> u64 {
        match self.opcode {
            0x0a | 0xa0..=0xa4 => 0,
            0x3b | 0x3c if is_enabled(SpecId::AMSTERDAM, context) => 100,
            0x54 if is_enabled(SpecId::BERLIN, context) => 0,
            0xf0 | 0xf5 => context.cfg.gas_params.create_cost(),
            SELFDESTRUCT if !is_enabled(SpecId::BERLIN, context) => 0,
            _ => self.constant_gas,
        }
    }

    fn dynamic_gas<DB: Database>(&self, remaining: u64, context: &mut Ctx<DB>) -> Cost {
        let [a, b, c, d, ..] = self.operands;
        let end = self.memory_end().ok_or(SIZE_OVERFLOW)?;
        match self.opcode {
            CALL | CALLCODE | 0xf4 | 0xfa => return self.call(remaining, end, context),
            0x55 | 0xf0 | 0xf5 | SELFDESTRUCT if self.is_static => return Err(WRITE_PROTECTION.into()),
            _ => {}
        }
        let memory = self.memory_cost(end)?;
        let code_read = if is_enabled(SpecId::AMSTERDAM, context) { 100 } else { 0 };
        let other = match self.opcode {
            0x0a => 10 + context.cfg.gas_params.exp_cost(b),
            0x20 => 6 * words(b),
            0x31 | 0x3f => cold_account_cost(address_of(a), context),
            0x37 | 0x39 | 0x3e | 0x5e => 3 * words(c),
            0x3b => cold_account_cost(address_of(a), context) + code_read,
            0x3c => cold_account_cost(address_of(a), context) + code_read + 3 * words(d),
            0x54 if is_enabled(SpecId::BERLIN, context) => 100 + if is_cold(self.contract, a, context) { 2_000 } else { 0 },
            0x55 => self.sstore_cost,
            0xa0..=0xa4 => 375 * (1 + u64::from(self.opcode - 0xa0)) + 8 * b.saturating_to::<u64>(),
            0xf0 => init_code_cost(c, context)?,
            0xf5 => init_code_cost(c, context)? + 6 * words(c),
            SELFDESTRUCT => self.selfdestruct(remaining, context)?,
            _ => 0,
        };
        Ok(memory + other)
    }

    fn call<DB: Database>(&self, remaining: u64, memory_end: u64, context: &mut Ctx<DB>) -> Cost {
        let [requested, _, value, ..] = self.operands;
        let has_value = matches!(self.opcode, CALL | CALLCODE) && !value.is_zero();
        let is_forbidden = self.opcode == CALL && has_value && self.is_static;
        let is_prague = is_enabled(SpecId::PRAGUE, context);
        let after_cold = remaining.checked_sub(self.target.cold_cost);
        if is_forbidden && (is_prague || after_cold.is_some()) {
            return Err(WRITE_PROTECTION.into());
        }
        let remaining = after_cold.ok_or(DYNAMIC_OUT_OF_GAS)?;
        let mut base = self.memory_cost(memory_end)? + if has_value { context.cfg.gas_params.transfer_value_cost() } else { 0 };
        // From Prague on, geth charges each component immediately. Before Prague, only CALL checks its gas before it
        // reads the target.
        if is_prague || (self.opcode == CALL && remaining < base) {
            return Err(DYNAMIC_OUT_OF_GAS.into());
        }
        if self.opcode == CALL && self.target.is_new(context) {
            base += context.cfg.gas_params.new_account_cost(is_enabled(SpecId::SPURIOUS_DRAGON, context), has_value);
        }
        let forwarded = if is_enabled(SpecId::TANGERINE, context) {
            // The difference is negative here, and geth lets it wrap around.
            let spare = remaining.wrapping_sub(base);
            requested.saturating_to::<u64>().min(spare - spare / 64)
        } else {
            u64::try_from(requested).map_err(|_| DYNAMIC_OVERFLOW)?
        };
        Ok((self.target.cold_cost + base).checked_add(forwarded).ok_or(DYNAMIC_OVERFLOW)?)
    }

    fn selfdestruct<DB: Database>(&self, remaining: u64, context: &mut Ctx<DB>) -> Cost {
        let is_cold = self.target.cold_cost > 0;
        if is_cold && remaining < context.cfg.gas_params.selfdestruct_cold_cost() {
            return Err(DYNAMIC_OUT_OF_GAS.into());
        }
        let may_create = self.target.has_funds || !is_enabled(SpecId::SPURIOUS_DRAGON, context);
        let creates = may_create && self.target.is_new(context);
        Ok(self.constant_gas - self.constant_gas(context) + context.cfg.gas_params.selfdestruct_cost(creates, is_cold))
    }

    /// Returns the end offset of the memory that the instruction accesses, or `None` if it overflows 64 bits when
    /// rounded up to whole words.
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

    /// Returns the cost of expanding the memory to `end` bytes.
    fn memory_cost(&self, end: u64) -> Cost {
        if end > MEMORY_BYTES_MAX {
            return Err(DYNAMIC_OVERFLOW.into());
        }
        let cost = |words: u64| 3 * words + words * words / 512;
        Ok(cost(end.div_ceil(32)).saturating_sub(cost(self.memory_words)))
    }
}

/// The target account of a call or SELFDESTRUCT, captured before the instruction runs, because revm may load and credit
/// the account before it runs out of gas.
#[derive(Clone, Copy, Default)]
pub struct Target {
    address: Address,
    cold_cost: u64,
    /// `None` if the account has not been loaded yet.
    is_new: Option<bool>,
    /// Whether the executing contract has a balance to send.
    has_funds: bool,
}

impl Target {
    pub fn before<DB: Database>(word: U256, contract: Address, context: &Ctx<DB>) -> Self {
        let (address, accounts) = (address_of(word), &context.journaled_state.inner.state);
        Self {
            address,
            cold_cost: cold_account_cost(address, context),
            is_new: accounts.get(&address).map(|account| account.state_clear_aware_is_empty(context.cfg.spec)),
            has_funds: accounts.get(&contract).is_some_and(|account| !account.info.balance.is_zero()),
        }
    }

    /// Returns true if the account does not exist yet. Call this only where geth also reads the account, because a
    /// witness contains no others.
    fn is_new<DB: Database>(&self, context: &mut Ctx<DB>) -> bool {
        self.is_new.unwrap_or_else(|| {
            let stored = context.journaled_state.database.basic(self.address).unwrap_or_default();
            stored.is_none_or(|account| account.is_empty() && is_enabled(SpecId::SPURIOUS_DRAGON, context))
        })
    }
}

fn is_enabled<DB: Database>(fork: SpecId, context: &Ctx<DB>) -> bool {
    context.cfg.spec.is_enabled_in(fork)
}

/// Returns the initcode cost (EIP-3860).
fn init_code_cost<DB: Database>(length: U256, context: &Ctx<DB>) -> Cost {
    if !is_enabled(SpecId::SHANGHAI, context) {
        return Ok(0);
    }
    let (bytes, bytes_max) = (length.saturating_to::<u64>(), Cfg::max_initcode_size(&context.cfg) as u64);
    if bytes > bytes_max {
        return Err(format!("out of gas: max initcode size exceeded: code size {bytes} limit {bytes_max}"));
    }
    Ok(2 * words(length))
}

fn is_cold<DB: Database>(contract: Address, key: U256, context: &Ctx<DB>) -> bool {
    let journal = &context.journaled_state.inner;
    let slot = journal.state.get(&contract).and_then(|account| account.storage.get(&key));
    let is_read = slot.is_some_and(|slot| !slot.is_cold_transaction_id(journal.transaction_id));
    !is_read && !journal.warm_addresses.is_storage_warm(&contract, &key)
}

/// Returns the cost of an SSTORE that is about to run.
pub fn sstore_cost<DB: Database>(contract: Address, key: U256, new_value: U256, context: &mut Ctx<DB>) -> u64 {
    let known = context.journaled_state.inner.state.get(&contract).and_then(|account| account.storage.get(&key)).cloned();
    let (original_value, present_value) = match known {
        Some(slot) => (slot.original_value, slot.present_value),
        None => {
            // If this read fails, it fails again in the instruction, which ends the execution.
            let value = context.journaled_state.database.storage(contract, key).unwrap_or_default();
            (value, value)
        }
    };
    let values = SStoreResult { original_value, present_value, new_value };
    let params = &context.cfg.gas_params;
    let is_istanbul = context.cfg.spec.is_enabled_in(SpecId::ISTANBUL);
    params.sstore_static_gas() + params.sstore_dynamic_gas(is_istanbul, &values, is_cold(contract, key, context))
}

fn end_of(offset: U256, length: U256) -> Option<u64> {
    if length.is_zero() {
        return Some(0);
    }
    u64::try_from(offset.checked_add(length)?).ok().filter(|end| end.checked_add(31).is_some())
}

/// Rounds a length up to words. Its memory cost must already have been checked for overflow.
fn words(length: U256) -> u64 {
    length.saturating_to::<u64>().div_ceil(32)
}

fn address_of(word: U256) -> Address {
    Address::from_word(word.into())
}

/// Returns the additional cost of accessing an account if it is cold (EIP-2929), otherwise 0.
fn cold_account_cost<DB: Database>(address: Address, context: &Ctx<DB>) -> u64 {
    let journal = &context.journaled_state.inner;
    let is_loaded = journal.state.get(&address).is_some_and(|account| !account.is_cold_transaction_id(journal.transaction_id));
    if is_loaded || journal.warm_addresses.is_warm(&address) {
        0
    } else {
        context.cfg.gas_params.cold_account_additional_cost()
    }
}
