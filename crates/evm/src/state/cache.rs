//! A set-associative cache of accounts or slots by plain key, so that a hit needs no keccak.
//!
//! An entry holds a value together with the range of blocks in which the key is known to have it. A read at another
//! block extends the range if the diff layers cover the blocks between, and none of them changes the key. Entries are
//! therefore never invalidated, a new block costs the cache nothing, and states can be read in any order.
use super::{
    layers::{fingerprint, Layers},
    HashedKey, PlainKey, Word,
};

const WAYS: usize = 8;
/// A way has the index of its entry in its upper bits, then a tag from the key's hash, and a bit that each hit sets.
/// It is 0 while it is unused.
const INDEX_SHIFT: u32 = 14;
const TAG_MASK: u32 = (1 << INDEX_SHIFT) - 2;
const REFERENCED: u32 = 1;
const ENTRIES_MAX: usize = 1 << (32 - INDEX_SHIFT);
/// A key's value at a block this near replaces its entry. Others, such as `latest` and `finalized`, have one each.
const NEAR_BLOCKS: u32 = 16;

struct Entry<T> {
    address: [u8; 20],
    slot: Word,
    value: T,
    /// Identifies the key in the diff layers.
    fingerprint: u32,
    first_block: u32,
    last_block: u32,
}

pub struct Cache<T> {
    sets: Vec<[u32; WAYS]>,
    /// Its capacity is reserved at once, so that a read never allocates. Memory is used only as it fills.
    entries: Vec<Entry<T>>,
}

impl<T: Copy> Cache<T> {
    pub fn new(entries_max: usize) -> Self {
        let sets = entries_max.min(ENTRIES_MAX) / WAYS;
        Self { sets: vec![[0; WAYS]; sets], entries: Vec::with_capacity(sets * WAYS) }
    }

    /// Returns the key's value after block `number`, if that follows from an entry.
    #[inline(always)]
    pub fn get(&mut self, key: &PlainKey, number: u32, layers: &Layers) -> Option<T> {
        let (set, tag) = self.place(key);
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
        let (set, tag) = self.place(key);
        let Some(ways) = self.sets.get_mut(set) else { return };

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

    /// Returns a key's set, and its tag, which is never 0. Keys that are chosen to collide only evict each other.
    #[inline(always)]
    fn place(&self, key: &PlainKey) -> (usize, u32) {
        let word = |bytes: &[u8], at: usize| u64::from_le_bytes(*bytes[at..].first_chunk().expect("the word is in range"));
        let address = word(&key.address, 0) ^ word(&key.address, 12).rotate_left(31);
        let slot = word(&key.slot, 0).rotate_left(17) ^ word(&key.slot, 24).swap_bytes();

        let product = u128::from(address ^ slot) * 0x9e37_79b9_7f4a_7c15;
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

    /// Extends the range to a block, unless the key may have another value there. Returns whether it is in the range.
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

/// Picks an unused way, or else one without a hit, as CLOCK does. Keys that are read once thus do not evict a pool's.
fn choose_victim(ways: &mut [u32; WAYS], tag: u32) -> usize {
    if let Some(unused) = ways.iter().position(|way| *way == 0) {
        return unused;
    }

    let first = (tag >> 1) as usize % WAYS;
    if let Some(at) = (first..first + WAYS).map(|at| at % WAYS).find(|at| ways[*at] & REFERENCED == 0) {
        return at;
    }

    ways.iter_mut().for_each(|way| *way &= !REFERENCED);
    first
}
