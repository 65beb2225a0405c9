//! The functions with which `src/store/state-cache.ts` reads, fills and expires this thread's cache of accounts and slots
//! (`../evm/src/state_cache.rs`). A key and its value cross in one buffer: address 20 ‖ slot 32 ‖ value.
use drover_evm::state_cache::{Cache, Entry, Key, STATE_CACHE, StateCache};
use napi::{Error, Result, bindgen_prelude::Uint8ArraySlice};
use napi_derive::napi;

const SLOT_AT: usize = 20;
const VALUE_AT: usize = 52;

/// Replaces the cache with an empty one for `slots_max` slots.
#[napi]
pub fn state_reset(slots_max: u32) {
    // Free the old cache before the new one is allocated.
    STATE_CACHE.take();
    STATE_CACHE.set(StateCache::new(slots_max as usize));
}

/// Makes `last_block` the last valid block of the open entries that have one of these fingerprints.
#[napi]
pub fn state_expire(fingerprints: &[i32], last_block: u32) {
    STATE_CACHE.with_borrow_mut(|cache| cache.expire(fingerprints, last_block));
}

/// Writes the value that the key in `buffer` has after `block`. Returns false if it is not cached.
#[napi]
pub fn state_get(mut buffer: Uint8ArraySlice, is_slot: bool, block: u32) -> Result<bool> {
    // SAFETY: JavaScript does not run during the call, and no other argument refers to the buffer.
    let buffer = unsafe { buffer.as_mut() };

    let found = STATE_CACHE.with_borrow_mut(|cache| {
        let key = key_in(buffer, is_slot)?;
        let out = &mut buffer[VALUE_AT..];
        if is_slot { get(&mut cache.slots, &key, block, out) } else { get(&mut cache.accounts, &key, block, out) }
    });
    found.ok_or_else(too_short)
}

/// Caches the key and the value in `buffer` for a range of blocks. The entry is open if `last_block` is 2^32 - 1.
#[napi]
pub fn state_put(buffer: &[u8], is_slot: bool, first_block: u32, last_block: u32, fingerprint: i32) -> Result<()> {
    let done = STATE_CACHE.with_borrow_mut(|cache| {
        let key = key_in(buffer, is_slot)?;
        let value = &buffer[VALUE_AT..];
        if is_slot {
            cache.slots.put(Entry { key, value: *value.first_chunk()?, first_block, last_block }, fingerprint);
        } else {
            cache.accounts.put(Entry { key, value: *value.first_chunk()?, first_block, last_block }, fingerprint);
        }
        Some(())
    });
    done.ok_or_else(too_short)
}

/// Copies a cached value to `out`, and returns whether there is one. Returns `None` if `out` is too short.
fn get<const N: usize>(cache: &mut Cache<[u8; N]>, key: &Key, block: u32, out: &mut [u8]) -> Option<bool> {
    let Some(value) = cache.get(key, block) else { return Some(false) };
    *out.first_chunk_mut()? = *value;
    Some(true)
}

fn key_in(buffer: &[u8], is_slot: bool) -> Option<Key> {
    let (address, rest) = buffer.split_first_chunk::<SLOT_AT>()?;
    let slot = rest.first_chunk()?;
    Some(Key { address: *address, slot: if is_slot { *slot } else { [0; 32] } })
}

fn too_short() -> Error {
    Error::from_reason("the buffer is too short for a key and its value")
}
