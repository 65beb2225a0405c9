//! An interpreter fast path that runs consecutive simple instructions in one loop. revm makes an indirect call for each
//! instruction and keeps its counters in memory, both of which are expensive in WebAssembly.
//!
//! The loop exits *before* any instruction that it does not implement, that would fail, or that would expand memory.
//! revm executes that instruction, so all errors come from revm. Step tracing disables the fast path, which lets
//! `src/evm/fast-path.test.ts` compare the two.
use crate::short_keccak::{short_keccak, RATE_BYTES};
use revm::{
    bytecode::opcode::*,
    interpreter::{
        instructions::i256::i256_cmp,
        interpreter_types::{Jumps, RuntimeFlag},
        Interpreter, STACK_LIMIT,
    },
    primitives::{hardfork::SpecId, U256},
};

/// Runs instructions from the current program counter for as long as it can. Each JUMPDEST consumes one unit of `fuel`.
/// The last unit is left for the regular JUMPDEST handler, which polls the host.
#[inline(never)]
pub fn run_fast_path(interpreter: &mut Interpreter, fuel: &mut u32) {
    let Some(targets) = interpreter.bytecode.legacy_jump_table() else { return };
    let spec = interpreter.runtime_flag.spec_id();
    let code = interpreter.bytecode.bytes_slice().as_ptr();
    let mut borrowed = interpreter.memory.context_memory_mut();
    let memory = &mut *borrowed;
    let stack = interpreter.stack.data_mut();
    if stack.capacity() < STACK_LIMIT {
        return;
    }
    let words = stack.as_mut_ptr();
    let mut depth = stack.len();
    let mut pc = interpreter.bytecode.pc();
    let mut gas = interpreter.gas.remaining();

    // SAFETY: analysed bytecode is padded with a STOP after the last instruction and its immediate, and jump targets
    // are validated. `step!` checks the stack depth before any word is accessed, and the stack has capacity for
    // STACK_LIMIT words.
    unsafe {
        loop {
            // The nth word from the top. Word 0 is the free slot above the top.
            macro_rules! word {
                ($n:expr) => {
                    *words.add(depth - $n)
                };
            }
            // The effect may `break`, but only before it has changed anything.
            macro_rules! step {
                ($cost:expr, $inputs:expr => $outputs:expr, $effect:expr) => {{
                    let (inputs, outputs): (usize, usize) = ($inputs, $outputs);
                    if gas < $cost || depth < inputs || (outputs > inputs && depth == STACK_LIMIT) {
                        break;
                    }
                    $effect;
                    gas -= $cost;
                    depth = depth - inputs + outputs;
                    pc = pc.wrapping_add(1);
                }};
            }
            macro_rules! binary {
                ($cost:expr, |$a:ident, $b:ident| $result:expr) => {
                    step!($cost, 2 => 1, {
                        let ($a, $b) = (word!(1), word!(2));
                        word!(2) = $result;
                    })
                };
            }
            macro_rules! push {
                ($bytes:expr) => {
                    step!(3, 0 => 1, {
                        word!(0) = read_immediate(core::slice::from_raw_parts(code.add(pc + 1), $bytes));
                        pc += $bytes;
                    })
                };
            }
            macro_rules! jump {
                () => {{
                    let target = saturating_usize(word!(1));
                    if !targets.is_valid(target) {
                        break;
                    }
                    pc = target.wrapping_sub(1);
                }};
            }
            let opcode = *code.add(pc);
            match opcode {
                ADD => binary!(3, |a, b| a.wrapping_add(b)),
                MUL => binary!(5, |a, b| a.wrapping_mul(b)),
                SUB => binary!(3, |a, b| a.wrapping_sub(b)),
                LT => binary!(3, |a, b| from_bool(a < b)),
                GT => binary!(3, |a, b| from_bool(a > b)),
                SLT => binary!(3, |a, b| from_bool(i256_cmp(&a, &b).is_lt())),
                SGT => binary!(3, |a, b| from_bool(i256_cmp(&a, &b).is_gt())),
                EQ => binary!(3, |a, b| from_bool(is_zero(a ^ b))),
                AND => binary!(3, |a, b| a & b),
                OR => binary!(3, |a, b| a | b),
                XOR => binary!(3, |a, b| a ^ b),
                SHL if spec.is_enabled_in(SpecId::PETERSBURG) => binary!(3, |a, b| b << saturating_usize(a).min(256)),
                SHR if spec.is_enabled_in(SpecId::PETERSBURG) => binary!(3, |a, b| b >> saturating_usize(a).min(256)),
                ISZERO => step!(3, 1 => 1, word!(1) = from_bool(is_zero(word!(1)))),
                NOT => step!(3, 1 => 1, word!(1) = !word!(1)),
                KECCAK256 if depth >= 2 && saturating_usize(word!(2)) < RATE_BYTES => {
                    let length = saturating_usize(word!(2));
                    let Some(data) = memory.get(saturating_usize(word!(1))..).and_then(|rest| rest.get(..length)) else { break };
                    step!(30 + 6 * length.div_ceil(32) as u64, 2 => 1, word!(2) = short_keccak(data))
                }
                POP => step!(2, 1 => 0, ()),
                MLOAD => step!(3, 1 => 1, {
                    let Some(bytes) = memory_word(memory, word!(1)) else { break };
                    word!(1) = U256::from_be_bytes(*bytes);
                }),
                MSTORE => step!(3, 2 => 0, {
                    let Some(bytes) = memory_word(memory, word!(1)) else { break };
                    *bytes = word!(2).to_be_bytes();
                }),
                JUMP => step!(8, 1 => 0, jump!()),
                JUMPI => step!(10, 2 => 0, if !is_zero(word!(2)) { jump!() }),
                JUMPDEST if *fuel > 1 => step!(1, 0 => 0, *fuel -= 1),
                PUSH0 if spec.is_enabled_in(SpecId::SHANGHAI) => step!(2, 0 => 1, word!(0) = U256::ZERO),
                PUSH1 => push!(1),
                PUSH2 => push!(2),
                PUSH3 => push!(3),
                PUSH4 => push!(4),
                PUSH20 => push!(20),
                PUSH32 => push!(32),
                // Listed one by one, because the compiler leaves range patterns out of its jump table.
                DUP1 | DUP2 | DUP3 | DUP4 | DUP5 | DUP6 | DUP7 | DUP8 | DUP9 | DUP10 | DUP11 | DUP12 | DUP13 | DUP14 | DUP15
                | DUP16 => {
                    let n = usize::from(opcode - DUP1) + 1;
                    step!(3, n => n + 1, word!(0) = word!(n))
                }
                SWAP1 | SWAP2 | SWAP3 | SWAP4 | SWAP5 | SWAP6 | SWAP7 | SWAP8 | SWAP9 | SWAP10 | SWAP11 | SWAP12 | SWAP13
                | SWAP14 | SWAP15 | SWAP16 => {
                    let n = usize::from(opcode - SWAP1) + 2;
                    step!(3, n => n, core::mem::swap(&mut word!(1), &mut word!(n)))
                }
                _ => break,
            }
        }
        stack.set_len(depth);
    }
    interpreter.gas.set_remaining(gas);
    interpreter.bytecode.absolute_jump(pc);
}

/// Avoids `==`, which compiles to a call of memcmp.
#[inline(always)]
fn is_zero(word: U256) -> bool {
    let [a, b, c, d] = word.into_limbs();
    a | b | c | d == 0
}

#[inline(always)]
fn from_bool(on: bool) -> U256 {
    U256::from_limbs([on.into(), 0, 0, 0])
}

/// Converts a word to `usize`, saturating at `usize::MAX`.
#[inline(always)]
fn saturating_usize(word: U256) -> usize {
    match word.into_limbs() {
        [low, 0, 0, 0] => low.try_into().unwrap_or(usize::MAX),
        _ => usize::MAX,
    }
}

#[inline(always)]
fn memory_word(memory: &mut [u8], offset: U256) -> Option<&mut [u8; 32]> {
    memory.get_mut(saturating_usize(offset)..)?.first_chunk_mut()
}

#[inline(always)]
fn read_immediate(bytes: &[u8]) -> U256 {
    let mut limbs = [0; 4];
    for (limb, chunk) in limbs.iter_mut().zip(bytes.rchunks(8)) {
        *limb = chunk.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
    }
    U256::from_limbs(limbs)
}
