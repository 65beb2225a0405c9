//! An unrolled keccak-256 for input shorter than one block, which is what contracts hash to derive storage slots. All
//! indices are constants, so the lanes stay in WebAssembly locals, whereas the loops of the `keccak` crate keep them in
//! memory (docs/decisions/0008).
use revm::primitives::U256;

/// The size of one input block of keccak-256.
pub const RATE_BYTES: usize = 136;

#[rustfmt::skip]
const ROUND_CONSTANTS: [u64; 24] = [
    0x1, 0x8082, 0x800000000000808a, 0x8000000080008000, 0x808b, 0x80000001, 0x8000000080008081, 0x8000000000008009, 0x8a,
    0x88, 0x80008009, 0x8000000a, 0x8000808b, 0x800000000000008b, 0x8000000000008089, 0x8000000000008003, 0x8000000000008002,
    0x8000000000000080, 0x800a, 0x800000008000000a, 0x8000000080008081, 0x8000000000008080, 0x80000001, 0x8000000080008008,
];
/// The rotation offset of lane x + 5y.
const ROTATIONS: [u32; 25] = [0, 1, 62, 28, 27, 36, 44, 6, 55, 20, 3, 10, 43, 25, 39, 41, 45, 15, 21, 8, 18, 2, 61, 56, 14];

/// Evaluates an expression for the indices 0 to 4 into an array.
macro_rules! five {
    (|$i:ident| $value:expr) => { five!($i, $value, 0 1 2 3 4) };
    ($i:ident, $value:expr, $($n:literal)*) => { [$({ let $i: usize = $n; $value }),*] };
}

/// Hashes `data`, which must be shorter than `RATE_BYTES`. Follows the Keccak reference 3.0, section 1.2.
#[inline(never)]
pub fn short_keccak(data: &[u8]) -> U256 {
    // Pad the input to one block, and load it into the state's 5 × 5 lanes, which are indexed as `a[y][x]`.
    let mut block = [[0u8; 8]; 25];
    let bytes = block.as_flattened_mut();
    bytes[..data.len()].copy_from_slice(data);
    bytes[data.len()] = 0x01;
    bytes[RATE_BYTES - 1] |= 0x80;
    let mut a = five!(|y| five!(|x| u64::from_le_bytes(block[x + 5 * y])));

    for constant in &ROUND_CONSTANTS {
        // θ: compute what is added to each column.
        let parity = five!(|x| a[0][x] ^ a[1][x] ^ a[2][x] ^ a[3][x] ^ a[4][x]);
        let added = five!(|x| parity[(x + 4) % 5] ^ parity[(x + 1) % 5].rotate_left(1));

        // Apply θ, and then ρ and π (which yield `b`) and χ, one row at a time.
        a = five!(|y| {
            let b = five!(|x| {
                let from = (x + 3 * y) % 5;
                (a[x][from] ^ added[from]).rotate_left(ROTATIONS[from + 5 * x])
            });
            five!(|x| b[x] ^ (!b[(x + 1) % 5] & b[(x + 2) % 5]))
        });

        // ι: add the round constant.
        a[0][0] ^= constant;
    }

    // The hash is the first four lanes, which are little-endian.
    U256::from_limbs([a[0][3], a[0][2], a[0][1], a[0][0]].map(u64::swap_bytes))
}
