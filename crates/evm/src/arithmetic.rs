//! 256-bit arithmetic for the interpreter's fast path, the optimised loop in fast_path.rs. A word consists of four
//! 64-bit limbs. WebAssembly has no 128-bit product or quotient, so revm's integers call a library function for each pair of
//! limbs. In the WebAssembly build, the functions here avoid those calls by using only 64-bit operations.
use core::mem::transmute;
use revm::primitives::U256;

/// True in the native build, which has 128-bit products and quotients, and therefore uses revm's faster integers.
const IS_NATIVE: bool = cfg!(not(target_family = "wasm"));

/// A word in base 2^32, least significant digit first.
type Digits = [u32; 8];
const DIGIT_MAX: u64 = u32::MAX as u64;

/// Converts a boolean or a number of at most 64 bits to a word.
#[inline(always)]
pub fn small(value: impl Into<u64>) -> U256 {
    U256::from_limbs([value.into(), 0, 0, 0])
}

/// Converts a word to `usize`, saturating at `usize::MAX`.
#[inline(always)]
pub fn saturating_usize(word: &U256) -> usize {
    let [low, a, b, c] = *word.as_limbs();
    match usize::try_from(low) {
        Ok(low) if a | b | c == 0 => low,
        _ => usize::MAX,
    }
}

/// Returns true if the word is 0. Avoids `==`, which compiles to a call of memcmp.
#[inline(always)]
pub fn is_zero(word: &U256) -> bool {
    let [a, b, c, d] = word.as_limbs();
    a | b | c | d == 0
}

/// Returns true if `a` is less than `b`, as unsigned numbers.
#[inline(always)]
pub fn is_less(a: &U256, b: &U256) -> bool {
    let a = a.as_limbs();
    let b = b.as_limbs();

    if a[3] != b[3] {
        a[3] < b[3]
    } else if a[2] != b[2] {
        a[2] < b[2]
    } else if a[1] != b[1] {
        a[1] < b[1]
    } else {
        a[0] < b[0]
    }
}

/// Returns true if `a` is less than `b`, as two's complement numbers.
#[inline(always)]
pub fn is_less_signed(a: &U256, b: &U256) -> bool {
    if a.bit(255) == b.bit(255) { is_less(a, b) } else { a.bit(255) }
}

/// Shifts left by any number of bits.
#[inline(always)]
pub fn shift_left(word: &U256, bits: usize) -> U256 {
    // Shift by whole limbs first.
    let [a, b, c, d] = *word.as_limbs();
    let [a, b, c, d] = match bits / 64 {
        0 => [a, b, c, d],
        1 => [0, a, b, c],
        2 => [0, 0, a, b],
        3 => [0, 0, 0, a],
        _ => [0; 4],
    };

    // Then shift by the remaining bits. `low` is shifted in two steps, because a shift by 64 is not defined.
    let join = |high: u64, low: u64| high << (bits % 64) | low >> 1 >> (63 - bits % 64);
    U256::from_limbs([join(a, 0), join(b, a), join(c, b), join(d, c)])
}

/// Shifts right by any number of bits, and shifts in the bits of `fill`.
#[inline(always)]
pub fn shift_right(word: &U256, bits: usize, fill: u64) -> U256 {
    // Shift by whole limbs first.
    let [a, b, c, d] = *word.as_limbs();
    let [a, b, c, d] = match bits / 64 {
        0 => [a, b, c, d],
        1 => [b, c, d, fill],
        2 => [c, d, fill, fill],
        3 => [d, fill, fill, fill],
        _ => [fill; 4],
    };

    // Then shift by the remaining bits. `high` is shifted in two steps, because a shift by 64 is not defined.
    let join = |low: u64, high: u64| low >> (bits % 64) | high << 1 << (63 - bits % 64);
    U256::from_limbs([join(a, b), join(b, c), join(c, d), join(d, fill)])
}

/// Returns a limb whose bits all equal the word's sign.
#[inline(always)]
pub fn sign_of(word: &U256) -> u64 {
    (word.as_limbs()[3] as i64 >> 63) as u64
}

