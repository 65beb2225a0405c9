//! The functions with which the *host* (`src/store/native-reader.ts`) uses this thread's *reader* (`../evm/src/state`), which
//! reads a store's accounts and slots in native code.
//!
//! The host gives the reader the *diff layers*: the changes of recent blocks that are not merged into the store's LMDB tables
//! yet. It then *selects* the block whose state is read, under an id that each read repeats.
use drover_evm::state::{self, ReadRow, Selection, SyncedState, Table, Tables, with_reader};
use napi::bindgen_prelude::Uint8ArraySlice;
use napi_derive::napi;
use std::{ffi::c_void, mem::transmute};

/// Offsets in the buffer of a read, whose layout is: address 20 ‖ slot 32 ‖ value.
const SLOT_AT: usize = 20;
const VALUE_AT: usize = 52;

/// Replaces the reader with an empty one that caches up to `slots_max` slots. Its first diff layer will be that of the block
/// after `merged_to`.
#[napi]
pub fn state_reset(slots_max: u32, merged_to: u32) {
    state::reset(slots_max as usize, merged_to);
}

/// Adds the diff layer of the next block. Returns false if it is malformed.
#[napi]
pub fn state_add_layer(keys: &[u8], values: &[u8], clears_storage: bool) -> bool {
    with_reader(|reader| reader.add_layer(keys, values, clears_storage)).is_some()
}

/// Drops the diff layers up to and including block `merged_to`.
#[napi]
pub fn state_drop_layers(merged_to: u32) {
    with_reader(|reader| Some(reader.drop_layers(merged_to)));
}

/// Selects the state after block `number`, or no state if `id` is 0. `has_partial_state` is true if a key without a row may
/// exist in the base state. Before the host ends an LMDB transaction that `addresses` refers to, it must select another state,
/// or none.
#[napi]
pub fn state_select(id: u32, number: u32, has_partial_state: bool, addresses: &[f64]) {
    let selection = (id != 0).then(|| Selection { id, number, tables: tables_at(addresses, has_partial_state) });
    with_reader(|reader| Some(reader.select(selection)));
}

/// Builds the tables from `addresses`, which has three numbers for each: the address of the function that reads rows, the
/// address of the transaction, and the table's number. The transaction is 0 if the table must not be read.
///
/// The five tables are, in order: accounts, storage, the accounts whose storage has been cleared, and the index and the data
/// ("packs") of the state that state sync has downloaded. Returns `None` if one of the first two cannot be read.
fn tables_at(addresses: &[f64], has_partial_state: bool) -> Option<Tables> {
    let table = |index: usize| {
        let &[read_row, transaction, number] = addresses.get(3 * index..)?.first_chunk()?;
        // SAFETY: the host has these addresses from our build of LMDB, which is never unloaded, and keeps the
        // transaction open while it is selected.
        (read_row != 0.0 && transaction != 0.0).then(|| unsafe {
            Table::new(transmute::<usize, ReadRow>(read_row as usize), transaction as usize as *mut c_void, number as u32)
        })
    };

    let synced = table(3).zip(table(4)).map(|(index, packs)| SyncedState { index, packs });
    Some(Tables { accounts: table(0)?, storage: table(1)?, has_partial_state, cleared: table(2), synced })
}

/// Reads the key in `buffer`, and writes its value there. Returns false if the host must read it.
#[napi]
pub fn state_read(id: u32, is_slot: bool, mut buffer: Uint8ArraySlice) -> bool {
    // SAFETY: JavaScript does not run during the call, and no other argument refers to the buffer.
    let buffer = unsafe { buffer.as_mut() };

    let found = with_reader(|reader| {
        let (key, value) = buffer.split_at_mut_checked(VALUE_AT)?;
        if is_slot {
            *value.first_chunk_mut()? = reader.slot(id, key.first_chunk()?, key[SLOT_AT..].first_chunk()?)?;
        } else {
            *value.first_chunk_mut()? = reader.account(id, key.first_chunk()?)?;
        }
        Some(())
    });
    found.is_some()
}

/// Caches the value in `buffer`, which the host has read itself after the last `state_read` returned false.
#[napi]
pub fn state_remember(id: u32, is_slot: bool, buffer: &[u8]) {
    with_reader(|reader| {
        let value = buffer.get(VALUE_AT..)?;
        if is_slot { reader.remember_slot(id, *value.first_chunk()?) } else { reader.remember_account(id, *value.first_chunk()?) }
    });
}
