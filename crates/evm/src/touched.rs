//! Collects the accounts and storage slots that a transaction accesses, with their values before and after it. As in geth's
//! access list and prestate tracers (eth/tracers), every account or slot that an instruction references counts, even in a
//! reverted call frame.
use crate::{
    codec::put_bytes,
    failed_instruction::is_of_later_fork,
    instructions::Ctx,
    opcode_usage::{operand, padded_memory},
    rules::RuleSet,
    tracer::{ACCOUNT, EventBuffer},
};
use revm::{
    Database, JournalEntry,
    bytecode::opcode::*,
    context_interface::{Cfg, context::ContextError, transaction::AuthorizationTr},
    interpreter::{Interpreter, interpreter_types::InputsTr},
    primitives::{Address, HashMap, U256, hardfork::SpecId},
    state::{Account, AccountInfo, Bytecode, TransactionId},
};

/// An instruction referenced the account or slot.
const NAMED: u8 = 1;
/// An instruction referenced the account or slot and did not fail, or the transaction itself references the account.
const REACHED: u8 = 2;
/// The transaction created the account, or tried to.
const CREATED: u8 = 4;
/// The account executed SELFDESTRUCT.
const DESTRUCTED: u8 = 8;
/// The creation of the account was not reverted.
const DEPLOYED: u8 = 16;
/// The account is deleted at the end of the transaction. The event's `after` fields hold its values before the deletion.
const DELETED: u8 = 32;
/// The account is not in the state before the transaction.
const ABSENT_BEFORE: u8 = 64;
/// The account is not in the state after the transaction. An empty account stays in the state if nothing touched it (EIP-161).
const ABSENT_AFTER: u8 = 128;
/// An SSTORE changed the slot, even if that was undone. Only slots have this flag, so it shares its bit with `CREATED`.
const WRITTEN: u8 = 4;

/// The flags of one account, and of each of its slots.
#[derive(Default)]
struct Access {
    flags: u8,
    slots: HashMap<U256, u8>,
}

#[derive(Default)]
pub struct Touched {
    accounts: HashMap<Address, Access>,
    /// The account or slot that the current instruction references.
    current: Option<(Address, Option<U256>)>,
    /// The address that the current instruction would create, if it may end without a frame.
    destination: Option<Address>,
}

impl Touched {
    fn mark(&mut self, address: Address, flags: u8) {
        self.accounts.entry(address).or_default().flags |= flags;
    }

    /// Marks the accounts that the transaction itself accesses, including the recipient's delegation target from before
    /// the transaction. `write` adds the authorities of its authorizations.
    pub fn start<DB: Database>(&mut self, context: &mut Ctx<DB>, to: Address) {
        for address in [context.tx.caller, to, context.block.beneficiary] {
            self.mark(address, REACHED);
        }

        // op-geth's tracer includes the base fee vault, but not the vaults of the L1 fee and the operator fee.
        if let (RuleSet::OpStack, Some(vault)) = (context.chain.rules.set, context.chain.rules.base_fee_recipient) {
            self.mark(vault, REACHED);
        }

        let code = original_code(context, to);
        self.mark_delegate(context, code.as_ref());
    }

    pub fn create(&mut self, address: Address) {
        self.mark(address, REACHED | CREATED);
    }

    /// Records the account or slot that the next instruction references.
    pub fn step(&mut self, opcode: u8, interpreter: &Interpreter) {
        let stack = interpreter.stack.data();
        let word = |below_top: usize| stack.len().checked_sub(below_top + 1).map(|at| stack[at]);
        let address = |below_top| word(below_top).map(|word| (Address::from_word(word.into()), None));

        self.current = match opcode {
            SLOAD | SSTORE => word(0).map(|slot| (interpreter.input.target_address(), Some(slot))),
            BALANCE | EXTCODESIZE | EXTCODECOPY | EXTCODEHASH | SELFDESTRUCT => address(0),
            // geth's tracers ignore a call with fewer than five operands.
            CALL | CALLCODE | DELEGATECALL | STATICCALL if stack.len() >= 5 => address(1),
            _ => None,
        };
        self.flag(NAMED);
    }

