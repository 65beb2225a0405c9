//! The operations of a *superblock*: one likely path through a contract's bytecode, translated into operations on registers. An
//! *exit* is a point at which the superblock restores the interpreter's state, to leave the path or to let revm run one
//! instruction.
//!
//! The kind of an operation is the opcode of the instruction that it computes, or one of the constants here, which no opcode
//! uses.
use crate::arithmetic::*;
use core::ops::Range;
use revm::{
    bytecode::opcode::*,
    interpreter::instructions::i256::{i256_div, i256_mod},
    primitives::U256,
};

/// Reads a word of the interpreter's stack.
pub const LOAD: u8 = 0x21;
/// Lets revm's instruction table run an instruction.
pub const STEP: u8 = 0x22;
/// Leaves the superblock.
pub const EXIT: u8 = 0x23;
/// The three tests check whether an operand is zero, less than another, or equal to another. Each leaves the superblock if the
/// result equals `Operation::exits_if`.
pub const TEST_ZERO: u8 = 0x24;
pub const TEST_LESS: u8 = 0x25;
pub const TEST_EQUAL: u8 = 0x26;

/// An index into the registers that a contract's superblocks share, which hold constants and intermediate results.
pub type Register = u16;

/// A position on the interpreter's stack, relative to its height at the superblock's entry. The top word is then at -1.
pub type Slot = i16;

/// One step of a superblock. Each kind of operation uses only some of the fields.
#[derive(Default)]
pub struct Operation {
    pub kind: u8,
    /// For a test, the result at which it leaves the superblock.
    pub exits_if: bool,
    pub result: Register,
    /// The registers of the operands, in the order in which the instruction pops them.
    pub operands: [Register; 3],
    /// For a `LOAD`, the depth of its word at the superblock's entry, which is 1 for the top. For any other kind, the index of
    /// its exit in `Superblock::exits`.
    pub index: u16,
    /// The range of `Superblock::writes` that its exit applies, which copy registers to the interpreter's stack. It is stored
    /// here and not in the exit, so that the processor can load the exit and its writes in parallel.
    pub writes: Range<u16>,
}

impl Operation {
    /// Computes an arithmetic or bitwise instruction on constants, with the code that would compute it in a superblock.
    pub fn fold(opcode: u8, mut operands: [U256; 3]) -> U256 {
        Self { kind: opcode, result: 0, operands: [0, 1, 2], ..Self::default() }.compute(&mut operands);
        operands[0]
    }

    /// Computes an arithmetic or bitwise instruction. GT and SGT never occur, because the translator turns them into LT and
    /// SLT. Nor does EXP, because its gas is dynamic.
    #[inline(always)]
    pub fn compute(&self, registers: &mut [U256]) {
        match self.kind {
            ADD => self.apply(registers, |[a, b]| a.wrapping_add(b)),
            MUL => self.apply(registers, |[a, b]| multiply(&a, &b)),
            SUB => self.apply(registers, |[a, b]| a.wrapping_sub(b)),
            DIV => self.apply(registers, |[a, b]| divide(&a, &b)),
            SDIV => self.apply(registers, |[a, b]| i256_div(a, b)),
            MOD => self.apply(registers, |[a, b]| remainder(&a, &b)),
            SMOD => self.apply(registers, |[a, b]| i256_mod(a, b)),
            ADDMOD => self.apply(registers, |[a, b, modulus]| a.add_mod(b, modulus)),
            MULMOD => self.apply(registers, |[a, b, modulus]| multiply_modulo(&a, &b, &modulus)),
            SIGNEXTEND => self.apply(registers, |[index, word]| sign_extend(&word, saturating_usize(&index))),
            LT => self.apply(registers, |[a, b]| small(is_less(&a, &b))),
            SLT => self.apply(registers, |[a, b]| small(is_less_signed(&a, &b))),
            EQ => self.apply(registers, |[a, b]| small(is_zero(&(a ^ b)))),
            ISZERO => self.apply(registers, |[a]| small(is_zero(&a))),
            AND => self.apply(registers, |[a, b]| a & b),
            OR => self.apply(registers, |[a, b]| a | b),
            XOR => self.apply(registers, |[a, b]| a ^ b),
            NOT => self.apply(registers, |[a]| !a),
            BYTE => self.apply(registers, |[index, word]| byte_at(&word, saturating_usize(&index))),
            SHL => self.apply(registers, |[bits, word]| shift_left(&word, saturating_usize(&bits))),
            SHR => self.apply(registers, |[bits, word]| shift_right(&word, saturating_usize(&bits), 0)),
            SAR => self.apply(registers, |[bits, word]| shift_right(&word, saturating_usize(&bits), sign_of(&word))),
            _ => unreachable!("the translator emits no other operation"),
        }
    }

    /// Calls `function` with the first `N` operands, and stores its result.
    #[inline(always)]
    fn apply<const N: usize>(&self, registers: &mut [U256], function: impl FnOnce([U256; N]) -> U256) {
        let mut operands = [U256::ZERO; N];
        for (index, operand) in operands.iter_mut().enumerate() {
            *operand = self.operand(index, registers);
        }
        self.set_result(registers, function(operands));
    }

    #[inline(always)]
    pub fn operand(&self, index: usize, registers: &[U256]) -> U256 {
        read_limbs(&registers[usize::from(self.operands[index])])
    }

    #[inline(always)]
    pub fn set_result(&self, registers: &mut [U256], word: U256) {
        registers[usize::from(self.result)] = word;
    }
}

/// Copies a word limb by limb. For a plain copy the compiler would use vector loads, which stall if the limbs have just been
/// stored one at a time.
#[inline(always)]
pub fn read_limbs(word: &U256) -> U256 {
    // SAFETY: the pointer comes from a reference, so it is aligned and valid for a read.
    let read = |limb: &u64| unsafe { core::ptr::read_volatile(limb) };

    let [a, b, c, d] = word.as_limbs();
    U256::from_limbs([read(a), read(b), read(c), read(d)])
}

/// Returns the byte at `index`, counted from the most significant one.
fn byte_at(word: &U256, index: usize) -> U256 {
    match 31usize.checked_sub(index) {
        Some(from_least) => small(word.byte(from_least)),
        None => U256::ZERO,
    }
}
