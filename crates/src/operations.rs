//! A run as Parity's `vmTrace` tells it: JSON text with the code of each frame, and what each instruction left on the stack, in memory and in
//! storage. The effect of a call is known only when its frame goes on, so the inner frame (`sub`) stands before the effect (`ex`).
use crate::steps::{list, put_hex, put_name, put_short, write_text};
use revm::{
    bytecode::opcode::{
        CALL, CALLCODE, CALLDATACOPY, CODECOPY, DELEGATECALL, EXTCODECOPY, MCOPY, MLOAD, MSTORE, MSTORE8, OPCODE_INFO, RETURNDATACOPY,
        SSTORE, STATICCALL,
    },
    interpreter::{
        interpreter_types::{Jumps, LegacyBytecode, LoopControl, MemoryTr},
        InstructionResult, Interpreter, InterpreterAction,
    },
    primitives::U256,
};

#[derive(Default)]
pub struct Operations {
    /// The text that has not left yet.
    pub text: Vec<u8>,
    frames: Vec<Frame>,
}

#[derive(Default)]
struct Frame {
    has_operations: bool,
    /// The instruction whose effect is not told yet.
    open: Option<Operation>,
}

struct Operation {
    pc: usize,
    opcode: u8,
    /// The top of the stack before it ran, topmost first.
    operands: [U256; 7],
}

const NO_EFFECT: &[u8] = b",\"ex\":null}";

impl Operations {
    pub fn enter_frame(&mut self) {
        self.frames.push(Frame::default());
    }

    pub fn leave_frame(&mut self) {
        let frame = self.frames.pop().unwrap_or_default();
        if !frame.has_operations {
            open_frame(&mut self.text, &[]);
        }
        if frame.open.is_some() {
            self.text.extend_from_slice(NO_EFFECT);
        }
        self.text.extend_from_slice(b"]}");
    }

    pub fn step(&mut self, interpreter: &Interpreter) {
        let Some(frame) = self.frames.last_mut() else { return };
        // revm ends a frame without code with a STOP of its own.
        if interpreter.bytecode.bytecode_len() == 0 {
            return;
        }
        if let Some(call) = frame.open.take() {
            call.put_effect(&mut self.text, interpreter);
        }
        if frame.has_operations {
            self.text.push(b',');
        } else {
            open_frame(&mut self.text, interpreter.bytecode.bytecode_slice());
        }
        frame.has_operations = true;
        let operands = core::array::from_fn(|at| interpreter.stack.data().iter().rev().nth(at).copied().unwrap_or_default());
        frame.open = Some(Operation { pc: interpreter.bytecode.pc(), opcode: interpreter.bytecode.opcode(), operands });
    }

    pub fn step_end(&mut self, interpreter: &mut Interpreter, cost: u64) {
        let Some(frame) = self.frames.last_mut() else { return };
        let Some(operation) = frame.open.take() else { return };
        let out = &mut self.text;
        write_text(out, format_args!("{{\"pc\":{},\"op\":\"", operation.pc));
        put_name(out, operation.opcode);
        write_text(out, format_args!("\",\"cost\":{cost},\"sub\":"));
        if matches!(interpreter.bytecode.action(), Some(InterpreterAction::NewFrame(_))) {
            frame.open = Some(operation);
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
    /// `used` is Parity's word for the gas that is left.
    fn put_effect(&self, out: &mut Vec<u8>, interpreter: &Interpreter) {
        write_text(out, format_args!(",\"ex\":{{\"used\":{},\"push\":[", interpreter.gas.remaining()));
        let stack = interpreter.stack.data();
        let pushed = OPCODE_INFO[self.opcode as usize].map(|info| info.outputs() as usize).unwrap_or_default();
        list(out, &stack[stack.len().saturating_sub(pushed)..], |out, word| put_short(out, *word));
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
        put_short(out, self.operands[0]);
        out.extend_from_slice(b",\"val\":");
        put_short(out, self.operands[1]);
        out.extend_from_slice(b"}}}");
    }

    /// The memory that it may write. Parity counts MLOAD too, which may expand the memory.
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
