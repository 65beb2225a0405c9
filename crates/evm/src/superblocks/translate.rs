//! Translates bytecode into a *path*, by running it on a simulated stack. A path is a list of *nodes*: operations in static
//! single assignment form. registers.rs then turns it into a *superblock*, the form in which it runs.
//!
//! The path follows jumps to constants, and one side of each conditional jump. The other side becomes an *exit*, at which
//! revm's interpreter takes over. The path ends at a loop, at a limit, or with an instruction after which the next one is
//! unknown.
//!
//! The work of translation is counted in *fuel*, a unit that is comparable to gas.
use super::operation::*;
use crate::failed_instruction::is_of_later_fork;
use revm::{
    bytecode::{Bytecode, JumpTable, opcode::*},
    context::CfgEnv,
    interpreter::GasTable,
    primitives::U256,
};

/// The fuel at which the translation of a path ends, which bounds its time and the path's size.
pub const TRANSLATION_FUEL: u64 = 20_000;
/// The fuel after which a path ends at the next JUMPDEST. Other paths are likely to end there too, and can then share the
/// superblock that follows.
const LONG_PATH_FUEL: u64 = 15_000;
/// The fuel that translation consumes for each path, for each of its instructions, and for each word that an exit writes.
const PATH_FUEL: u64 = 100;
const INSTRUCTION_FUEL: u64 = 20;
const WRITE_FUEL: u64 = 2;

// Limits on the simulated stack and on two searches, which bound the work of translating one instruction.
const STACK_WORDS_MAX: usize = 96;
const REUSED_NODES_MAX: usize = 64;
const LOOKAHEAD_INSTRUCTIONS_MAX: usize = 48;

/// A value on the simulated stack.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Value {
    Constant(U256),
    /// The result of the node with this index.
    Node(usize),
}

/// An `Operation` whose values have no registers yet.
#[derive(Default)]
pub struct Node {
    pub kind: u8,
    pub exits_if: bool,
    pub operands: Vec<Value>,
    /// For a `LOAD`, which reads a word of the interpreter's stack, the depth of that word.
    pub depth: usize,
    /// The state to restore if the node leaves the superblock, or lets revm's instruction table run its instruction. A node
    /// without an exit has no effect other than its result.
    pub exit: Option<Snapshot>,
}

/// The simulated state before an instruction, which becomes an `Exit`.
pub struct Snapshot {
    pub pc: usize,
    /// The part of `Path::gas` that belongs to the earlier instructions.
    pub spent_gas: u64,
    /// The part of `Path::gas` that belongs to this instruction.
    pub own_gas: u16,
    pub height: Slot,
    pub writes: Vec<(Slot, Value)>,
}

/// A superblock before its registers are allocated.
#[derive(Default)]
pub struct Path {
    pub nodes: Vec<Node>,
    /// The gas of all instructions on the path, except those that the instruction table charges for itself.
    pub gas: u64,
    /// How many words the path reads from the stack that it starts with.
    pub stack_depth: usize,
    /// The most words by which the stack exceeds its starting height.
    pub stack_growth: usize,
    /// The fuel that the translation has consumed.
    pub fuel: u64,
}

/// Translates the path that begins at `start`. It has at least one instruction.
pub fn translate(code: &Bytecode, start: usize, cfg: &CfgEnv, costs: &GasTable) -> Path {
    let mut translator = Translator {
        code: code.bytes_slice(),
        targets: code.legacy_jump_table().expect("only legacy code has a program"),
        cfg,
        costs,
        pc: start,
        stack: Vec::new(),
        visited: Vec::new(),
        path: Path { fuel: PATH_FUEL, ..Path::default() },
    };

    while let Some(next) = translator.instruction() {
        translator.pc = next;
        if next == start || translator.must_end() {
            translator.end_with(EXIT);
            break;
        }
    }
    translator.path
}

/// A word of the simulated stack.
#[derive(Clone, Copy)]
struct Word {
    value: Value,
    /// True if the interpreter's stack is certain to hold the value at the same position, so that an exit need not write it.
    is_written: bool,
}

struct Translator<'a> {
    code: &'a [u8],
    targets: &'a JumpTable,
    cfg: &'a CfgEnv,
    costs: &'a GasTable,
    pc: usize,
    /// The simulated part of the stack, from the deepest word that the path has accessed up to the top.
    stack: Vec<Word>,
    /// Each JUMPDEST that the path has passed, with the sum of the return addresses that were on the stack there.
    visited: Vec<(usize, usize)>,
    path: Path,
}

