//! Reads a store's accounts and slots through our build of LMDB (`vendor/lmdb/row-reader.h`), which checks each page and never
//! waits for the disk. A key is looked up in the *state tables*, which have the store's own rows, and then in the *synced
//! state*, the base state that state sync has downloaded.
use super::{HashedKey, rows};
use std::{ffi::c_void, ptr::null, slice};

/// LMDB's `MDB_NOTFOUND`.
const NOT_FOUND: i32 = -30_798;

/// LMDB's `MDB_val`.
#[repr(C)]
pub struct Value {
    length: usize,
    bytes: *const u8,
}

/// `read_row` of row-reader.h.
pub type ReadRow =
    unsafe extern "C" fn(transaction: *mut c_void, table: u32, is_seek: i32, key: *mut Value, row: *mut Value) -> i32;

/// One table in one read transaction.
#[derive(Clone, Copy)]
pub struct Table {
    read_row: ReadRow,
    transaction: *mut c_void,
    number: u32,
}

enum Search {
    Exact,
    AtOrAfter,
}

impl Table {
    /// # Safety
    /// The transaction must be an open read transaction of this thread, and stay open for as long as the table exists.
    pub unsafe fn new(read_row: ReadRow, transaction: *mut c_void, number: u32) -> Self {
        Self { read_row, transaction, number }
    }

    /// Returns the row, or `Some(None)` if there is none. Returns `None` if a page is not in memory or is damaged.
    fn read(&self, key: &[u8], search: Search) -> Option<Option<&[u8]>> {
        let mut key = Value { length: key.len(), bytes: key.as_ptr() };
        let mut row = Value { length: 0, bytes: null() };
        let is_seek = matches!(search, Search::AtOrAfter).into();

        // SAFETY: the transaction is open, as `new` requires, and LMDB does not write to the key's bytes.
        match unsafe { (self.read_row)(self.transaction, self.number, is_seek, &mut key, &mut row) } {
            NOT_FOUND => Some(None),
            0 if row.length == 0 => Some(Some(&[])),
            // SAFETY: the row is in LMDB's memory map, where it stays unchanged until the transaction ends.
            0 => Some(Some(unsafe { slice::from_raw_parts(row.bytes, row.length) })),
            _ => None,
        }
    }
}

/// The tables of a synced state that is complete and trusted (`src/store/base-state/synced-state.ts`). Its keys are sorted into
/// *packs*, rows with many consecutive keys, and an index finds a key's pack.
pub struct SyncedState {
    pub index: Table,
    pub packs: Table,
}

/// The tables from which the state of one block is read.
pub struct Tables {
    pub accounts: Table,
    pub storage: Table,
    /// True if a key without a row may exist in the base state. If false, such a key is absent.
    pub has_partial_state: bool,
    /// The table that marks each account whose storage a block has cleared, if there are any. The base state may still hold the
    /// old slots of such an account.
    pub cleared: Option<Table>,
    pub synced: Option<SyncedState>,
}

impl Tables {
    /// Returns a key's value in its stored encoding, which is empty if it is absent. Returns `None` if the key must be left to
    /// the TypeScript code, which handles every case.
    pub(super) fn get(&self, key: &HashedKey) -> Option<&[u8]> {
        let table = if key.is_slot { &self.storage } else { &self.accounts };
        if let Some(row) = table.read(key.as_slice(), Search::Exact)? {
            return Some(row);
        }
        if !self.has_partial_state {
            return Some(&[]);
        }

        // Give up on a slot if its account's storage has been cleared, or if the marker cannot be read. Whether the base
        // state's value is still valid then depends on when the base state was read.
        let cleared = self.cleared.as_ref().filter(|_| key.is_slot);
        if cleared.is_some_and(|markers| markers.read(&key.bytes[..32], Search::Exact) != Some(None)) {
            return None;
        }

        self.synced.as_ref()?.get(key.as_slice())
    }
}

impl SyncedState {
    fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let Some(index_row) = self.index.read(key, Search::AtOrAfter)? else { return Some(&[]) };
        let number = rows::pack_number(index_row, key)?;
        let pack = self.packs.read(&number.to_be_bytes(), Search::Exact)??;
        rows::find_in_pack(pack, key)
    }
}