    /// Computes the address that a CREATE or CREATE2 would create, if the instruction may end without starting a frame, because
    /// geth's prestate includes that address even then. From Amsterdam on, it ends that early if it lacks the funds or the gas
    /// for the new account (EIP-8037). So does a CREATE2 in a fork that does not have that opcode yet.
    #[inline(never)]
    pub fn before_create<DB: Database>(&mut self, opcode: u8, interpreter: &Interpreter, context: &Ctx<DB>) {
        let creator = interpreter.input.target_address();
        let is_allowed = |length: U256| length <= U256::from(Cfg::max_initcode_size(&context.cfg));
        let may_lack_frame = is_of_later_fork(opcode, context.cfg.spec)
            || (context.cfg.spec.is_enabled_in(SpecId::AMSTERDAM) && operand(interpreter, 2).is_some_and(is_allowed));

        self.destination = match opcode {
            _ if !may_lack_frame => None,
            CREATE => context.journaled_state.state.get(&creator).map(|account| creator.create(account.info.nonce)),
            _ => operand(interpreter, 3)
                .zip(padded_memory(interpreter, 1))
                .map(|(salt, code)| creator.create2_from_code(salt.to_be_bytes::<32>(), code)),
        };
    }

    /// Marks the address that `before_create` has computed, unless the instruction halted before it loaded that account.
    pub fn after_create<DB: Database>(&mut self, has_halted: bool, context: &Ctx<DB>) {
        let Some(address) = self.destination.take() else { return };
        if !has_halted || context.journaled_state.state.contains_key(&address) {
            self.mark(address, REACHED);
        }
    }

    /// Sets a flag on the account or slot that the current instruction references, if there is one.
    fn flag(&mut self, flag: u8) {
        let Some((address, slot)) = self.current else { return };
        let access = self.accounts.entry(address).or_default();
        match slot {
            Some(slot) => *access.slots.entry(slot).or_default() |= flag,
            None => access.flags |= flag,
        }
    }

    /// Records the accesses of an instruction that did not fail.
    pub fn step_end<DB: Database>(&mut self, opcode: u8, contract: Address, context: &Ctx<DB>) {
        self.flag(REACHED);
        if let (SSTORE, Some(JournalEntry::StorageChanged { address, key, .. })) =
            (opcode, context.journaled_state.journal.last())
        {
            self.flag(if self.current == Some((*address, Some(*key))) { WRITTEN } else { 0 });
        }

        match (opcode, self.current.take()) {
            (SELFDESTRUCT, _) => self.mark(contract, DESTRUCTED),
            (CALL | CALLCODE | DELEGATECALL | STATICCALL, Some((address, _))) => {
                let called = context.journaled_state.state.get(&address);
                self.mark_delegate(context, called.and_then(|account| account.info.code.as_ref()));
            }
            _ => (),
        }
    }

    /// Marks the delegation target (EIP-7702) of a called account.
    fn mark_delegate<DB: Database>(&mut self, context: &Ctx<DB>, code: Option<&Bytecode>) {
        let delegate = code.and_then(Bytecode::eip7702_address);
        if let Some(delegate) = delegate.filter(|_| context.cfg.spec.is_enabled_in(SpecId::PRAGUE)) {
            self.mark(delegate, REACHED);
        }
    }

    /// Emits an `ACCOUNT` event for each account that was accessed or loaded.
    ///
    /// Layout: kind 4, address 20, flags u8, before, after, n u32 × (key 32, flags u8, before 32, after 32). The
    /// account's `before` and `after` are each nonce u64, balance 32, code hash 32, n u32 code.
    pub fn write<DB: Database>(
        &mut self,
        context: &mut Ctx<DB>,
        events: &mut EventBuffer,
        with_codes: bool,
    ) -> Result<(), DB::Error> {
        // Add the authorities, and every other account that revm has loaded.
        for authorization in context.tx.authorization_list.clone() {
            if let Some(authority) = authorization.authority() {
                self.mark(authority, REACHED);
            }
        }
        for address in context.journaled_state.state.keys() {
            self.accounts.entry(*address).or_default();
        }

        for (address, access) in sorted(core::mem::take(&mut self.accounts)) {
            let account = match context.journaled_state.state.get(&address) {
                Some(account) => account.clone(),
                None => context.journaled_state.database.basic(address)?.map_or_else(not_existing, Account::from),
            };

            // Confirm an absence in the database if the transaction has authorizations, because `hide_empty_authorities`
            // (rules/mod.rs) may have marked an empty account as absent.
            let was_absent = account.is_loaded_as_not_existing()
                && (context.tx.authorization_list.is_empty() || context.journaled_state.database.basic(address)?.is_none());

            events.bytes.push(ACCOUNT);
            events.bytes.extend_from_slice(address.as_slice());
            let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
            let outcome = flag(account.is_created_locally(), DEPLOYED)
                | flag(account.is_selfdestructed(), DELETED)
                | flag(was_absent, ABSENT_BEFORE)
                | flag(is_absent(&account, context.cfg.spec), ABSENT_AFTER);
            events.bytes.push(access.flags | outcome);

            for info in [account.original_info(), account.info.clone()] {
                write_info(context, &mut events.bytes, &info, with_codes)?;
            }
            write_slots(context, &mut events.bytes, address, &account, access)?;
            events.end_event();
        }
        Ok(())
    }
}