/// Extends the sign of the byte at `index`, counted from the least significant one.
#[inline(never)]
pub fn sign_extend(word: &U256, index: usize) -> U256 {
    let bits = 8 * 31usize.saturating_sub(index);
    let aligned = shift_left(word, bits);
    shift_right(&aligned, bits, sign_of(&aligned))
}

/// Multiplies modulo 2^256.
#[inline(never)]
pub fn multiply(a: &U256, b: &U256) -> U256 {
    if IS_NATIVE {
        return a.wrapping_mul(*b);
    }

    // Use long multiplication, and skip the partial products that lie above the fourth limb.
    let a = a.as_limbs();
    let b = b.as_limbs();
    let mut product = [0u64; 4];
    for i in 0..4 {
        if a[i] == 0 {
            continue;
        }

        let mut carry = 0;
        for j in 0..3 - i {
            (product[i + j], carry) = multiply_add(a[i], b[j], product[i + j], carry);
        }
        product[3] = product[3].wrapping_add(a[i].wrapping_mul(b[3 - i])).wrapping_add(carry);
    }

    U256::from_limbs(product)
}

/// Returns the low and the high limb of a · b + c + d, which cannot overflow.
#[inline(always)]
fn multiply_add(a: u64, b: u64, c: u64, d: u64) -> (u64, u64) {
    let halves = |limb: u64| (limb & DIGIT_MAX, limb >> 32);
    let (a0, a1) = halves(a);
    let (b0, b1) = halves(b);
    let (c0, c1) = halves(c);
    let (d0, d1) = halves(d);

    let low = a0 * b0 + c0 + d0;
    let left = a1 * b0 + c1 + (low >> 32);
    let right = a0 * b1 + d1 + (left & DIGIT_MAX);
    (right << 32 | low & DIGIT_MAX, a1 * b1 + (left >> 32) + (right >> 32))
}

/// Returns the quotient, or 0 if the divisor is 0.
#[inline(never)]
pub fn divide(a: &U256, divisor: &U256) -> U256 {
    match (a.as_limbs(), divisor.as_limbs()) {
        ([a, 0, 0, 0], [divisor, 0, 0, 0]) => U256::from(a.checked_div(*divisor).unwrap_or(0)),
        _ if is_zero(divisor) || is_less(a, divisor) => U256::ZERO,
        _ if IS_NATIVE => a.wrapping_div(*divisor),
        _ => {
            let mut digits = widen(a);
            let quotient = long_division(&mut digits, divisor);
            word_of(quotient.first_chunk().expect("a quotient has as many digits as its dividend"))
        }
    }
}

/// Returns the remainder, or 0 if the divisor is 0.
#[inline(never)]
pub fn remainder(a: &U256, divisor: &U256) -> U256 {
    match (a.as_limbs(), divisor.as_limbs()) {
        ([a, 0, 0, 0], [divisor, 0, 0, 0]) => U256::from(a.checked_rem(*divisor).unwrap_or(0)),
        _ if IS_NATIVE => a.checked_rem(*divisor).unwrap_or_default(),
        _ => reduce(widen(a), divisor),
    }
}

/// Returns a · b modulo `modulus` without overflow, or 0 if the modulus is 0.
#[inline(never)]
pub fn multiply_modulo(a: &U256, b: &U256, modulus: &U256) -> U256 {
    if IS_NATIVE {
        return a.mul_mod(*b, *modulus);
    }

    // Compute the full product of 512 bits by long multiplication.
    let a = a.as_limbs();
    let b = b.as_limbs();
    let mut product = [0u64; 8];
    for i in 0..4 {
        if a[i] == 0 {
            continue;
        }

        let mut carry = 0;
        for j in 0..4 {
            (product[i + j], carry) = multiply_add(a[i], b[j], product[i + j], carry);
        }
        product[i + 4] = carry;
    }

    // SAFETY: both are plain arrays of the same size, and WebAssembly is little-endian.
    reduce(unsafe { transmute::<[u64; 8], [u32; 16]>(product) }, modulus)
}

