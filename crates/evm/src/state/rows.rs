//! Decodes the rows of the state tables and of the synced state, as the files of `src/store/` that each function names
//! do. `None` stands for a row that is malformed, which the host then finds and reports.
use super::{Account, Word};
use revm::primitives::KECCAK_EMPTY;

const CONTRACT: u8 = 0x80;
const PACKED_ACCOUNT: u8 = 0x80;

/// Decodes `flags 1 ‖ nonce ‖ [code hash 32] ‖ balance` (rows/rows.ts). The row of an absent account is empty.
pub fn decode_account(row: &[u8]) -> Option<Account> {
    let mut account = [0; 73];
    let Some((&flags, rest)) = row.split_first() else { return Some(account) };

    let (nonce, rest) = rest.split_at_checked((flags & 15).into())?;
    let (code_hash, balance) = if flags & CONTRACT == 0 { (KECCAK_EMPTY.as_slice(), rest) } else { rest.split_at_checked(32)? };

    right_align(nonce, &mut account[..8])?;
    right_align(balance, &mut account[8..40])?;
    account[40..72].copy_from_slice(code_hash);
    account[72] = 1;
    Some(account)
}

/// Decodes a value without leading zeros (rows/rows.ts). A leading zero marks cleared storage (cleared-storage.ts).
pub fn decode_slot(row: &[u8]) -> Option<Word> {
    if row.first() == Some(&0) {
        return None;
    }

    let mut value = [0; 32];
    right_align(row, &mut value)?;
    Some(value)
}

fn right_align(digits: &[u8], out: &mut [u8]) -> Option<()> {
    let from = out.len().checked_sub(digits.len())?;
    out[from..].copy_from_slice(digits);
    Some(())
}

/// Returns the number of the only pack that can hold a key, from the index row that covers it (base-state/pack-index.ts).
pub fn pack_number(row: &[u8], key: &[u8]) -> Option<u32> {
    let (first, mut separators) = row.split_first_chunk()?;
    let mut number = u32::from_be_bytes(*first);

    // The key is not below the last separator, and shares `matched` bytes with it.
    let mut matched = 0;
    while !separators.is_empty() {
        let ([shared, length], rest) = separators.split_first_chunk()?;
        let suffix;
        (suffix, separators) = rest.split_at_checked((*length).into())?;
        if usize::from(*shared) < matched {
            break;
        }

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

    let mut is_owner = false;
    while let Some((&tag, rest)) = pack.split_first() {
        let (hash, rest) = rest.split_first_chunk::<32>()?;
        let value;
        (value, pack) = rest.split_at_checked((tag & !PACKED_ACCOUNT).into())?;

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
