//! A copy of the store's diff layers, with one index over all of them. It leads from a key's fingerprint to its newest
//! change, and each change links to the one before it. Keys that share a fingerprint share that list.
use super::HashedKey;
use revm::primitives::HashMap;
use std::{collections::VecDeque, iter::successors};

/// The tag of a slot's key (`src/store/rows/rows.ts`).
const SLOT: u8 = 2;

/// The position of a change.
#[derive(Clone, Copy)]
struct Link {
    block: u32,
    index: u32,
}

struct Change {
    /// The offset in its layer of: key length 1 ‖ value length 1 ‖ key ‖ value.
    at: u32,
    earlier: Option<Link>,
}

#[derive(Default)]
struct Layer {
    bytes: Vec<u8>,
    changes: Vec<Change>,
}

impl Layer {
    /// Returns the key and the new value of a change.
    fn read(&self, change: &Change) -> (&[u8], &[u8]) {
        let bytes = &self.bytes[change.at as usize..];
        let (key_length, value_length) = (usize::from(bytes[0]), usize::from(bytes[1]));
        bytes[2..][..key_length + value_length].split_at(key_length)
    }
}

/// What the layers say about a key at a block.
pub enum Found<'a> {
    /// The value that the newest change up to that block has set, in its stored encoding.
    Value(&'a [u8]),
    /// Only later blocks change it, so the tables may already have one of their values.
    Later,
    Unchanged,
}

pub struct Layers {
    /// The block before the first layer.
    merged_to: u32,
    layers: VecDeque<Layer>,
    newest: HashMap<u32, Link>,
    /// The newest block that has cleared an account's storage, or 0. Its layer does not list the slots of the base state.
    cleared_at: u32,
}

impl Layers {
    pub fn new(merged_to: u32) -> Self {
        Self { merged_to, layers: VecDeque::new(), newest: HashMap::default(), cleared_at: 0 }
    }

    /// Adds the layer of the next block. Returns `None` if its lists are malformed.
    pub fn push(&mut self, mut keys: &[u8], mut values: &[u8], clears_storage: bool) -> Option<()> {
        let block = self.last_block() + 1;
        if clears_storage {
            self.cleared_at = block;
        }

        let mut layer = Layer::default();
        while let Some((&tag, rest)) = keys.split_first() {
            let key;
            (key, keys) = rest.split_at_checked(if tag == SLOT { 64 } else { 32 })?;

            // Each key has its new value, its previous value and its preimage.
            let value = take_sized(&mut values)?;
            take_sized(&mut values)?;
            take_sized(&mut values)?;

            let earlier = self.newest.insert(fingerprint(key), Link { block, index: layer.changes.len() as u32 });
            layer.changes.push(Change { at: layer.bytes.len() as u32, earlier });
            layer.bytes.extend([key.len() as u8, value.len() as u8]);
            layer.bytes.extend_from_slice(key);
            layer.bytes.extend_from_slice(value);
        }

        layer.bytes.shrink_to_fit();
        layer.changes.shrink_to_fit();
        self.layers.push_back(layer);
        Some(())
    }

    /// Drops the layers up to a block, which may be beyond the last.
    pub fn drop_up_to(&mut self, merged_to: u32) {
        let count = merged_to.saturating_sub(self.merged_to) as usize;
        self.layers.drain(..count.min(self.layers.len()));
        self.merged_to = self.merged_to.max(merged_to);
        self.newest.retain(|_, link| link.block > merged_to);
    }

    /// Looks up a key after block `number`.
    pub fn find(&self, key: &HashedKey, number: u32) -> Found<'_> {
        let mut found = Found::Unchanged;
        for (block, layer, change) in self.changes_of(fingerprint(key.as_slice())) {
            let (changed_key, value) = layer.read(change);
            if changed_key != key.as_slice() {
                continue;
            }
            if block <= number {
                return Found::Value(value);
            }
            found = Found::Later;
        }
        found
    }

    /// Returns true if the layers prove that a key has the same value after blocks `from` and `to`.
    pub fn is_unchanged(&self, fingerprint: u32, is_slot: bool, from: u32, to: u32) -> bool {
        let is_covered = from >= self.merged_to && to <= self.last_block();
        let may_be_cleared = is_slot && self.cleared_at > from;
        if !is_covered || may_be_cleared {
            return false;
        }

        let blocks = self.changes_of(fingerprint).map(|(block, ..)| block);
        blocks.take_while(|block| *block > from).all(|block| block > to)
    }

    fn last_block(&self) -> u32 {
        self.merged_to + self.layers.len() as u32
    }

    /// Lists the changes of all keys with this fingerprint, newest first.
    fn changes_of(&self, fingerprint: u32) -> impl Iterator<Item = (u32, &Layer, &Change)> {
        // A link to a layer that has been dropped ends the list.
        let follow = |link: Option<Link>| {
            let Link { block, index } = link?;
            let layer = self.layers.get(block.checked_sub(self.merged_to + 1)? as usize)?;
            Some((block, layer, &layer.changes[index as usize]))
        };
        successors(follow(self.newest.get(&fingerprint).copied()), move |(_, _, change)| follow(change.earlier))
    }
}

/// Returns 32 bits that depend on both hashes of a key.
pub fn fingerprint(hashed_key: &[u8]) -> u32 {
    let word = |bytes: Option<&[u8; 4]>| u32::from_le_bytes(*bytes.expect("a hashed key has at least 32 bytes"));
    word(hashed_key.first_chunk()) ^ word(hashed_key.last_chunk())
}

/// Takes `length 1 ‖ bytes` from the start of a list.
fn take_sized<'a>(list: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (&length, rest) = list.split_first()?;
    let (bytes, rest) = rest.split_at_checked(length.into())?;
    *list = rest;
    Some(bytes)
}