/// Returns a 512-bit number modulo `modulus`, or 0 if the modulus is 0.
#[inline(always)]
fn reduce(mut digits: [u32; 16], modulus: &U256) -> U256 {
    if is_zero(modulus) {
        return U256::ZERO;
    }

    long_division(&mut digits, modulus);
    word_of(digits.first_chunk().expect("a remainder fits in a word"))
}

/// Divides by a divisor other than 0. Returns the quotient and leaves the remainder in `rest`.
///
/// This is Knuth's algorithm D (The Art of Computer Programming, section 4.3.1). Unlike the original, it never shifts the
/// operands: it normalises only the leading digits, from which it estimates each digit of the quotient.
#[inline(always)]
fn long_division(rest: &mut [u32; 16], divisor: &U256) -> [u32; 16] {
    let divisor = digits_of(divisor);
    let length = significant(rest);
    let n = significant(&divisor);
    let mut quotient = [0; 16];
    if length < n {
        return quotient;
    }

    // `normalised` returns a digit as it would be if the number were shifted left until the divisor's top bit is set
    // (step D1). Digits outside the number read as 0. That includes negative indices, which wrap around to large ones.
    let shift = divisor[n - 1].leading_zeros();
    let digit = |digits: &[u32], at: usize| u64::from(digits.get(at).copied().unwrap_or(0));
    let normalised = |digits: &[u32], at: usize| (digit(digits, at) << 32 | digit(digits, at.wrapping_sub(1))) << shift >> 32;
    let first = normalised(&divisor, n - 1);
    let second = normalised(&divisor, n.wrapping_sub(2));

    for j in (0..=length - n).rev() {
        // Estimate the quotient's next digit from the three leading digits of the remainder (step D3).
        let top = j + n;
        let leading = normalised(rest, top) << 32 | normalised(rest, top - 1);
        let third = normalised(rest, top.wrapping_sub(2));
        let mut estimate = leading / first;
        let mut left = leading % first;
        while left <= DIGIT_MAX && (estimate > DIGIT_MAX || estimate * second > (left << 32 | third)) {
            estimate -= 1;
            left += first;
        }

        // Subtract the estimate times the divisor (step D4).
        let window = &mut rest[j..top];
        let mut borrow = 0;
        for (digit, factor) in window.iter_mut().zip(divisor.iter()) {
            let product = estimate * u64::from(*factor) + borrow;
            borrow = (product >> 32) + u64::from(*digit < product as u32);
            *digit = digit.wrapping_sub(product as u32);
        }

        // Add the divisor back in the rare case that the estimate was still too large by 1 (step D6).
        if digit(rest, top) < borrow {
            estimate -= 1;
            let mut carry = 0;
            for (digit, addend) in rest[j..top].iter_mut().zip(divisor.iter()) {
                let sum = u64::from(*digit) + u64::from(*addend) + carry;
                (*digit, carry) = (sum as u32, sum >> 32);
            }
        }

        if let Some(digit) = rest.get_mut(top) {
            *digit = 0;
        }
        quotient[j] = estimate as u32;
    }

    quotient
}

/// Counts the digits up to the most significant one that is not 0.
#[inline(always)]
fn significant(digits: &[u32]) -> usize {
    digits.iter().rposition(|digit| *digit != 0).map_or(0, |at| at + 1)
}

/// Returns the digits of a word, extended with zeros to 512 bits.
#[inline(always)]
fn widen(word: &U256) -> [u32; 16] {
    let mut digits = [0; 16];
    digits[..8].copy_from_slice(&digits_of(word));
    digits
}

#[inline(always)]
fn digits_of(word: &U256) -> Digits {
    // SAFETY: both are plain arrays of the same size, and WebAssembly is little-endian.
    unsafe { transmute(word.into_limbs()) }
}

#[inline(always)]
fn word_of(digits: &Digits) -> U256 {
    // SAFETY: both are plain arrays of the same size, and WebAssembly is little-endian.
    U256::from_limbs(unsafe { transmute::<Digits, [u64; 4]>(*digits) })
}
