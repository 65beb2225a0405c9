//! Writes Parity's `vmTrace` as JSON, with the fields that reth gives each instruction: the gas and the whole memory
//! before it, and the top of the stack after it. For a call, "after" means before the callee runs, so its `cost`
//! includes the forwarded gas and its `push` does not hold the result yet.
use crate::struct_logger::{put_hex, put_list, put_quantity, write_text};
use revm::{
    bytecode::opcode::{OPCODE_INFO, STOP},
    interpreter::{
        Interpreter,
        interpreter_types::{Jumps, MemoryTr},
    },
};

#[derive(Default)]
pub struct VmTrace {
    /// JSON that the tracer has not yet sent to the TypeScript code that embeds this EVM.
    pub text: Vec<u8>,
    frames: Vec<Frame>,
    /// The instruction that is running, with the gas and the memory that it started with.
    pc: usize,
    opcode: u8,
    gas: u64,
    memory: Vec<u8>,
}

#[derive(Default)]
struct Frame {
    /// True if the frame is omitted from the trace.
    is_hidden: bool,
    /// The opcode of the last instruction, whose JSON object is incomplete and ends just before the value of the field `sub`.
    last: Option<u8>,
    /// True if the last instruction has started a frame, whose trace is then the value of `sub`.
    has_sub: bool,
}

impl VmTrace {
    /// Opens a call frame. A hidden frame is not written, so the `sub` of the instruction that started it is null.
    pub fn enter_frame(&mut self, is_hidden: bool) {
        if !is_hidden {
            if let Some(parent) = self.frames.last_mut() {
                parent.has_sub = true;
            }
            self.text.extend_from_slice(b"{\"ops\":[");
        }
        self.frames.push(Frame { is_hidden, ..Default::default() });
    }

    pub fn leave_frame(&mut self, code: &[u8]) {
        let Some(mut frame) = self.frames.pop().filter(|frame| !frame.is_hidden) else { return };
        frame.close_operation(&mut self.text);
        self.text.extend_from_slice(b"],\"code\":\"0x");
        put_hex(&mut self.text, code);
        self.text.extend_from_slice(b"\"}");
    }

    /// Captures the state before an instruction.
    pub fn step(&mut self, interpreter: &Interpreter) {
        self.pc = interpreter.bytecode.pc();
        self.opcode = interpreter.bytecode.opcode();
        self.gas = interpreter.gas.remaining();
        self.memory.clear();
        self.memory.extend_from_slice(&interpreter.memory.slice(0..interpreter.memory.size()));
    }

    /// Writes the instruction that has just run, up to its subtrace.
    pub fn step_end(&mut self, interpreter: &Interpreter) {
        let is_outermost = self.frames.len() == 1;
        let Some(frame) = self.frames.last_mut().filter(|frame| !frame.is_hidden) else { return };
        let out = &mut self.text;

        if frame.close_operation(out) {
            out.push(b',');
        } else if is_outermost && self.opcode == STOP {
            // Omit a STOP that is the transaction's first instruction, so that the trace looks like that of a plain transfer.
            return;
        }
        frame.last = Some(self.opcode);

        let cost = self.gas.saturating_sub(interpreter.gas.remaining());
        write_text(out, format_args!("{{\"cost\":{cost},\"ex\":{{\"used\":{},\"push\":[", self.gas));

        let stack = interpreter.stack.data();
        let pushed = OPCODE_INFO[self.opcode as usize].map(|info| info.outputs() as usize).unwrap_or_default();
        put_list(out, &stack[stack.len().saturating_sub(pushed)..], |out, word| put_quantity(out, *word));

        write_text(out, format_args!("],\"mem\":{{\"off\":{},\"data\":\"0x", self.memory.len()));
        put_hex(out, &self.memory);
        write_text(out, format_args!("\"}},\"store\":null}},\"pc\":{},\"sub\":", self.pc));
    }
}

impl Frame {
    /// Writes the end of the last instruction's object. Returns false if there is none.
    fn close_operation(&mut self, out: &mut Vec<u8>) -> bool {
        let Some(opcode) = self.last.take() else { return false };
        if !core::mem::take(&mut self.has_sub) {
            out.extend_from_slice(b"null");
        }

        match OPCODE_INFO[opcode as usize] {
            Some(info) => write_text(out, format_args!(",\"op\":\"{}\"}}", info.name())),
            None => write_text(out, format_args!(",\"op\":\"UNKNOWN(0x{opcode:02X})\"}}")),
        }
        true
    }
}
