//! A set-associative cache of accounts or slots by their unhashed key, so that a hit needs no keccak.
//!
//! An entry holds a value together with the range of blocks in which the key is known to have it. A read at another block
//! consults the *diff layers*, which list the state changes of each recent block. It extends the range if the layers cover the
//! blocks in between, and none of them changes the key. Entries are therefore never invalidated, a new block needs no update of
//! the cache, and states can be read in any order.
use super::{
    HashedKey, PlainKey, Word,
    layers::{Layers, fingerprint},
};

/// The number of entries in a set.
const WAYS: usize = 8;

// A way is a u32 that holds, from its highest bits down: the index of its entry, a tag from the key's hash, and the
// `REFERENCED` bit, which each hit sets. An unused way is 0.
const INDEX_SHIFT: u32 = 14;
const TAG_MASK: u32 = (1 << INDEX_SHIFT) - 2;
const REFERENCED: u32 = 1;
const ENTRIES_MAX: usize = 1 << (32 - INDEX_SHIFT);

/// A new value replaces the key's existing entry if their blocks are at most this far apart. Blocks that are further
/// apart, such as `latest` and `finalized`, get separate entries.
const NEAR_BLOCKS: u32 = 16;

/// 2^64 divided by the golden ratio, the usual factor for multiplicative hashing.
const HASH_FACTOR: u128 = 0x9e37_79b9_7f4a_7c15;

struct Entry<T> {
    address: [u8; 20],
    slot: Word,
    value: T,
    /// 32 bits of the key's keccak hash, by which the diff layers index their changes.
    fingerprint: u32,
    first_block: u32,
    last_block: u32,
}

pub struct Cache<T> {
    sets: Vec<[u32; WAYS]>,
    /// The entries of all sets. The full capacity is reserved up front, so that a read never allocates, but the operating
    /// system commits the memory only as it fills.
    entries: Vec<Entry<T>>,
}

impl<T: Copy> Cache<T> {
    pub fn new(entries_max: usize) -> Self {
        let sets = entries_max.min(ENTRIES_MAX) / WAYS;
        Self { sets: vec![[0; WAYS]; sets], entries: Vec::with_capacity(sets * WAYS) }
    }

    /// Returns the key's value after block `number`, or `None` if no entry is known to be valid at that block.
    #[inline(always)]
    pub fn get(&mut self, key: &PlainKey, number: u32, layers: &Layers) -> Option<T> {
        let (set, tag) = self.locate(key);
        for way in self.sets.get_mut(set)? {
            if *way & TAG_MASK != tag {
                continue;
            }

            let entry = &mut self.entries[index_of(*way)];
            if entry.is_of(key) && entry.extend_to(number, key.is_slot, layers) {
                *way |= REFERENCED;
                return Some(entry.value);
            }
        }
        None
    }

    /// Records the key's value after block `number`.
    pub fn put(&mut self, key: &PlainKey, hashed: &HashedKey, number: u32, value: T) {
        let (set, tag) = self.locate(key);
        let Some(ways) = self.sets.get_mut(set) else { return };

        // Replace the key's entry for a nearby block if there is one, and otherwise choose a way to evict.
        let is_outdated = |way: &u32| {
            let entry = || &self.entries[index_of(*way)];
            *way & TAG_MASK == tag && entry().is_of(key) && entry().last_block.abs_diff(number) <= NEAR_BLOCKS
        };
        let at = ways.iter().position(is_outdated).unwrap_or_else(|| choose_victim(ways, tag));

        let fingerprint = fingerprint(hashed.as_slice());
        let entry = Entry { address: key.address, slot: key.slot, value, fingerprint, first_block: number, last_block: number };
        let index = if ways[at] == 0 { self.entries.len() } else { index_of(ways[at]) };
        match self.entries.get_mut(index) {
            Some(replaced) => *replaced = entry,
            None => self.entries.push(entry),
        }
        ways[at] = (index as u32) << INDEX_SHIFT | tag;
    }

    /// Returns the index of a key's set, and its tag, which is never 0. The hash need not resist attacks, because keys that are
    /// crafted to collide only evict entries of their own set.
    #[inline(always)]
    fn locate(&self, key: &PlainKey) -> (usize, u32) {
        let word = |bytes: &[u8], at: usize| u64::from_le_bytes(*bytes[at..].first_chunk().expect("the word is in range"));
        let address = word(&key.address, 0) ^ word(&key.address, 12).rotate_left(31);
        let slot = word(&key.slot, 0).rotate_left(17) ^ word(&key.slot, 24).swap_bytes();

        let product = u128::from(address ^ slot) * HASH_FACTOR;
        let hash = product as u64 ^ (product >> 64) as u64;
        let set = ((hash >> 32) * self.sets.len() as u64) >> 32;
        (set as usize, (hash as u32 & TAG_MASK).max(2))
    }
}

impl<T> Entry<T> {
    #[inline(always)]
    fn is_of(&self, key: &PlainKey) -> bool {
        self.slot == key.slot && self.address == key.address
    }

    /// Extends the entry's range to block `number`, if the layers prove that the key is unchanged. Returns true if the block is
    /// then in the range.
    #[inline(always)]
    fn extend_to(&mut self, number: u32, is_slot: bool, layers: &Layers) -> bool {
        if number > self.last_block && layers.is_unchanged(self.fingerprint, is_slot, self.last_block, number) {
            self.last_block = number;
        }
        if number < self.first_block && layers.is_unchanged(self.fingerprint, is_slot, number, self.first_block) {
            self.first_block = number;
        }
        (self.first_block..=self.last_block).contains(&number)
    }
}

#[inline(always)]
fn index_of(way: u32) -> usize {
    (way >> INDEX_SHIFT) as usize
}

/// Picks the way to fill: an unused one, or else one without a recent hit, as the CLOCK algorithm does. Keys that are read only
/// once thus do not evict frequently read ones, such as the slots of a liquidity pool.
fn choose_victim(ways: &mut [u32; WAYS], tag: u32) -> usize {
    if let Some(unused) = ways.iter().position(|way| *way == 0) {
        return unused;
    }

    let first = (tag >> 1) as usize % WAYS;
    if let Some(at) = (first..first + WAYS).map(|at| at % WAYS).find(|at| ways[*at] & REFERENCED == 0) {
        return at;
    }

    // Every way has had a hit, so clear the bits and evict the first.
    ways.iter_mut().for_each(|way| *way &= !REFERENCED);
    first
}
