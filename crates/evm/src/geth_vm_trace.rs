//! Writes Parity's `vmTrace` as JSON, in geth's form: each instruction has the gas that is left after it, the stack items
//! that it leaves, and the memory or the slot that it names. The effects of a call include its result, so an instruction's
//! object stays open until its frame continues.
use crate::{
    failed_instruction::{FailedInstruction, Failure},
    instructions::Ctx,
    struct_logger::{put_hex, put_list, put_opcode_name, put_quantity, write_text},
};
use revm::{
    bytecode::opcode::{
        CALL, CALLCODE, CALLDATACOPY, CODECOPY, DELEGATECALL, EXTCODECOPY, MCOPY, MLOAD, MSTORE, MSTORE8, RETURNDATACOPY, SSTORE,
        STATICCALL,
    },
    interpreter::{
        interpreter_types::{Jumps, LegacyBytecode, LoopControl, MemoryTr},
        Gas, Interpreter,
    },
    primitives::U256,
    Database,
};

#[derive(Default)]
pub struct GethVmTrace {
    frames: Vec<Frame>,
    /// The instruction that is running, with its position and the gas that it started with.
    running: Option<(FailedInstruction, usize, Gas)>,
}

#[derive(Default)]
struct Frame {
    /// Its object is written up to the list of instructions.
    is_open: bool,
    has_instructions: bool,
    /// The last instruction, if its object is written up to the value of `sub`.
    unfinished: Option<FailedInstruction>,
    /// That instruction has started a frame, which is the value of `sub`.
    has_sub: bool,
}

impl GethVmTrace {
    pub fn enter_frame(&mut self) {
        if let Some(parent) = self.frames.last_mut() {
            parent.has_sub = true;
        }
        self.frames.push(Frame::default());
    }

    /// Closes a frame. One that was refused for its depth, its value or its creator's nonce is null.
    pub fn leave_frame(&mut self, is_refused: bool, out: &mut Vec<u8>) {
        out.extend_from_slice(match self.frames.pop() {
            Some(Frame { is_open: true, .. }) => b"]}",
            _ if is_refused => b"null",
            _ => b"{\"code\":\"0x\",\"ops\":[]}",
        });
    }

    pub fn step(&mut self, interpreter: &Interpreter, static_gas: u64, out: &mut Vec<u8>) {
        let Some(frame) = self.frames.last_mut() else { return };
        let (code, pc) = (interpreter.bytecode.bytecode_slice(), interpreter.bytecode.pc());
        if !core::mem::replace(&mut frame.is_open, true) {
            out.extend_from_slice(b"{\"code\":\"0x");
            put_hex(out, code);
            out.extend_from_slice(b"\",\"ops\":[");
        }
        frame.finish_instruction(interpreter, out);
        // The STOP that follows the code is not listed.
        self.running = code.get(pc).map(|opcode| {
            let immediate = code.get(pc + 1).copied().unwrap_or(0);
            (FailedInstruction { immediate, static_gas, ..FailedInstruction::new(*opcode, interpreter) }, pc, interpreter.gas)
        });
    }

    pub fn step_end<DB: Database>(&mut self, interpreter: &mut Interpreter, context: &Ctx<DB>, out: &mut Vec<u8>) {
        let (Some(frame), Some((instruction, pc, before))) = (self.frames.last_mut(), self.running.take()) else { return };
        let (result, after) = (interpreter.bytecode.instruction_result(), interpreter.gas);
        let halt = result.filter(|result| result.is_halt());
        let regular = |gas: &Gas| gas.remaining().wrapping_add(gas.state_gas_spilled());
        let (cost, state_cost) = match halt.map(|halt| instruction.failure(halt, context)) {
            None => (regular(&before).wrapping_sub(regular(&after)), after.state_gas_spent() - before.state_gas_spent()),
            Some(Failure::Invalid) => return,
            Some(Failure::Unpaid) => (0, 0),
            Some(Failure::Paid { gas, state_gas }) => (gas, state_gas as i64),
        };
        if core::mem::replace(&mut frame.has_instructions, true) {
            out.push(b',');
        }
        write_text(out, format_args!("{{\"pc\":{pc},\"cost\":{cost}"));
        if state_cost != 0 {
            write_text(out, format_args!(",\"stateGasCost\":{state_cost}"));
        }
        out.extend_from_slice(b",\"op\":\"");
        put_opcode_name(out, instruction.opcode);
        out.extend_from_slice(b"\",\"sub\":");
        if halt.is_some() {
            return out.extend_from_slice(b"null,\"ex\":null}");
        }
        frame.unfinished = Some(instruction);
        if result.is_some() {
            frame.finish_instruction(interpreter, out);
        }
    }
}

impl Frame {
    /// Writes the effects of the last instruction, which has completed.
    fn finish_instruction(&mut self, interpreter: &Interpreter, out: &mut Vec<u8>) {
        let Some(instruction) = self.unfinished.take() else { return };
        if !core::mem::take(&mut self.has_sub) {
            out.extend_from_slice(b"null");
        }
        write_text(out, format_args!(",\"ex\":{{\"used\":{}", interpreter.gas.remaining()));
        if interpreter.gas.reservoir() != 0 {
            write_text(out, format_args!(",\"stateUsed\":{}", interpreter.gas.reservoir()));
        }
        out.extend_from_slice(b",\"push\":[");
        let untouched = instruction.stack_items.saturating_sub(instruction.stack_depth());
        put_list(out, interpreter.stack.data().iter().skip(untouched), |out, word| put_quantity(out, *word));
        out.extend_from_slice(b"],\"mem\":");
        match named_memory(&instruction).filter(|range| !range.is_empty() && range.end <= interpreter.memory.size()) {
            Some(range) => {
                write_text(out, format_args!("{{\"off\":{},\"data\":\"0x", range.start));
                put_hex(out, &interpreter.memory.slice(range));
                out.extend_from_slice(b"\"}");
            }
            None => out.extend_from_slice(b"null"),
        }
        if instruction.opcode != SSTORE {
            return out.extend_from_slice(b",\"store\":null}}");
        }
        out.extend_from_slice(b",\"store\":{\"key\":");
        put_quantity(out, instruction.operands[0]);
        out.extend_from_slice(b",\"val\":");
        put_quantity(out, instruction.operands[1]);
        out.extend_from_slice(b"}}}");
    }
}

/// Returns the memory that an instruction writes, or that an MLOAD reads.
fn named_memory(instruction: &FailedInstruction) -> Option<core::ops::Range<usize>> {
    let [a, b, c, d, e, f, g] = instruction.operands;
    let (offset, length) = match instruction.opcode {
        MLOAD | MSTORE => (a, U256::from(32)),
        MSTORE8 => (a, U256::from(1)),
        CALLDATACOPY | CODECOPY | RETURNDATACOPY | MCOPY => (a, c),
        EXTCODECOPY => (b, d),
        DELEGATECALL | STATICCALL => (e, f),
        CALL | CALLCODE => (f, g),
        _ => return None,
    };
    Some(offset.saturating_to()..offset.saturating_add(length).saturating_to())
}
