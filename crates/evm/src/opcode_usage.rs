//! Records which instructions a call frame executes and what they reference, for geth's `erc7562Tracer` and
//! `keccak256PreimageTracer` (eth/tracers/native). Both see an instruction before it runs, so one that fails counts too.
//!
//! The records are binary trace events. In their layouts, the kind is the first byte, and a bare number is a size in bytes.
use crate::{
    codec::put_bytes,
    instructions::Ctx,
    touched::{present_code_size, present_value},
    tracer::{CODE_ACCESS, CODE_SIZE, EventBuffer, OPCODE_COUNT, PREIMAGE, SLOT_ACCESS},
};
use revm::{
    Database,
    bytecode::opcode::{
        CALL, CALLCODE, DELEGATECALL, EXTCODECOPY, EXTCODEHASH, EXTCODESIZE, GAS, ISZERO, KECCAK256, RETURN, REVERT, SLOAD,
        SSTORE, STATICCALL, TLOAD, TSTORE,
    },
    interpreter::{
        Interpreter,
        interpreter_types::{InputsTr, Jumps, MemoryTr},
    },
    primitives::{Address, U256, keccak256},
};

/// How far a memory range may extend beyond the frame's memory. geth omits a preimage that extends further.
const PADDING_BYTES_MAX: u64 = 1 << 20;

/// An instruction that is not recorded yet, because ERC-7562 allows it if a certain instruction follows.
enum Pending {
    /// GAS is allowed before a call (OP-012).
    Gas,
    /// EXTCODESIZE is allowed before ISZERO (OP-051).
    CodeAccess(u8, Address),
}

#[derive(Default)]
pub struct OpcodeUsage {
    /// How often each opcode has run since the last `flush`. Empty until the first instruction.
    counts: Vec<u64>,
    /// The opcodes whose count is not 0.
    counted: Vec<u8>,
    /// The previous instruction, if it is not recorded yet. As in geth, this is not cleared when a frame ends, so a pending
    /// instruction that makes its frame fail is recorded for the calling frame.
    pending: Option<Pending>,
}

impl OpcodeUsage {
    /// Records the instruction that is about to run.
    #[inline(never)]
    pub fn step<DB: Database>(
        &mut self,
        interpreter: &Interpreter,
        context: &mut Ctx<DB>,
        events: &mut EventBuffer,
    ) -> Result<(), DB::Error> {
        let opcode = interpreter.bytecode.opcode();
        let is_call = matches!(opcode, CALL | CALLCODE | DELEGATECALL | STATICCALL);
        let out = &mut events.bytes;

        // Record the previous instruction, unless this one makes it allowed.
        match self.pending.take() {
            _ if matches!(opcode, RETURN | REVERT) => (),
            Some(Pending::Gas) if !is_call => self.count(GAS),
            // Layout: kind 9, address 20.
            Some(Pending::CodeAccess(last, address)) if (last, opcode) != (EXTCODESIZE, ISZERO) => {
                out.push(CODE_ACCESS);
                out.extend_from_slice(address.as_slice());
            }
            _ => (),
        }

        match opcode {
            GAS => self.pending = Some(Pending::Gas),
            _ => self.count(opcode),
        }

        // Record the slot or account that the instruction references. It is the first operand, or the second of a call.
        let depth = if is_call { 1 } else { 0 };
        match (opcode, operand(interpreter, depth)) {
            // Layout: kind 8, opcode u8, key 32, value 32 (0 unless it is an SLOAD).
            (SLOAD | SSTORE | TLOAD | TSTORE, Some(key)) => {
                let contract = interpreter.input.target_address();
                let value = if opcode == SLOAD { present_value(context, contract, key)? } else { U256::ZERO };
                out.extend_from_slice(&[SLOT_ACCESS, opcode]);
                out.extend_from_slice(&key.to_be_bytes::<32>());
                out.extend_from_slice(&value.to_be_bytes::<32>());
            }
            // Layout: kind 10, opcode u8, address 20, size u32.
            (EXTCODESIZE | EXTCODECOPY | EXTCODEHASH | CALL | CALLCODE | DELEGATECALL | STATICCALL, Some(word)) => {
                let address = Address::from_word(word.into());
                let size = present_code_size(context, address)? as u32;
                out.extend_from_slice(&[CODE_SIZE, opcode]);
                out.extend_from_slice(address.as_slice());
                out.extend_from_slice(&size.to_le_bytes());
                self.pending = (!is_call).then_some(Pending::CodeAccess(opcode, address));
            }
            _ => (),
        }

        events.end_event();
        Ok(())
    }

    fn count(&mut self, opcode: u8) {
        self.counts.resize(256, 0);
        let count = &mut self.counts[usize::from(opcode)];
        if *count == 0 {
            self.counted.push(opcode);
        }
        *count += 1;
    }

    /// Emits the counts. Call it before another frame becomes the current one. Layout of each: kind 7, opcode u8, count u64.
    #[inline]
    pub fn flush(&mut self, out: &mut Vec<u8>) {
        while let Some(opcode) = self.counted.pop() {
            out.extend_from_slice(&[OPCODE_COUNT, opcode]);
            out.extend_from_slice(&core::mem::take(&mut self.counts[usize::from(opcode)]).to_le_bytes());
        }
    }
}

/// Emits the input of a KECCAK256 that is about to run. Layout: kind 11, hash 32, n u32 preimage.
#[inline(never)]
pub fn put_preimage(interpreter: &Interpreter, events: &mut EventBuffer) {
    if interpreter.bytecode.opcode() != KECCAK256 {
        return;
    }
    let Some(preimage) = padded_memory(interpreter, 0) else { return };

    events.bytes.push(PREIMAGE);
    events.bytes.extend_from_slice(keccak256(&preimage).as_slice());
    put_bytes(&mut events.bytes, &preimage);
    events.end_event();
}

/// Copies a range of memory, padded with zeros where it extends beyond the memory. The range's offset is the operand at
/// `offset_at` below the top of the stack, and its length is the next operand.
///
/// As in geth, the low 64 bits of each operand are read as a signed integer. Returns `None` if either is missing or negative,
/// or if the range needs too much padding. A range whose end overflows is empty.
pub fn padded_memory(interpreter: &Interpreter, offset_at: usize) -> Option<Vec<u8>> {
    let signed = |below_top| i64::try_from(operand(interpreter, below_top)?.as_limbs()[0]).ok();
    let offset = signed(offset_at)?;
    let length = signed(offset_at + 1)?;
    let Some(end) = offset.checked_add(length) else { return Some(Vec::new()) };

    let size = interpreter.memory.size();
    if end as u64 > size as u64 + PADDING_BYTES_MAX {
        return None;
    }

    let mut bytes = interpreter.memory.slice(size.min(offset as usize)..size.min(end as usize)).to_vec();
    bytes.resize(length as usize, 0);
    Some(bytes)
}

/// Returns the stack word that has `below_top` words above it, or `None` if the stack is too short.
pub fn operand(interpreter: &Interpreter, below_top: usize) -> Option<U256> {
    interpreter.stack.data().iter().rev().nth(below_top).copied()
}
