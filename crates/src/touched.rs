//! The accounts and slots that a run touched, with their values before and after it. Which they are follows geth's access-list and
//! prestate tracers (eth/tracers): what an instruction names counts, also in frames that are reverted.
use crate::{
    codec::put_bytes,
    instructions::Ctx,
    rules::RuleSet,
    watch::{Record, ACCOUNT},
};
use revm::{
    context_interface::transaction::AuthorizationTr,
    interpreter::{interpreter_types::InputsTr, Interpreter},
    primitives::{hardfork::SpecId, Address, HashMap, U256},
    state::{Account, AccountInfo, Bytecode},
    Database,
};

/// An instruction named it.
const NAMED: u8 = 1;
/// And that instruction was paid for, or the transaction itself names it.
const REACHED: u8 = 2;
/// The run created it, or tried to.
const CREATED: u8 = 4;
/// Its code ran SELFDESTRUCT.
const DESTRUCTED: u8 = 8;

#[derive(Default)]
struct Seen {
    flags: u8,
    slots: HashMap<U256, u8>,
}

#[derive(Default)]
pub struct Touched {
    accounts: HashMap<Address, Seen>,
    /// What the instruction at hand names.
    at_hand: Option<(Address, Option<U256>)>,
}

impl Touched {
    fn mark(&mut self, address: Address, flags: u8) {
        self.accounts.entry(address).or_default().flags |= flags;
    }

    /// The accounts that the transaction itself touches, with the one to which the recipient delegated before it. Those of its
    /// authorizations are found at the end.
    pub fn start<DB: Database>(&mut self, context: &mut Ctx<DB>, to: Address) {
        for address in [context.tx.caller, to, context.block.beneficiary] {
            self.mark(address, REACHED);
        }
        // op-geth's tracer names this vault, and not the two others.
        if let (RuleSet::OpStack, Some(vault)) = (context.chain.rules.set, context.chain.rules.base_fee_recipient) {
            self.mark(vault, REACHED);
        }
        let before = context.journaled_state.inner.state.get(&to).map(Account::original_info).unwrap_or_default();
        // A read that fails does so again in the run, and ends it there.
        let code = before.code.or_else(|| context.journaled_state.database.code_by_hash(before.code_hash).ok());
        self.mark_delegate(context, code.as_ref());
    }

    pub fn create(&mut self, address: Address) {
        self.mark(address, REACHED | CREATED);
    }

    pub fn step(&mut self, opcode: u8, interpreter: &Interpreter) {
        let stack = interpreter.stack.data();
        let word = |below_top: usize| stack.len().checked_sub(below_top + 1).map(|at| stack[at]);
        let address = |below_top| word(below_top).map(|word| (Address::from_word(word.into()), None));
        self.at_hand = match opcode {
            // SLOAD, SSTORE
            0x54 | 0x55 => word(0).map(|slot| (interpreter.input.target_address(), Some(slot))),
            // BALANCE, EXTCODESIZE, EXTCODECOPY, EXTCODEHASH, SELFDESTRUCT
            0x31 | 0x3b | 0x3c | 0x3f | 0xff => address(0),
            // CALL, CALLCODE, DELEGATECALL, STATICCALL
            0xf1 | 0xf2 | 0xf4 | 0xfa if stack.len() >= 5 => address(1),
            _ => None,
        };
        self.flag(NAMED);
    }

    fn flag(&mut self, flag: u8) {
        let Some((address, slot)) = self.at_hand else { return };
        let seen = self.accounts.entry(address).or_default();
        match slot {
            Some(slot) => *seen.slots.entry(slot).or_default() |= flag,
            None => seen.flags |= flag,
        }
    }

    /// After an instruction that did not fail.
    pub fn step_end<DB: Database>(&mut self, opcode: u8, own: Address, context: &Ctx<DB>) {
        self.flag(REACHED);
        match (opcode, self.at_hand.take()) {
            (0xff, _) => self.mark(own, DESTRUCTED),
            (0xf1 | 0xf2 | 0xf4 | 0xfa, Some((address, _))) => {
                let called = context.journaled_state.state.get(&address);
                self.mark_delegate(context, called.and_then(|account| account.info.code.as_ref()));
            }
            _ => (),
        }
    }

    /// A call to an account that delegates (EIP-7702) touches its delegate too.
    fn mark_delegate<DB: Database>(&mut self, context: &Ctx<DB>, code: Option<&Bytecode>) {
        let delegate = code.and_then(Bytecode::eip7702_address);
        if let Some(delegate) = delegate.filter(|_| context.cfg.spec.is_enabled_in(SpecId::PRAGUE)) {
            self.mark(delegate, REACHED);
        }
    }

    /// For each account that was touched or loaded: kind 4, address 20, flags u8, before, after, n u32 × (key 32, flags u8, before 32,
    /// after 32); before and after are nonce u64, balance 32, code hash 32, n u32 code.
    pub fn write<DB: Database>(&mut self, context: &mut Ctx<DB>, record: &mut Record, with_codes: bool) -> Result<(), DB::Error> {
        for authorization in context.tx.authorization_list.clone() {
            if let Some(authority) = authorization.authority() {
                self.mark(authority, REACHED);
            }
        }
        for address in context.journaled_state.state.keys() {
            self.accounts.entry(*address).or_default();
        }
        for (address, seen) in core::mem::take(&mut self.accounts) {
            let account = match context.journaled_state.state.get(&address) {
                Some(account) => account.clone(),
                None => context.journaled_state.database.basic(address)?.map(Account::from).unwrap_or_default(),
            };
            record.bytes.push(ACCOUNT);
            record.bytes.extend_from_slice(address.as_slice());
            record.bytes.push(seen.flags);
            let after = if account.is_selfdestructed() { AccountInfo::default() } else { account.info.clone() };
            for info in [account.original_info(), after] {
                write_info(context, &mut record.bytes, &info, with_codes)?;
            }
            write_slots(context, &mut record.bytes, address, &account, seen)?;
            record.end_event();
        }
        Ok(())
    }
}

fn write_info<DB: Database>(context: &mut Ctx<DB>, out: &mut Vec<u8>, info: &AccountInfo, with_code: bool) -> Result<(), DB::Error> {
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

fn write_slots<DB: Database>(
    context: &mut Ctx<DB>,
    out: &mut Vec<u8>,
    address: Address,
    account: &Account,
    mut seen: Seen,
) -> Result<(), DB::Error> {
    for key in account.storage.keys() {
        seen.slots.entry(*key).or_default();
    }
    out.extend_from_slice(&(seen.slots.len() as u32).to_le_bytes());
    for (key, flags) in seen.slots {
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
