//! Turns a *path*, the translation of one likely route through a contract's bytecode, into a *superblock*, the form in which it
//! runs. A path is a list of *nodes*: operations whose operands are constants or the results of earlier nodes. This step
//! removes the nodes that nothing needs, and allocates registers for the remaining ones.
//!
//! One pass from the last node to the first does both. Because the pass runs backwards, it assigns a register to a result at
//! the result's last use, and frees the register at the node that computes the result.
use super::{
    operation::{Operation, Register},
    superblock::{Exit, Superblock},
    translate::{Path, Snapshot, Value},
};
use revm::primitives::{HashMap, U256};

/// The registers of a *program*, the set of one contract's superblocks. The superblocks share the registers, so that these stay
/// in the processor's cache. That is safe because a superblock ends at any call, and leaves no result in a register.
#[derive(Default)]
pub struct Registers {
    pub words: Vec<U256>,
    /// The registers that hold constants, and are never written.
    pub constants: HashMap<U256, Register>,
    /// The registers that hold intermediate results.
    temporaries: Vec<Register>,
}

impl Registers {
    /// Builds the superblock of a path, and adds registers to the program as needed.
    pub fn allocate(&mut self, path: &Path) -> Superblock {
        let free = self.temporaries.iter().rev().copied().collect();
        let mut allocator = Allocator { registers: self, results: vec![None; path.nodes.len()], free };
        // The register that receives the results which no node needs.
        let discarded = allocator.temporary();

        let mut operations = Vec::new();
        let mut exits = Vec::new();
        let mut writes = Vec::new();

        for (index, node) in path.nodes.iter().enumerate().rev() {
            // Drop a node whose result is unused, unless it has an exit: a point at which control may return to the
            // interpreter. Only nodes with an exit have other effects.
            let result = allocator.results[index];
            if result.is_none() && node.exit.is_none() {
                continue;
            }

            // Free the result's register now. An operand may reuse it, because an operation writes its result last.
            allocator.free.extend(result);

            let mut operation = Operation {
                kind: node.kind,
                exits_if: node.exits_if,
                result: result.unwrap_or(discarded),
                index: narrow(node.depth),
                ..Operation::default()
            };
            for (register, value) in operation.operands.iter_mut().zip(&node.operands) {
                *register = allocator.register_of(*value);
            }

            // If the operation has an exit, `index` names that exit instead of a stack depth. The exit's *writes* copy values
            // from registers to the interpreter's stack, so those values need registers too.
            if let Some(snapshot) = &node.exit {
                operation.index = narrow(exits.len());
                exits.push(exit_of(snapshot, path));

                let start = writes.len();
                writes.extend(snapshot.writes.iter().map(|(slot, value)| (*slot, allocator.register_of(*value))));
                operation.writes = narrow(start)..narrow(writes.len());
            }
            operations.push(operation);
        }
        operations.reverse();

        Superblock {
            gas: narrow(path.gas),
            stack_depth: narrow(path.stack_depth),
            stack_growth: narrow(path.stack_growth),
            operations: operations.into(),
            exits: exits.into(),
            writes: writes.into(),
        }
    }

    /// Returns the memory of the two vectors, which excludes the table of constants.
    pub fn list_bytes(&self) -> usize {
        self.words.capacity() * size_of::<U256>() + self.temporaries.capacity() * size_of::<Register>()
    }
}

/// The state of register allocation for one path.
struct Allocator<'a> {
    registers: &'a mut Registers,
    /// For each node, the register of its result, if a later node needs it.
    results: Vec<Option<Register>>,
    free: Vec<Register>,
}

impl Allocator<'_> {
    /// Returns the register that holds a value, and assigns one if it has none yet.
    fn register_of(&mut self, value: Value) -> Register {
        match value {
            Value::Constant(word) => {
                let Registers { words, constants, .. } = self.registers;
                *constants.entry(word).or_insert_with(|| add_register(words, word))
            }
            Value::Node(index) => {
                let register = self.results[index].unwrap_or_else(|| self.temporary());
                self.results[index] = Some(register);
                register
            }
        }
    }

    /// Takes a free register, or adds a new one.
    fn temporary(&mut self) -> Register {
        self.free.pop().unwrap_or_else(|| {
            let register = add_register(&mut self.registers.words, U256::ZERO);
            self.registers.temporaries.push(register);
            register
        })
    }
}

fn add_register(words: &mut Vec<U256>, word: U256) -> Register {
    words.push(word);
    narrow(words.len() - 1)
}

/// Converts the state that the translator has simulated at an exit into the exit. Its unspent gas is the part of the path's gas
/// that belongs to the instructions from the exit on.
fn exit_of(snapshot: &Snapshot, path: &Path) -> Exit {
    Exit {
        pc: narrow(snapshot.pc),
        unspent_gas: narrow(path.gas - snapshot.spent_gas),
        own_gas: snapshot.own_gas,
        height: snapshot.height,
    }
}

/// Converts a number to a smaller integer type.
fn narrow<T: TryFrom<N>, N>(number: N) -> T {
    T::try_from(number).ok().expect("the limits on paths and programs keep this number small")
}
