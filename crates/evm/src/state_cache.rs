//! A set-associative cache of accounts and slots by their unhashed key, so that a hit needs neither keccak nor a call to the
//! *host*, the TypeScript code that embeds the EVM. Each thread has one.
//!
//! The cache knows nothing of the store. The host fills it, and says for which blocks each value is valid
//! (`src/store/state-cache.ts`). An *open* entry stays valid in all later blocks, until the host *expires* it.
use revm::primitives::HashSet;
use std::cell::RefCell;

/// An encoded account: nonce 8 ‖ balance 32 ‖ code hash 32 ‖ exists 1.
pub type Account = [u8; 73];
pub type Word = [u8; 32];

/// The `last_block` of an open entry.
const OPEN: u32 = u32::MAX;
const SLOTS_PER_ACCOUNT: usize = 8;
/// The number of entries in a set.
const WAYS: usize = 8;

// A way is a u32 that holds, from its highest bits down: the index of its entry, a tag from the key's hash, and the
// `REFERENCED` bit, which each hit sets. An unused way is 0.
const INDEX_SHIFT: u32 = 14;
const TAG_MASK: u32 = (1 << INDEX_SHIFT) - 2;
const REFERENCED: u32 = 1;
const ENTRIES_MAX: usize = 1 << (32 - INDEX_SHIFT);

/// A new value replaces an older one of its key if that was valid at most this many blocks earlier. Blocks that are further
/// apart, such as `latest` and `finalized`, get separate entries.
const NEAR_BLOCKS: u32 = 16;

/// 2^64 divided by the golden ratio, the usual factor for multiplicative hashing.
const HASH_FACTOR: u128 = 0x9e37_79b9_7f4a_7c15;

#[derive(Default)]
pub struct StateCache {
    pub accounts: Cache<Account>,
    pub slots: Cache<Word>,
}

thread_local! {
    pub static STATE_CACHE: RefCell<StateCache> = RefCell::default();
}

impl StateCache {
    pub fn new(slots_max: usize) -> Self {
        Self { accounts: Cache::new(slots_max / SLOTS_PER_ACCOUNT), slots: Cache::new(slots_max) }
    }

    /// Makes `last_block` the last valid block of the open entries that have one of these fingerprints.
    pub fn expire(&mut self, fingerprints: &[i32], last_block: u32) {
        let fingerprints = Fingerprints::new(fingerprints);
        self.accounts.expire(&fingerprints, last_block);
        self.slots.expire(&fingerprints, last_block);
    }
}

/// A set of fingerprints behind a Bloom filter with one hash, which rejects most others in a fraction of the time of a lookup.
struct Fingerprints {
    filter: Vec<u8>,
    exact: HashSet<i32>,
}

impl Fingerprints {
    fn new(fingerprints: &[i32]) -> Self {
        let mut set = Self { filter: vec![0; 1 << 16], exact: fingerprints.iter().copied().collect() };
        for fingerprint in fingerprints {
            set.filter[*fingerprint as u16 as usize] = 1;
        }
        set
    }

    #[inline(always)]
    fn contains(&self, fingerprint: &i32) -> bool {
        self.filter[*fingerprint as u16 as usize] != 0 && self.exact.contains(fingerprint)
    }
}

/// The unhashed key of a slot. That of an account has slot 0.
#[derive(PartialEq, Eq)]
pub struct Key {
    pub address: [u8; 20],
    pub slot: Word,
}

/// The value of a key after each block from `first_block` to `last_block`.
pub struct Entry<T> {
    pub key: Key,
    pub value: T,
    pub first_block: u32,
    pub last_block: u32,
}

pub struct Cache<T> {
    sets: Vec<[u32; WAYS]>,
    /// The entries of all sets. The full capacity is reserved up front, but the operating system commits the memory only as it
    /// fills.
    entries: Vec<Entry<T>>,
    /// The number by which the host expires each entry. These have a list of their own, because `expire` reads them all.
    fingerprints: Vec<i32>,
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self::new(0)
    }
}

impl<T> Cache<T> {
    fn new(entries_max: usize) -> Self {
        let sets = entries_max.min(ENTRIES_MAX) / WAYS;
        let capacity = sets * WAYS;
        Self { sets: vec![[0; WAYS]; sets], entries: Vec::with_capacity(capacity), fingerprints: Vec::with_capacity(capacity) }
    }

    /// Returns the key's value after `block`, or `None` if no entry is valid there.
    #[inline(always)]
    pub fn get(&mut self, key: &Key, block: u32) -> Option<&T> {
        let (set, tag) = self.locate(key);
        for way in self.sets.get_mut(set)? {
            if *way & TAG_MASK != tag {
                continue;
            }

            let entry = &self.entries[index_of(*way)];
            if entry.key == *key && (entry.first_block..=entry.last_block).contains(&block) {
                *way |= REFERENCED;
                return Some(&entry.value);
            }
        }
        None
    }

    pub fn put(&mut self, entry: Entry<T>, fingerprint: i32) {
        let (set, tag) = self.locate(&entry.key);
        let Some(ways) = self.sets.get_mut(set) else { return };

        let is_superseded = |way: &u32| *way & TAG_MASK == tag && entry.supersedes(&self.entries[index_of(*way)]);
        let at = ways.iter().position(is_superseded).unwrap_or_else(|| choose_victim(ways, tag));

        if ways[at] == 0 {
            ways[at] = (self.entries.len() as u32) << INDEX_SHIFT | tag;
            self.entries.push(entry);
            self.fingerprints.push(fingerprint);
        } else {
            let index = index_of(ways[at]);
            ways[at] = (index as u32) << INDEX_SHIFT | tag;
            self.entries[index] = entry;
            self.fingerprints[index] = fingerprint;
        }
    }

    fn expire(&mut self, fingerprints: &Fingerprints, last_block: u32) {
        for (entry, fingerprint) in self.entries.iter_mut().zip(&self.fingerprints) {
            if fingerprints.contains(fingerprint) && entry.last_block == OPEN {
                entry.last_block = last_block;
            }
        }
    }

    /// Returns the index of a key's set, and its tag, which is never 0. The hash need not resist attacks, because keys that are
    /// crafted to collide only evict entries of their own set.
    #[inline(always)]
    fn locate(&self, key: &Key) -> (usize, u32) {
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
    fn supersedes(&self, other: &Self) -> bool {
        let is_near = other.last_block.saturating_add(NEAR_BLOCKS) >= self.first_block;
        self.key == other.key && other.last_block <= self.last_block && is_near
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