impl Translator<'_> {
    /// Translates the instruction at `pc`. Returns the position of the next one, or `None` if the path has ended.
    fn instruction(&mut self) -> Option<usize> {
        self.path.fuel += INSTRUCTION_FUEL;

        let opcode = self.code[self.pc];
        let Some(info) = OPCODE_INFO[usize::from(opcode)] else { return self.end_with(STEP) };
        if info.is_terminating() || is_of_later_fork(opcode, self.cfg.spec) {
            return self.end_with(STEP);
        }

        let inputs = usize::from(info.inputs());
        let has_result = info.outputs() > 0;
        let next = self.pc + 1 + usize::from(info.immediate_size());
        self.reach(inputs);

        match opcode {
            JUMP => return self.jump(),
            JUMPI => return self.conditional_jump(),
            CALL | CALLCODE | DELEGATECALL | STATICCALL | CREATE | CREATE2 => return self.end_with(STEP),
            JUMPDEST => (),
            POP => drop(self.pop(1)),
            PUSH0..=PUSH32 => self.push(Value::Constant(U256::from_be_slice(&self.code[self.pc + 1..next]))),
            // End the path at any other instruction with an immediate, which may determine its use of the stack (EIP-8024).
            _ if info.immediate_size() > 0 => return self.end_with(STEP),
            DUP1..=DUP16 => self.push(self.peek(inputs - 1)),
            SWAP1..=SWAP16 => self.swap(inputs - 1),
            ADD..=MULMOD | SIGNEXTEND | LT..=SAR => {
                let operands = self.pop(inputs);
                let result = self.simplify(opcode, &operands);
                self.push(result);
            }
            // Treat these as pure. Their values do not change within a path, because a path ends at any call.
            CALLVALUE | CALLDATASIZE | RETURNDATASIZE => {
                let result = self.add_pure(opcode, &[]);
                self.push(result);
            }
            CALLDATALOAD | MLOAD | MSTORE | KECCAK256 => self.access(opcode, inputs, has_result),
            EXP if self.fold_power() => (),
            _ => {
                self.step(inputs, has_result);
                return Some(next);
            }
        }

        self.charge(opcode);
        Some(next)
    }

    /// Returns true if the path has reached a limit or a loop.
    fn must_end(&mut self) -> bool {
        if self.path.fuel >= TRANSLATION_FUEL || self.stack.len() >= STACK_WORDS_MAX {
            return true;
        }
        if self.code[self.pc] != JUMPDEST {
            return false;
        }

        // Detect a loop by a JUMPDEST that is reached again with the same return addresses. A function that is called from
        // several places has different return addresses each time, so the path follows each of those calls.
        let return_addresses = self.stack.iter().filter_map(|word| self.target_of(word.value));
        let visit = (self.pc, return_addresses.sum());
        let is_loop = self.visited.contains(&visit);
        self.visited.push(visit);

        is_loop || self.path.fuel >= LONG_PATH_FUEL
    }

    /// Ends the path. With the kind `EXIT`, it ends before the instruction at `pc`. With `STEP`, revm's instruction table runs
    /// that instruction first. Returns `None`, for `instruction` to return.
    fn end_with(&mut self, kind: u8) -> Option<usize> {
        let exit = Some(self.snapshot(self.pc, 0));
        self.add(Node { kind, exit, ..Node::default() });
        None
    }

    /// Translates a JUMP, and returns its target. Ends the path if the target is not a valid constant.
    fn jump(&mut self) -> Option<usize> {
        let Some(target) = self.target_of(self.peek(0)) else { return self.end_with(STEP) };

        self.pop(1);
        self.charge(JUMP);
        Some(target)
    }

    /// Translates a JUMPI, and returns the position at which the path continues. Unless the condition is constant, the path
    /// jumps only if the code that follows looks like an error path, and the other side becomes an exit.
    fn conditional_jump(&mut self) -> Option<usize> {
        let Some(target) = self.target_of(self.peek(0)) else { return self.end_with(STEP) };
        let next = self.pc + 1;

        let condition = self.pop(2)[1];
        self.charge(JUMPI);

        match condition {
            Value::Constant(word) if word.is_zero() => Some(next),
            Value::Constant(_) => Some(target),
            _ if self.leads_to_revert(next) => {
                self.add_test(condition, Condition::Zero, next);
                Some(target)
            }
            _ => {
                self.add_test(condition, Condition::NonZero, target);
                Some(next)
            }
        }
    }

    /// Returns the value as a position in the code, if it is a constant and a valid target of a jump.
    fn target_of(&self, value: Value) -> Option<usize> {
        usize::try_from(value.constant()?).ok().filter(|target| self.targets.is_valid(*target))
    }

    /// Guesses whether the code at `pc` only reports an error. A wrong guess costs only speed.
    fn leads_to_revert(&self, mut pc: usize) -> bool {
        for _ in 0..LOOKAHEAD_INSTRUCTIONS_MAX {
            match *self.code.get(pc..).unwrap_or_default() {
                [REVERT | INVALID, ..] => return true,
                // Solidity pushes the selector of `Error(string)` in one of these two ways.
                [PUSH3, 0x46, 0x1b, 0xcd, ..] | [PUSH32, 0x08, 0xc3, 0x79, 0xa0, ..] => return true,
                [] | [JUMP | JUMPI | RETURN | STOP, ..] => return false,
                [PUSH2, high, low, JUMP, ..] => pc = u16::from_be_bytes([high, low]).into(),
                [opcode @ PUSH1..=PUSH32, ..] => pc += 1 + usize::from(opcode - PUSH0),
                _ => pc += 1,
            }
        }
        false
    }

    /// Adds an exit to `pc`, which is taken if `value` meets the condition. If the value is the result of ISZERO, LT or EQ, the
    /// test performs that comparison itself.
    fn add_test(&mut self, value: Value, condition: Condition, pc: usize) {
        let producer = match value {
            Value::Node(index) => Some(&self.path.nodes[index]),
            Value::Constant(_) => None,
        };

        let (kind, operands, exits_if) = match producer {
            Some(Node { kind: ISZERO, operands, .. }) => return self.add_test(operands[0], condition.opposite(), pc),
            Some(Node { kind: LT, operands, .. }) => (TEST_LESS, operands.clone(), condition == Condition::NonZero),
            Some(Node { kind: EQ, operands, .. }) => (TEST_EQUAL, operands.clone(), condition == Condition::NonZero),
            _ => (TEST_ZERO, vec![value], condition == Condition::Zero),
        };

        let exit = Some(self.snapshot(pc, 0));
        self.add(Node { kind, exits_if, operands, exit, ..Node::default() });
    }

    /// Returns the result of an arithmetic or bitwise instruction. Folds constants and trivial operations, and otherwise adds
    /// the cheapest node that computes the result.
    fn simplify(&mut self, opcode: u8, operands: &[Value]) -> Value {
        // Treat missing operands as the constant 0, so that one pattern folds instructions with any number of operands.
        let constants = [0, 1, 2].map(|index| operands.get(index).map_or(Some(U256::ZERO), |value| value.constant()));
        let log2 = |word: U256| Value::Constant(U256::from(word.trailing_zeros()));

        match (opcode, constants) {
            (GT, _) => self.simplify(LT, &[operands[1], operands[0]]),
            (SGT, _) => self.simplify(SLT, &[operands[1], operands[0]]),
            (_, [Some(a), Some(b), Some(c)]) => Value::Constant(Operation::fold(opcode, [a, b, c])),
            (ADD | OR | SHL | SHR, [Some(a), ..]) if a.is_zero() => operands[1],
            (ADD | OR | SUB, [_, Some(b), _]) if b.is_zero() => operands[0],
            (MUL, [Some(a), ..]) if a.is_power_of_two() => self.simplify(SHL, &[log2(a), operands[1]]),
            (MUL, [_, Some(b), _]) if b.is_power_of_two() => self.simplify(SHL, &[log2(b), operands[0]]),
            (DIV, [_, Some(b), _]) if b.is_power_of_two() => self.simplify(SHR, &[log2(b), operands[0]]),
            _ => self.add_pure(opcode, operands),
        }
    }

    /// Folds an EXP of two constants, which old versions of Solidity use to build masks. Returns false, and changes nothing, if
    /// an operand is not constant.
    fn fold_power(&mut self) -> bool {
        let (Value::Constant(base), Value::Constant(exponent)) = (self.peek(0), self.peek(1)) else { return false };

        let gas = self.cfg.gas_params.exp_cost(exponent);
        self.path.gas += gas;
        self.path.fuel += gas;

        self.pop(2);
        self.push(Value::Constant(base.pow(exponent)));
        true
    }

    /// Adds an access to the memory or the calldata. The node needs an exit, because the instruction table runs it in unusual
    /// cases, such as an access out of bounds.
    fn access(&mut self, opcode: u8, inputs: usize, has_result: bool) {
        let exit = Some(self.snapshot(self.pc, self.costs[usize::from(opcode)]));
        let operands = self.pop(inputs);

        let result = self.add(Node { kind: opcode, operands, exit, ..Node::default() });
        if has_result {
            self.push(result);
        }
    }

    /// Adds an instruction that the instruction table always runs and charges for. Afterwards, the interpreter's stack holds
    /// every word of the simulated stack.
    fn step(&mut self, inputs: usize, has_result: bool) {
        let exit = Some(self.snapshot(self.pc, 0));
        self.pop(inputs);

        let result = self.add(Node { kind: STEP, exit, ..Node::default() });
        if has_result {
            self.push(result);
        }

        for word in &mut self.stack {
            word.is_written = true;
        }
    }

    /// Adds a node without effects, and returns its result. Reuses a recent node if that computes the same value.
    fn add_pure(&mut self, kind: u8, operands: &[Value]) -> Value {
        let mut recent = self.path.nodes.iter().enumerate().rev().take(REUSED_NODES_MAX);
        match recent.find(|(_, node)| node.kind == kind && node.operands == operands) {
            Some((index, _)) => Value::Node(index),
            None => self.add(Node { kind, operands: operands.to_vec(), ..Node::default() }),
        }
    }

    fn add(&mut self, node: Node) -> Value {
        self.path.nodes.push(node);
        Value::Node(self.path.nodes.len() - 1)
    }

    fn charge(&mut self, opcode: u8) {
        self.path.gas += u64::from(self.costs[usize::from(opcode)]);
    }

    /// Captures the simulated state for an exit to `pc`, with the stack words that the interpreter does not have yet.
    fn snapshot(&mut self, pc: usize, own_gas: u16) -> Snapshot {
        let bottom = -(self.path.stack_depth as Slot);
        let unwritten = (bottom..).zip(&self.stack).filter(|(_, word)| !word.is_written);
        let writes: Vec<_> = unwritten.map(|(slot, word)| (slot, word.value)).collect();
        self.path.fuel += WRITE_FUEL * writes.len() as u64;

        Snapshot { pc, spent_gas: self.path.gas, own_gas, height: bottom + self.stack.len() as Slot, writes }
    }

    /// Extends the simulated stack downwards until it has `words` words. Each new word is loaded immediately, before any exit
    /// can overwrite its slot.
    fn reach(&mut self, words: usize) {
        while self.stack.len() < words {
            self.path.stack_depth += 1;
            let value = self.add(Node { kind: LOAD, depth: self.path.stack_depth, ..Node::default() });
            self.stack.insert(0, Word { value, is_written: true });
        }
    }

    /// Returns the value that has `depth` words above it.
    fn peek(&self, depth: usize) -> Value {
        self.stack[self.stack.len() - 1 - depth].value
    }

    /// Removes the top values, and returns them topmost first.
    fn pop(&mut self, count: usize) -> Vec<Value> {
        self.stack.drain(self.stack.len() - count..).rev().map(|word| word.value).collect()
    }

    fn push(&mut self, value: Value) {
        self.stack.push(Word { value, is_written: false });

        let growth = self.stack.len().saturating_sub(self.path.stack_depth);
        self.path.stack_growth = self.path.stack_growth.max(growth);
    }

    fn swap(&mut self, depth: usize) {
        let top = self.stack.len() - 1;
        self.stack.swap(top, top - depth);
        self.stack[top].is_written = false;
        self.stack[top - depth].is_written = false;
    }
}

impl Value {
    fn constant(self) -> Option<U256> {
        match self {
            Self::Constant(word) => Some(word),
            Self::Node(_) => None,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Zero,
    NonZero,
}

impl Condition {
    fn opposite(self) -> Self {
        match self {
            Self::Zero => Self::NonZero,
            Self::NonZero => Self::Zero,
        }
    }
}
