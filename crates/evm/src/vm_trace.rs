//! Writes Parity's `vmTrace` as JSON: the code of each frame, and the effect of each instruction on the stack, memory
//! and storage. The effect of a call is known only when the calling frame resumes, so the subtrace (`sub`) precedes the
//! effect (`ex`).
use crate::struct_logger::{put_hex, put_list, put_opcode_name, put_quantity, write_text};
use revm::{
    bytecode::opcode::{
        CALL, CALLCODE, CALLDATACOPY, CODECOPY, DELEGATECALL, EXTCODECOPY, MCOPY, MLOAD, MSTORE, MSTORE8, OPCODE_INFO,
        RETURNDATACOPY, SSTORE, STATICCALL,
    },
    interpreter::{
        interpreter_types::{Jumps, LegacyBytecode, LoopControl, MemoryTr},
        InstructionResult, Interpreter, InterpreterAction,
    },
    primitives::U256,
};

#[derive(Default)]
pub struct VmTrace {
    /// JSON that has not been sent to the host yet.
    pub text: Vec<u8>,
    frames: Vec<Frame>,
}

#[derive(Default)]
struct Frame {
    has_operations: bool,
    /// The instruction whose effect has not been written yet.
    pending: Option<Operation>,
}

struct Operation {
    pc: usize,
    opcode: u8,
    /// The top of the stack before the instruction ran, topmost first.
    operands: [U256; 7],
}

const NO_EFFECT: &[u8] = b",\"ex\":null}";

impl VmTrace {
    pub fn enter_frame(&mut self) {
        self.frames.push(Frame::default());
    }

    pub fn leave_frame(&mut self) {
        let frame = self.frames.pop().unwrap_or_default();
        if !frame.has_operations {
            open_frame(&mut self.text, &[]);
        }
        if frame.pending.is_some() {
            self.text.extend_from_slice(NO_EFFECT);
        }
        self.text.extend_from_slice(b"]}");
    }

    pub fn step(&mut self, interpreter: &Interpreter) {
        let Some(frame) = self.frames.last_mut() else { return };
        // revm runs an implicit STOP in a frame without code.
        if interpreter.bytecode.bytecode_len() == 0 {
            return;
        }
        if let Some(call) = frame.pending.take() {
            call.put_effect(&mut self.text, interpreter);
        }
        if frame.has_operations {
            self.text.push(b',');
        } else {
            open_frame(&mut self.text, interpreter.bytecode.bytecode_slice());
        }
        frame.has_operations = true;
        let operands = core::array::from_fn(|at| interpreter.stack.data().iter().rev().nth(at).copied().unwrap_or_default());
        frame.pending = Some(Operation { pc: interpreter.bytecode.pc(), opcode: interpreter.bytecode.opcode(), operands });
    }

    pub fn step_end(&mut self, interpreter: &mut Interpreter, cost: u64) {
        let Some(frame) = self.frames.last_mut() else { return };
        let Some(operation) = frame.pending.take() else { return };
        let out = &mut self.text;
        write_text(out, format_args!("{{\"pc\":{},\"op\":\"", operation.pc));
        put_opcode_name(out, operation.opcode);
        write_text(out, format_args!("\",\"cost\":{cost},\"sub\":"));
        if matches!(interpreter.bytecode.action(), Some(InterpreterAction::NewFrame(_))) {
            frame.pending = Some(operation);
            return;
        }
        out.extend_from_slice(b"null");
        if interpreter.bytecode.instruction_result().is_some_and(InstructionResult::is_halt) {
            out.extend_from_slice(NO_EFFECT);
        } else {
            operation.put_effect(out, interpreter);
        }
    }
}

fn open_frame(out: &mut Vec<u8>, code: &[u8]) {
    out.extend_from_slice(b"{\"code\":\"0x");
    put_hex(out, code);
    out.extend_from_slice(b"\",\"ops\":[");
}

impl Operation {
    /// Writes the `ex` field. Despite its name, Parity's `used` is the remaining gas.
    fn put_effect(&self, out: &mut Vec<u8>, interpreter: &Interpreter) {
        write_text(out, format_args!(",\"ex\":{{\"used\":{},\"push\":[", interpreter.gas.remaining()));
        let stack = interpreter.stack.data();
        let pushed = OPCODE_INFO[self.opcode as usize].map(|info| info.outputs() as usize).unwrap_or_default();
        put_list(out, &stack[stack.len().saturating_sub(pushed)..], |out, word| put_quantity(out, *word));
        out.extend_from_slice(b"],\"mem\":");
        match self.memory_range().filter(|range| !range.is_empty() && range.end <= interpreter.memory.size()) {
            Some(range) => {
                write_text(out, format_args!("{{\"off\":{},\"data\":\"0x", range.start));
                put_hex(out, &interpreter.memory.slice(range));
                out.extend_from_slice(b"\"}");
            }
            None => out.extend_from_slice(b"null"),
        }
        if self.opcode != SSTORE {
            return out.extend_from_slice(b",\"store\":null}}");
        }
        out.extend_from_slice(b",\"store\":{\"key\":");
        put_quantity(out, self.operands[0]);
        out.extend_from_slice(b",\"val\":");
        put_quantity(out, self.operands[1]);
        out.extend_from_slice(b"}}}");
    }

    /// Returns the memory range that the instruction may write. Parity includes MLOAD, which can expand the memory.
    fn memory_range(&self) -> Option<core::ops::Range<usize>> {
        let operand = |at: usize| usize::try_from(self.operands[at]).ok();
        let (offset, length) = match self.opcode {
            MLOAD | MSTORE => (operand(0)?, 32),
            MSTORE8 => (operand(0)?, 1),
            CALLDATACOPY | CODECOPY | RETURNDATACOPY | MCOPY => (operand(0)?, operand(2)?),
            EXTCODECOPY => (operand(1)?, operand(3)?),
            DELEGATECALL | STATICCALL => (operand(4)?, operand(5)?),
            CALL | CALLCODE => (operand(5)?, operand(6)?),
            _ => return None,
        };
        Some(offset..offset.checked_add(length)?)
    }
}
