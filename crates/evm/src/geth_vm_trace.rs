//! Writes Parity's `vmTrace` as JSON, in geth's form: each instruction has the gas that is left after it, the stack items that
//! it pushes, and the memory or the slot that it accesses. The effects of a call include its result, so an instruction's JSON
//! object stays open until its call frame continues. In between, the callee's trace is written as the field `sub`.
use crate::{
    failed_instruction::{FailedInstruction, Failure},
    instructions::Ctx,
    struct_logger::{put_hex, put_list, put_opcode_name, put_quantity, write_text},
};
use revm::{
    Database,
    bytecode::opcode::{
        CALL, CALLCODE, CALLDATACOPY, CODECOPY, DELEGATECALL, EXTCODECOPY, MCOPY, MLOAD, MSTORE, MSTORE8, RETURNDATACOPY, SSTORE,
        STATICCALL,
    },
    interpreter::{
        Gas, Interpreter,
        interpreter_types::{Jumps, LegacyBytecode, LoopControl, MemoryTr},
    },
    primitives::U256,
};

#[derive(Default)]
pub struct GethVmTrace {
    frames: Vec<Frame>,
    /// The instruction that is running, with its position and the gas that it started with. `FailedInstruction` holds the
    /// interpreter's state before the instruction, whether or not it goes on to fail.
    running: Option<(FailedInstruction, usize, Gas)>,
}

#[derive(Default)]
struct Frame {
    /// True once the frame's JSON object has been written up to the list of instructions.
    is_open: bool,
    has_instructions: bool,
    /// The last instruction, if its JSON object is incomplete and ends just before the value of the field `sub`.
    unfinished: Option<FailedInstruction>,
    /// True if the unfinished instruction has started a frame, whose trace is then the value of `sub`.
    has_sub: bool,
}

impl GethVmTrace {
    pub fn enter_frame(&mut self) {
        if let Some(parent) = self.frames.last_mut() {
            parent.has_sub = true;
        }
        self.frames.push(Frame::default());
    }

    /// Closes a frame. `is_refused` means that the frame never started, because of the depth limit, a lack of funds or an
    /// overflow of its creator's nonce. Such a frame is written as null.
    pub fn leave_frame(&mut self, is_refused: bool, out: &mut Vec<u8>) {
        out.extend_from_slice(match self.frames.pop() {
            Some(Frame { is_open: true, .. }) => b"]}",
            _ if is_refused => b"null",
            _ => b"{\"code\":\"0x\",\"ops\":[]}",
        });
    }

    /// Completes the JSON of the frame's previous instruction, and records the state before the next one.
    pub fn step(&mut self, interpreter: &Interpreter, static_gas: u64, out: &mut Vec<u8>) {
        let Some(frame) = self.frames.last_mut() else { return };
        let code = interpreter.bytecode.bytecode_slice();
        let pc = interpreter.bytecode.pc();

        if !frame.is_open {
            frame.is_open = true;
            out.extend_from_slice(b"{\"code\":\"0x");
            put_hex(out, code);
            out.extend_from_slice(b"\",\"ops\":[");
        }
        frame.finish_instruction(interpreter, out);

        // Record nothing past the end of the code, so that the implicit STOP there is not listed.
        self.running = code.get(pc).map(|opcode| {
            let immediate = code.get(pc + 1).copied().unwrap_or(0);
            (FailedInstruction { immediate, static_gas, ..FailedInstruction::new(*opcode, interpreter) }, pc, interpreter.gas)
        });
    }

    /// Writes the instruction that has just run, up to its subtrace. Completes its JSON if it has ended the frame.
    pub fn step_end<DB: Database>(&mut self, interpreter: &mut Interpreter, context: &Ctx<DB>, out: &mut Vec<u8>) {
        let (Some(frame), Some((instruction, pc, before))) = (self.frames.last_mut(), self.running.take()) else { return };
        let result = interpreter.bytecode.instruction_result();
        let after = interpreter.gas;
        let halt = result.filter(|result| result.is_halt());

        // Calculate the cost in regular gas and in state gas (EIP-8037). State gas that has "spilled" was paid out of the
        // regular gas, and does not count as regular cost. An instruction that halts costs what geth would have charged before
        // failing it: nothing if it fails while its gas is charged (`Unpaid`). geth does not list an invalid one.
        let regular = |gas: &Gas| gas.remaining().wrapping_add(gas.state_gas_spilled());
        let (cost, state_cost) = match halt.map(|halt| instruction.failure(halt, context)) {
            None => (regular(&before).wrapping_sub(regular(&after)), after.state_gas_spent() - before.state_gas_spent()),
            Some(Failure::Invalid) => return,
            Some(Failure::Unpaid) => (0, 0),
            Some(Failure::Paid { gas, state_gas }) => (gas, state_gas as i64),
        };

        if frame.has_instructions {
            out.push(b',');
        }
        frame.has_instructions = true;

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

        // As `push`, list the top of the stack, down to the deepest item that the instruction has reached.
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