/// Returns the entries sorted by key. This keeps the output deterministic, because the order of a hash map is random in native
/// code.
pub fn sorted<K: Ord, V>(entries: impl IntoIterator<Item = (K, V)>) -> Vec<(K, V)> {
    let mut entries = Vec::from_iter(entries);
    entries.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    entries
}

fn not_existing() -> Account {
    Account::new_not_existing(TransactionId::ZERO)
}

/// Returns true if the account is not in the state after the transaction. Touching an empty account deletes it from Spurious
/// Dragon on, and creates it in earlier forks.
fn is_absent(account: &Account, spec: SpecId) -> bool {
    if !account.is_empty() {
        account.is_selfdestructed()
    } else if account.is_touched() {
        account.is_selfdestructed() || spec.is_enabled_in(SpecId::SPURIOUS_DRAGON)
    } else {
        account.is_loaded_as_not_existing()
    }
}

/// Returns the code that a loaded account had before the transaction. A failed read ends the execution.
pub fn original_code<DB: Database>(context: &mut Ctx<DB>, address: Address) -> Option<Bytecode> {
    let before = context.journaled_state.inner.state.get(&address).map(Account::original_info).unwrap_or_default();
    before.code.or_else(|| match context.journaled_state.database.code_by_hash(before.code_hash) {
        Ok(code) => Some(code),
        Err(error) => {
            context.error = Err(ContextError::Db(error));
            None
        }
    })
}

/// Returns the present value of a slot of a loaded account, and leaves the slot cold.
pub fn present_value<DB: Database>(context: &mut Ctx<DB>, address: Address, key: U256) -> Result<U256, DB::Error> {
    let account = context.journaled_state.inner.state.get(&address);
    match account.and_then(|account| account.storage.get(&key)) {
        Some(slot) => Ok(slot.present_value),
        None if account.is_some_and(|account| account.is_created()) => Ok(U256::ZERO),
        None => context.journaled_state.database.storage(address, key),
    }
}

/// Returns the present size of an account's code, and leaves the account cold. A delegation (EIP-7702) is not followed.
pub fn present_code_size<DB: Database>(context: &mut Ctx<DB>, address: Address) -> Result<usize, DB::Error> {
    let journal = &mut context.journaled_state;
    let info = match journal.inner.state.get(&address) {
        Some(account) => account.info.clone(),
        None => journal.database.basic(address)?.unwrap_or_default(),
    };
    if info.is_empty_code_hash() {
        return Ok(0);
    }

    Ok(info.code.map_or_else(|| journal.database.code_by_hash(info.code_hash), Ok)?.original_byte_slice().len())
}

/// Encodes an account's nonce, balance, code hash and code. The code is empty unless `with_code` is set.
fn write_info<DB: Database>(
    context: &mut Ctx<DB>,
    out: &mut Vec<u8>,
    info: &AccountInfo,
    with_code: bool,
) -> Result<(), DB::Error> {
    out.extend_from_slice(&info.nonce.to_le_bytes());
    out.extend_from_slice(&info.balance.to_be_bytes::<32>());
    out.extend_from_slice(info.code_hash.as_slice());

    let code = match &info.code {
        _ if !with_code => Bytecode::default(),
        Some(code) => code.clone(),
        None => context.journaled_state.database.code_by_hash(info.code_hash)?,
    };
    put_bytes(out, if info.is_empty_code_hash() || !with_code { &[] } else { code.original_byte_slice() });
    Ok(())
}

/// Encodes the slots of an account that were referenced or loaded, with their values before and after the transaction.
fn write_slots<DB: Database>(
    context: &mut Ctx<DB>,
    out: &mut Vec<u8>,
    address: Address,
    account: &Account,
    mut access: Access,
) -> Result<(), DB::Error> {
    for key in account.storage.keys() {
        access.slots.entry(*key).or_default();
    }

    out.extend_from_slice(&(access.slots.len() as u32).to_le_bytes());
    for (key, flags) in sorted(access.slots) {
        let (before, after) = match account.storage.get(&key) {
            Some(slot) => (slot.original_value, slot.present_value),
            None => {
                let value = context.journaled_state.database.storage(address, key)?;
                (value, value)
            }
        };

        out.extend_from_slice(&key.to_be_bytes::<32>());
        out.push(flags);
        out.extend_from_slice(&before.to_be_bytes::<32>());
        out.extend_from_slice(&after.to_be_bytes::<32>());
    }
    Ok(())
}
