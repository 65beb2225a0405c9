//! Decodes the rows of a store's state tables, and of the state that state sync has downloaded. The latter is stored in
//! *packs*, rows that hold many consecutive accounts and slots, with an index that finds a key's pack.
//!
//! Each function mirrors the file in `src/store/` that its comment names. A result of `None` means that the row is malformed;
//! the TypeScript code then reads it again and reports the damage.
use super::{Account, BALANCE, CODE_HASH, EXISTS_AT, NONCE, Word};
use revm::primitives::KECCAK_EMPTY;

/// The bit in an account's flags that is set if its row has a code hash.
const CONTRACT: u8 = 0x80;
/// The bits in an account's flags that hold the length of its nonce.
const NONCE_LENGTH: u8 = 0x0f;
/// The bit in the tag of a pack's entry that is set for an account. The other bits hold the length of the value.
const PACKED_ACCOUNT: u8 = 0x80;

/// Decodes `flags 1 ‖ nonce ‖ [code hash 32] ‖ balance` (rows/rows.ts). The row of an absent account is empty.
pub fn decode_account(row: &[u8]) -> Option<Account> {
    let mut account = [0; 73];
    let Some((&flags, rest)) = row.split_first() else { return Some(account) };

    let (nonce, rest) = rest.split_at_checked((flags & NONCE_LENGTH).into())?;
    let (code_hash, balance) = if flags & CONTRACT == 0 { (KECCAK_EMPTY.as_slice(), rest) } else { rest.split_at_checked(32)? };

    right_align(nonce, &mut account[NONCE])?;
    right_align(balance, &mut account[BALANCE])?;
    account[CODE_HASH].copy_from_slice(code_hash);
    account[EXISTS_AT] = 1;
    Some(account)
}

/// Decodes a slot's value, which is stored without leading zeros (rows/rows.ts). Returns `None` for a row with a leading zero,
/// which marks cleared storage (cleared-storage.ts).
pub fn decode_slot(row: &[u8]) -> Option<Word> {
    if row.first() == Some(&0) {
        return None;
    }

    let mut value = [0; 32];
    right_align(row, &mut value)?;
    Some(value)
}

/// Copies `digits` to the end of `out`. Returns `None` if they do not fit.
fn right_align(digits: &[u8], out: &mut [u8]) -> Option<()> {
    let from = out.len().checked_sub(digits.len())?;
    out[from..].copy_from_slice(digits);
    Some(())
}

/// Returns the number of the only pack that can hold a key, from the index row that covers it (base-state/pack-index.ts).
///
/// The row covers consecutive packs. It has the number of the first, and for each further pack a *separator*: a prefix of the
/// pack's first key that sorts after all keys of the previous pack. A separator omits the bytes that it shares with the
/// previous one: shared 1 ‖ length 1 ‖ suffix.
pub fn pack_number(row: &[u8], key: &[u8]) -> Option<u32> {
    let (first, mut separators) = row.split_first_chunk()?;
    let mut number = u32::from_be_bytes(*first);

    // Count the separators that do not sort after the key. `matched` is the number of leading bytes that the key shares with
    // the last separator that was counted.
    let mut matched = 0;
    while !separators.is_empty() {
        let ([shared, length], rest) = separators.split_first_chunk()?;
        let (suffix, later_separators) = rest.split_at_checked((*length).into())?;
        separators = later_separators;

        // A separator that differs from the previous one within the matched bytes sorts after the key.
        if usize::from(*shared) < matched {
            break;
        }

        // A separator that first differs from the previous one directly after the matched bytes must be compared with the key.
        // If it first differs even later, it sorts before the key, as the previous one does.
        if usize::from(*shared) == matched {
            let unmatched = key.get(matched..)?;
            if suffix > unmatched {
                break;
            }
            matched += suffix.iter().zip(unmatched).take_while(|(own, other)| own == other).count();
        }
        number = number.checked_add(1)?;
    }
    Some(number)
}

/// Returns a key's value in a pack, which is empty if the pack does not hold it (base-state/packs.ts).
pub fn find_in_pack<'a>(mut pack: &'a [u8], key: &[u8]) -> Option<&'a [u8]> {
    let (account, slot) = key.split_first_chunk::<32>()?;
    let slot = slot.first_chunk::<32>();

    // Each account is followed by its slots. `is_owner` is true from the key's account up to the next account.
    let mut is_owner = false;
    while let Some((&tag, rest)) = pack.split_first() {
        let (hash, rest) = rest.split_first_chunk::<32>()?;
        let (value, later_entries) = rest.split_at_checked((tag & !PACKED_ACCOUNT).into())?;
        pack = later_entries;

        let is_account = tag >= PACKED_ACCOUNT;
        if is_account {
            is_owner = hash == account;
        }
        if is_owner && slot.is_none_or(|slot| !is_account && hash == slot) {
            return Some(value);
        }
    }
    Some(&[])
}
