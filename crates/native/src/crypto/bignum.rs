//! A safe interface to AWS-LC's integers. An operation returns `None` if it fails, for example for lack of memory.
//!
//! Each `Integer` and `Scratch` owns a pointer that is valid until it is dropped. AWS-LC allows the result of each operation
//! that is used here to alias an operand.
use aws_lc_sys::*;
use std::{ffi::c_int, ptr::null_mut};

/// An integer of arbitrary size.
pub struct Integer(*mut BIGNUM);

/// A pool of temporary integers.
pub struct Scratch(*mut BN_CTX);

impl Integer {
    pub fn from_be_bytes(bytes: &[u8]) -> Option<Self> {
        // SAFETY: the function reads only the slice, and allocates a new integer.
        allocated(unsafe { BN_bin2bn(bytes.as_ptr(), bytes.len(), null_mut()) }).map(Self)
    }

    pub fn to_be_bytes(&self, length: usize) -> Option<Vec<u8>> {
        let mut bytes = vec![0; length];
        // SAFETY: the integer is valid, and the function writes at most `length` bytes.
        checked(unsafe { BN_bn2bin_padded(bytes.as_mut_ptr(), length, self.0) })?;
        Some(bytes)
    }

    pub fn try_clone(&self) -> Option<Self> {
        // SAFETY: the integer is valid.
        allocated(unsafe { BN_dup(self.0) }).map(Self)
    }

    pub fn bits(&self) -> c_int {
        // SAFETY: the integer is valid.
        unsafe { BN_num_bits(self.0) as c_int }
    }

    pub fn bit(&self, index: c_int) -> bool {
        // SAFETY: the integer is valid, and the function checks the index.
        unsafe { BN_is_bit_set(self.0, index) != 0 }
    }

    pub fn trailing_zeros(&self) -> c_int {
        // SAFETY: the integer is valid.
        unsafe { BN_count_low_zero_bits(self.0) }
    }

    pub fn shift_right(&mut self, bits: c_int) -> Option<()> {
        // SAFETY: the integer is valid, and the result may alias it.
        checked(unsafe { BN_rshift(self.0, self.0, bits) })
    }

    /// Keeps the sign and the lowest bits of the magnitude, and thus the residue modulo 2^bits.
    pub fn truncate(&mut self, bits: c_int) -> Option<()> {
        // SAFETY: the integer is valid.
        checked(unsafe { BN_mask_bits(self.0, bits) })
    }

    pub fn add(&mut self, other: &Self) -> Option<()> {
        // SAFETY: both integers are valid, and the result may alias an operand.
        checked(unsafe { BN_add(self.0, self.0, other.0) })
    }

    pub fn subtract(&mut self, other: &Self) -> Option<()> {
        // SAFETY: both integers are valid, and the result may alias an operand.
        checked(unsafe { BN_sub(self.0, self.0, other.0) })
    }

    pub fn multiply(&mut self, other: &Self, scratch: &Scratch) -> Option<()> {
        // SAFETY: all pointers are valid, and the result may alias an operand.
        checked(unsafe { BN_mul(self.0, self.0, other.0, scratch.0) })
    }

    pub fn square(&mut self, scratch: &Scratch) -> Option<()> {
        // SAFETY: all pointers are valid, and the result may alias the operand.
        checked(unsafe { BN_sqr(self.0, self.0, scratch.0) })
    }

    /// Reduces the integer modulo `modulus`, to the least residue that is not negative.
    pub fn reduce(&mut self, modulus: &Self, scratch: &Scratch) -> Option<()> {
        // SAFETY: all pointers are valid, and the result may alias the dividend.
        checked(unsafe { BN_nnmod(self.0, self.0, modulus.0, scratch.0) })
    }

    /// Exponentiates with Montgomery multiplication. The modulus must be odd, and greater than `self`.
    pub fn montgomery_power(self, exponent: &Self, modulus: &Self, scratch: &Scratch) -> Option<Self> {
        // SAFETY: all pointers are valid, the result may alias the base, and `constants` is freed after its only use.
        unsafe {
            // Compute the Montgomery constants here, because by default AWS-LC computes them in constant time, which is slower.
            let constants = allocated(BN_MONT_CTX_new_for_modulus(modulus.0, scratch.0))?;
            let status = BN_mod_exp_mont(self.0, self.0, exponent.0, modulus.0, scratch.0, constants);
            BN_MONT_CTX_free(constants);
            checked(status).map(|()| self)
        }
    }
}

impl Drop for Integer {
    fn drop(&mut self) {
        // SAFETY: this value owns the pointer, which is not used again.
        unsafe { BN_free(self.0) }
    }
}

impl Scratch {
    pub fn new() -> Option<Self> {
        // SAFETY: the function has no preconditions.
        allocated(unsafe { BN_CTX_new() }).map(Self)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // SAFETY: this value owns the pointer, which is not used again.
        unsafe { BN_CTX_free(self.0) }
    }
}

/// Returns the result of an AWS-LC allocation, or `None` if it is null.
fn allocated<T>(pointer: *mut T) -> Option<*mut T> {
    (!pointer.is_null()).then_some(pointer)
}

/// Converts an AWS-LC status, in which 1 means success.
fn checked(status: c_int) -> Option<()> {
    (status == 1).then_some(())
}
