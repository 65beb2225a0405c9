//! Modular exponentiation (EIP-198) on AWS-LC's integers. Montgomery multiplication needs an odd modulus, so an even one
//! is split into an odd factor and a power of two, and the Chinese remainder theorem combines the two results (Koç,
//! "Montgomery reduction with even modulus", 1994).
use super::bignum::{Integer, Scratch};
use revm_precompile::primitives::U256;

/// The longest exponents, for an odd and an even modulus, for which dividing after each multiplication is cheaper than
/// preparing the modulus for Montgomery multiplication.
const SHORT_BITS_IF_ODD: i32 = 2;
const SHORT_BITS_IF_EVEN: i32 = 8;

/// Returns base^exponent modulo `modulus`, or `None` if AWS-LC fails. All numbers are big-endian, and the result is as long as
/// the modulus.
pub fn modexp(base: &[u8], exponent: &[u8], modulus: &[u8]) -> Option<Vec<u8>> {
    let length = modulus.len();
    if let Some(result) = small_power(base, exponent, modulus) {
        return Some(result.to_be_bytes::<32>()[32 - length..].to_vec());
    }

    let mut base = Integer::from_be_bytes(base)?;
    let exponent = Integer::from_be_bytes(exponent)?;
    let modulus = Integer::from_be_bytes(modulus)?;
    let scratch = &Scratch::new()?;

    // The result is 0 for a modulus of 0 or 1.
    if modulus.bits() <= 1 {
        return Some(vec![0; length]);
    }
    base.reduce(&modulus, scratch)?;

    let is_odd = modulus.bit(0);
    let short_bits = if is_odd { SHORT_BITS_IF_ODD } else { SHORT_BITS_IF_EVEN };
    let result = if exponent.bits() == 0 {
        Integer::from_be_bytes(&[1])?
    } else if base.bits() <= 1 {
        base
    } else if exponent.bits() <= short_bits {
        power(base, &exponent, scratch, |product| product.reduce(&modulus, scratch))?
    } else if is_odd {
        base.montgomery_power(&exponent, &modulus, scratch)?
    } else {
        even_power(base, &exponent, &modulus, scratch)?
    };
    result.to_be_bytes(length)
}

/// Exponentiates with fixed-width integers, for the operands where those are faster. Returns `None` for all others.
fn small_power(base: &[u8], exponent: &[u8], modulus: &[u8]) -> Option<U256> {
    let word = |bytes: &[u8]| (bytes.len() <= 32).then(|| U256::from_be_slice(bytes));
    let base = word(base)?;
    let modulus = word(modulus).filter(|modulus| *modulus > U256::ONE)?;
    if let Ok(limb) = u64::try_from(modulus) {
        return Some(U256::from(limb_power((base % modulus).to(), exponent, limb)));
    }

    let exponent = word(exponent)?;
    if modulus.is_power_of_two() {
        return Some(base.wrapping_pow(exponent) % modulus);
    }
    (exponent.bit_len() <= 8).then(|| base.pow_mod(exponent, modulus))
}

/// Exponentiates modulo a single limb that is greater than one, with windows of four bits.
fn limb_power(base: u64, exponent: &[u8], modulus: u64) -> u64 {
    let multiply = |a: u64, b: u64| (u128::from(a) * u128::from(b) % u128::from(modulus)) as u64;

    let mut powers = [1; 16];
    for i in 1..powers.len() {
        powers[i] = multiply(powers[i - 1], base);
    }

    let digits = exponent.iter().skip_while(|byte| **byte == 0).flat_map(|byte| [byte >> 4, byte & 15]);
    let mut result = 1;
    for digit in digits {
        for _ in 0..4 {
            result = multiply(result, result);
        }
        result = multiply(result, powers[usize::from(digit)]);
    }
    result
}

/// Exponentiates modulo an even number, which it splits into `odd` · 2^`twos`.
fn even_power(mut base: Integer, exponent: &Integer, modulus: &Integer, scratch: &Scratch) -> Option<Integer> {
    // Compute the power modulo 2^twos. That is the result if the modulus has no odd factor.
    let twos = modulus.trailing_zeros();
    let mut result = truncated_power(base.try_clone()?, exponent.try_clone()?, twos, scratch)?;
    let mut odd = modulus.try_clone()?;
    odd.shift_right(twos)?;
    if odd.bits() == 1 {
        return Some(result);
    }

    // Compute the power modulo the odd factor.
    base.reduce(&odd, scratch)?;
    let residue = base.montgomery_power(exponent, &odd, scratch)?;

    // Combine the two with Garner's formula: residue + odd * ((result - residue) / odd mod 2^twos).
    result.subtract(&residue)?;
    result.multiply(&truncated_inverse(&odd, twos, scratch)?, scratch)?;
    result.truncate(twos)?;
    result.multiply(&odd, scratch)?;
    result.add(&residue)?;
    result.reduce(modulus, scratch)?;
    Some(result)
}

/// Exponentiates modulo 2^bits.
fn truncated_power(mut base: Integer, mut exponent: Integer, bits: i32, scratch: &Scratch) -> Option<Integer> {
    if base.bit(0) {
        // Shorten the exponent. That keeps the result, because the multiplicative order of an odd number divides 2^bits.
        exponent.truncate(bits)?;
    } else if exponent.bits() > bits.ilog2() as i32 + 1 {
        // The base is even and the exponent exceeds `bits`, so the power is a multiple of 2^bits.
        return Integer::from_be_bytes(&[0]);
    }

    base.truncate(bits)?;
    power(base, &exponent, scratch, |product| product.truncate(bits))
}

/// Inverts an odd number modulo 2^bits by Newton's method. Each step, x ← 2x - odd * x², doubles the correct bits.
fn truncated_inverse(odd: &Integer, bits: i32, scratch: &Scratch) -> Option<Integer> {
    let mut inverse = Integer::from_be_bytes(&[1])?;
    let mut correct = 1;
    while correct < bits {
        correct *= 2;
        let mut error = inverse.try_clone()?;
        error.square(scratch)?;
        error.multiply(odd, scratch)?;
        error.subtract(&inverse)?;
        inverse.subtract(&error)?;
        inverse.truncate(correct)?;
    }
    Some(inverse)
}

/// Exponentiates with fixed windows, from left to right. `reduce` is applied to every product.
fn power(base: Integer, exponent: &Integer, scratch: &Scratch, reduce: impl Fn(&mut Integer) -> Option<()>) -> Option<Integer> {
    // Precompute the power of the base for each value of a window.
    let width = if exponent.bits() > 32 { 4 } else { 1 };
    let mut powers = vec![Integer::from_be_bytes(&[1])?, base];
    while powers.len() < 1 << width {
        let mut next = powers.last()?.try_clone()?;
        next.multiply(&powers[1], scratch)?;
        reduce(&mut next)?;
        powers.push(next);
    }

    let digit_at = |low: i32| (0..width).map(|i| usize::from(exponent.bit(low + i)) << i).sum::<usize>();
    let mut digits = (0..exponent.bits()).step_by(width as usize).rev().map(digit_at);
    let mut result = powers[digits.next().unwrap_or(0)].try_clone()?;
    for digit in digits {
        for _ in 0..width {
            result.square(scratch)?;
            reduce(&mut result)?;
        }
        if digit != 0 {
            result.multiply(&powers[digit], scratch)?;
            reduce(&mut result)?;
        }
    }
    Some(result)
}
