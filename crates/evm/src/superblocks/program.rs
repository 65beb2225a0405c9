//! A *program*: the superblocks of one contract in one fork, and the limits on translating more. A superblock is one likely
//! path through the bytecode, translated into operations on registers. Code without one runs in the *fast path*, an interpreter
//! loop for simple instructions.
//!
//! The work of translation is measured in *fuel*, a unit that is comparable to gas. It is deducted from the fuel that the
//! running call may spend before its next check for a timeout, so the call's timeout and time slices apply to it. It is also
//! deducted from the program's *credit*, which grows with the gas that the fast path spends on the program's code. Hostile code
//! therefore gets at most one unit of translation work for each unit of gas, and code that rarely runs is never translated.
use super::{
    Frame, Mode,
    registers::Registers,
    superblock::Superblock,
    translate::{TRANSLATION_FUEL, translate},
};
use crate::{
    fast_path::run_fast_path,
    instance::instance,
    instructions::{charge_fuel, consume_fuel},
};
use revm::{
    Database,
    bytecode::Bytecode,
    interpreter::{InstructionResult, interpreter_types::Jumps},
    primitives::HashMap,
};

/// How often `Program::advance` must begin at an instruction before that instruction becomes the entry of a superblock.
const HOT_VISITS: u8 = 8;
/// The size at which a program gets no more superblocks, so that one contract cannot fill the code cache.
const BYTES_MAX: usize = 1 << 20;

pub struct Program {
    code: Bytecode,
    /// The superblocks, by the position of their entry in the code.
    superblocks: HashMap<usize, Superblock>,
    /// How often `advance` has begun at each position that had no superblock.
    visits: HashMap<usize, u8>,
    registers: Registers,
    /// The fuel that translation may still consume.
    credit: u64,
    /// The heap memory of the superblocks.
    superblock_bytes: usize,
    /// The memory that has been reserved in the code cache for the whole program.
    reserved_bytes: usize,
}

impl Program {
    pub fn new(code: &Bytecode) -> Self {
        Self {
            code: code.clone(),
            superblocks: HashMap::default(),
            visits: HashMap::default(),
            registers: Registers::default(),
            credit: 0,
            superblock_bytes: 0,
            reserved_bytes: 0,
        }
    }

    /// Runs or translates the superblock at the call frame's next instruction, or else interprets at least one instruction.
    #[inline(always)]
    pub(super) fn advance<DB: Database>(&mut self, frame: &mut Frame<'_, DB>) -> Result<(), InstructionResult> {
        let pc = frame.interpreter.bytecode.pc();
        if let Some(superblock) = self.superblocks.get(&pc) {
            if superblock.fits(frame.interpreter) {
                return superblock.run(&mut self.registers.words, frame);
            }
        } else if self.visit(pc) {
            self.add_superblock(pc, frame);
            return Ok(());
        }

        // Interpret the code instead, and earn credit for the gas that the fast path spends.
        let gas = frame.interpreter.gas.remaining();
        run_fast_path(frame.interpreter, consume_fuel(gas));
        self.credit = self.credit.saturating_add(gas - frame.interpreter.gas.remaining());
        frame.step()
    }

    /// Counts a visit of an instruction that has no superblock. Returns true if one should be translated now, which is at the
    /// instruction's `HOT_VISITS`th visit. Visits count only while the program is below its size limit, and has the credit for
    /// a path of the maximum length (`TRANSLATION_FUEL`). Tests set `Mode::Always` to translate at the first visit, without
    /// credit.
    #[inline(always)]
    fn visit(&mut self, pc: usize) -> bool {
        if self.reserved_bytes >= BYTES_MAX {
            return false;
        }
        if *instance().superblocks.get() == Mode::Always {
            return true;
        }
        if self.credit < TRANSLATION_FUEL {
            return false;
        }

        let visits = self.visits.entry(pc).or_default();
        *visits += 1;
        let is_hot = *visits == HOT_VISITS;
        self.reserve_growth();
        is_hot
    }

    #[cold]
    #[inline(never)]
    fn add_superblock<DB: Database>(&mut self, pc: usize, frame: &Frame<'_, DB>) {
        let path = translate(&self.code, pc, &frame.context.cfg, frame.table.gas_table());
        charge_fuel(path.fuel);
        self.credit = self.credit.saturating_sub(path.fuel);

        let superblock = self.registers.allocate(&path);
        self.superblock_bytes += superblock.heap_bytes();
        self.superblocks.insert(pc, superblock);
        self.reserve_growth();
    }

    /// Counts the program's new memory against the code cache's limit. If that clears the cache, the running frame keeps the
    /// program alive until the frame stops.
    fn reserve_growth(&mut self) {
        let tables = table_bytes(&self.superblocks) + table_bytes(&self.visits) + table_bytes(&self.registers.constants);
        let bytes = self.superblock_bytes + self.registers.list_bytes() + tables;

        instance().codes.get().reserve(bytes - self.reserved_bytes);
        self.reserved_bytes = bytes;
    }
}

/// Estimates the memory of a hash table, which keeps an eighth of its buckets free and has a control byte for each bucket.
fn table_bytes<K, V>(table: &HashMap<K, V>) -> usize {
    table.capacity() * 8 / 7 * (size_of::<(K, V)>() + 1)
}
