//! The *reader*: reads accounts and slots of a store in native code, without calling the *host*, the TypeScript code that
//! embeds the EVM (docs/internals/fast-calls.md). Its counterpart in the host is `src/store/native-reader.ts`, and
//! `src/store/flat-state.ts` defines what a read returns.
//!
//! A read checks the cache, then the *diff layers* (the changes of recent blocks that the store has not merged into its tables
//! yet), and then those LMDB tables. It is *declined* if the key needs anything else (state history, cleared storage, snapshot
//! chunks or fetched keys), or a page that is not in memory or is damaged. The host then reads the key itself, and passes the
//! value back to the cache. It does not do so if it has only guessed the value, as it may in a trial.
//!
//! Each thread has one reader. It follows one store for as long as that only gains blocks, and the host resets it after a reorg
//! or a repair.
mod cache;
mod layers;
mod rows;
mod tables;

use crate::short_keccak::short_keccak;
use cache::Cache;
use layers::Layers;
use std::{cell::RefCell, ops::Range};
pub use tables::{ReadRow, SyncedState, Table, Tables};

/// An encoded account: nonce 8 ‖ balance 32 ‖ code hash 32 ‖ exists 1.
pub type Account = [u8; 73];
pub type Word = [u8; 32];

// The positions of the fields in an `Account`.
const NONCE: Range<usize> = 0..8;
const BALANCE: Range<usize> = 8..40;
pub(crate) const CODE_HASH: Range<usize> = 40..72;
pub(crate) const EXISTS_AT: usize = 72;

/// The unhashed key of an account, or of one of its slots.
#[derive(Clone, Copy, PartialEq, Eq)]
struct PlainKey {
    address: [u8; 20],
    /// Zero for an account.
    slot: Word,
    is_slot: bool,
}

/// The key under which the store has an account or a slot.
#[derive(Clone, Copy)]
struct HashedKey {
    bytes: [u8; 64],
    is_slot: bool,
}

impl HashedKey {
    fn as_slice(&self) -> &[u8] {
        &self.bytes[..if self.is_slot { 64 } else { 32 }]
    }
}

/// The state that the host has selected for reading: that after block `number`, in one read transaction of the store.
pub struct Selection {
    /// The id that the host has chosen for this selection, which is never 0.
    pub id: u32,
    pub number: u32,
    /// The store's tables, if they are valid at this block for every key that no layer changes.
    pub tables: Option<Tables>,
}

/// The ratio between the capacities of the slot cache and the account cache.
const SLOTS_PER_ACCOUNT: usize = 8;
/// The size of `Reader::address_hashes`, which is indexed by one byte.
const ADDRESS_HASHES: usize = 256;

pub struct Reader {
    accounts: Cache<Account>,
    slots: Cache<Word>,
    layers: Layers,
    /// A direct-mapped cache of the hashes of addresses. It is effective because most slots belong to a few contracts.
    address_hashes: Vec<Option<([u8; 20], Word)>>,
    selection: Option<Selection>,
    /// The last key that was declined. The host reads it next, and begins by asking this reader again, which can then decline
    /// at once.
    declined: Option<(PlainKey, HashedKey)>,
}

thread_local! {
    static READER: RefCell<Option<Box<Reader>>> = const { RefCell::new(None) };
}

/// Replaces this thread's reader with an empty one, whose first layer will be that of the block after `merged_to`.
pub fn reset(slots_max: usize, merged_to: u32) {
    // Free the old reader before the new one is allocated.
    READER.set(None);
    READER.set(Some(Box::new(Reader {
        accounts: Cache::new(slots_max / SLOTS_PER_ACCOUNT),
        slots: Cache::new(slots_max),
        layers: Layers::new(merged_to),
        address_hashes: vec![None; ADDRESS_HASHES],
        selection: None,
        declined: None,
    })));
}

/// Runs `work` on this thread's reader. Returns `None` if there is none.
#[inline(always)]
pub fn with_reader<T>(work: impl FnOnce(&mut Reader) -> Option<T>) -> Option<T> {
    READER.with_borrow_mut(|reader| work(reader.as_mut()?))
}

impl Reader {
    /// Adds the layer of the next block, from the lists of `src/store/diff-layers/diff-layer.ts`. Returns `None` if
    /// they are malformed, after which the reader must be reset.
    pub fn add_layer(&mut self, keys: &[u8], values: &[u8], clears_storage: bool) -> Option<()> {
        self.select(None);
        self.layers.push(keys, values, clears_storage)
    }

