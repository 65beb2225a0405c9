//! A copy of the store's *diff layers*, with one index over all of them. A layer holds the state changes of one recent block,
//! until the store merges them into its state tables on disk.
//!
//! The index maps a key's *fingerprint*, 32 bits of its hash, to its newest change, and each change links to the previous one.
//! Keys with the same fingerprint share that list.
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
    /// The offset in `Layer::bytes` of the change, which is encoded as: key length 1 ‖ value length 1 ‖ key ‖ value.
    at: u32,
    /// The previous change with the same fingerprint.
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
        let key_length = usize::from(bytes[0]);
        let value_length = usize::from(bytes[1]);
        bytes[2..][..key_length + value_length].split_at(key_length)
    }
}

/// The result of looking up a key in the layers at a block.
pub enum Found<'a> {
    /// The value that the newest change up to that block has set, in its stored encoding.
    Value(&'a [u8]),
    /// Only later blocks change the key. The state tables cannot be used, because they may already hold a later value.
    Later,
    /// No layer changes the key.
    Unchanged,
}

pub struct Layers {
    /// The block before the first layer. Its changes, and those of all earlier blocks, are in the state tables.
    merged_to: u32,
    layers: VecDeque<Layer>,
    /// The newest change for each fingerprint.
    newest: HashMap<u32, Link>,
    /// The newest block that has cleared an account's storage, or 0. Such a block may change slots that its layer does not
    /// list, namely those of the base state.
    cleared_at: u32,
}

impl Layers {
    pub fn new(merged_to: u32) -> Self {
        Self { merged_to, layers: VecDeque::new(), newest: HashMap::default(), cleared_at: 0 }
    }

    /// Adds the layer of the next block. Returns `None` if its lists are malformed.
    ///
    /// `keys` has a tag byte and the hashed key for each change. `values` has three fields for each, with a length byte before
    /// each field: the new value, the previous value and the key's preimage. `clears_storage` is true if the block has cleared
    /// an account's storage in the base state.
    pub fn push(&mut self, mut keys: &[u8], mut values: &[u8], clears_storage: bool) -> Option<()> {
        let block = self.last_block() + 1;
        if clears_storage {
            self.cleared_at = block;
        }

        let mut layer = Layer::default();
        while let Some((&tag, rest)) = keys.split_first() {
            let key_bytes = if tag == SLOT { 64 } else { 32 };
            let (key, later_keys) = rest.split_at_checked(key_bytes)?;
            keys = later_keys;

            // Keep the key's new value, and skip its previous value and its preimage.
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

    /// Drops the layers up to and including block `merged_to`, which may be newer than the last layer.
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

/// Returns the fingerprint of a hashed key: 32 bits that, for a slot, depend on both the address's and the slot's hash.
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