    /// Drops the layers up to block `merged_to`, which may be beyond the newest.
    pub fn drop_layers(&mut self, merged_to: u32) {
        self.select(None);
        self.layers.drop_up_to(merged_to);
    }

    /// Selects the state that later reads use. Its block must not be newer than the newest layer.
    pub fn select(&mut self, selection: Option<Selection>) {
        self.selection = selection;
        self.declined = None;
    }

    /// Reads an account of the selection with this id. Returns `None` if the host must read it.
    #[inline]
    pub fn account(&mut self, id: u32, address: &[u8; 20]) -> Option<Account> {
        let number = self.number_of(id)?;
        let key = PlainKey { address: *address, slot: [0; 32], is_slot: false };
        if let Some(account) = self.accounts.get(&key, number, &self.layers) {
            return Some(account);
        }

        let (account, hashed) = self.load(&key, rows::decode_account)?;
        self.accounts.put(&key, &hashed, number, account);
        Some(account)
    }

    /// Like `account`, for a slot.
    #[inline]
    pub fn slot(&mut self, id: u32, address: &[u8; 20], slot: &Word) -> Option<Word> {
        let number = self.number_of(id)?;
        let key = PlainKey { address: *address, slot: *slot, is_slot: true };
        if let Some(value) = self.slots.get(&key, number, &self.layers) {
            return Some(value);
        }

        let (value, hashed) = self.load(&key, rows::decode_slot)?;
        self.slots.put(&key, &hashed, number, value);
        Some(value)
    }

    /// Caches an account that the host has read itself, under the key of the last declined read.
    pub fn remember_account(&mut self, id: u32, account: Account) -> Option<()> {
        let number = self.number_of(id)?;
        let (key, hashed) = self.declined.take().filter(|(key, _)| !key.is_slot)?;
        self.accounts.put(&key, &hashed, number, account);
        Some(())
    }

    /// Like `remember_account`, for a slot.
    pub fn remember_slot(&mut self, id: u32, value: Word) -> Option<()> {
        let number = self.number_of(id)?;
        let (key, hashed) = self.declined.take().filter(|(key, _)| key.is_slot)?;
        self.slots.put(&key, &hashed, number, value);
        Some(())
    }

    /// Returns the block number of the current selection, or `None` if it does not have this id.
    #[inline(always)]
    fn number_of(&self, id: u32) -> Option<u32> {
        self.selection.as_ref().filter(|selection| selection.id == id).map(|selection| selection.number)
    }

    /// Reads a key that is not cached, and returns its value and its hash. Returns `None` to decline it.
    fn load<T>(&mut self, key: &PlainKey, decode: fn(&[u8]) -> Option<T>) -> Option<(T, HashedKey)> {
        if self.declined.is_some_and(|(declined, _)| declined == *key) {
            return None;
        }

        let hashed = self.hash(key);
        let value = self.row(&hashed).and_then(decode);
        self.declined = value.is_none().then_some((*key, hashed));
        Some((value?, hashed))
    }

    /// Returns a key's value in its stored encoding, which is empty if the key is absent. Returns `None` to decline it.
    fn row(&self, key: &HashedKey) -> Option<&[u8]> {
        let Selection { number, tables, .. } = self.selection.as_ref()?;
        match self.layers.find(key, *number) {
            layers::Found::Value(row) => Some(row),
            layers::Found::Later => None,
            layers::Found::Unchanged => tables.as_ref()?.get(key),
        }
    }

    fn hash(&mut self, key: &PlainKey) -> HashedKey {
        let mut bytes = [0; 64];
        if !key.is_slot {
            bytes[..32].copy_from_slice(&keccak(&key.address));
            return HashedKey { bytes, is_slot: false };
        }

        let known = &mut self.address_hashes[usize::from(key.address[10] ^ key.address[19])];
        let (_, address_hash) = match known {
            Some(entry) if entry.0 == key.address => entry,
            _ => known.insert((key.address, keccak(&key.address))),
        };
        bytes[..32].copy_from_slice(address_hash);
        bytes[32..].copy_from_slice(&keccak(&key.slot));
        HashedKey { bytes, is_slot: true }
    }
}

fn keccak(input: &[u8]) -> Word {
    short_keccak(input).to_be_bytes()
}
