//! An interpreter fast path that runs consecutive simple instructions in one loop. revm makes an indirect call for each
//! instruction and keeps its counters in memory, both of which are expensive in WebAssembly.
//!
//! Dispatch is most of the cost, so some frequent sequences, such as a push and a jump, run as one step.
//!
//! The loop exits *before* any instruction that it does not implement, that would fail, or that would expand memory.
//! revm executes that instruction, so all errors come from revm. A trace of each instruction disables the fast path, which lets
//! `src/ethereum/evm/fast-path.test.ts` compare its results with those of revm's own loop.
use crate::{
    arithmetic::*,
    short_keccak::{RATE_BYTES, short_keccak},
};
use revm::{
    bytecode::opcode::*,
    interpreter::{
        CallInput, Interpreter, STACK_LIMIT,
        interpreter_types::{Jumps, RuntimeFlag},
    },
    primitives::{U256, hardfork::SpecId},
};

/// Runs instructions from the current program counter for as long as it can, spending at most `gas_max`.
#[inline(never)]
pub fn run_fast_path(interpreter: &mut Interpreter, gas_max: u64) {
    let Some(targets) = interpreter.bytecode.legacy_jump_table() else { return };
    let spec = interpreter.runtime_flag.spec_id();
    let code = interpreter.bytecode.bytes_slice().as_ptr_range();
    let input = address_of_input(interpreter);

    let mut borrowed = interpreter.memory.context_memory_mut();
    let memory = &mut *borrowed;
    let stack = interpreter.stack.data_mut();
    if stack.capacity() < STACK_LIMIT {
        return;
    }

    // Hold back the gas above `gas_max`. It is added again after the loop.
    let mut gas = interpreter.gas.remaining().min(gas_max);
    let reserved = interpreter.gas.remaining() - gas;

    // SAFETY: analysed bytecode is padded with a STOP after the last instruction and its immediate, so the next opcode can
    // always be read, and jump targets are validated. `step!` checks the stack depth before any word is accessed, and the stack
    // has capacity for STACK_LIMIT words. The memory does not grow here, so `input` stays valid, and it does not overlap
    // `memory`.
    let pc = unsafe {
        let bottom = stack.as_mut_ptr();
        let full = bottom.add(STACK_LIMIT);
        let mut top = bottom.add(stack.len());
        let mut at = code.start.add(interpreter.bytecode.pc());
        loop {
            // The nth word from the top. Word 0 is the free slot above the top.
            macro_rules! word {
                ($n:expr) => {
                    *top.sub($n)
                };
            }

            // Runs one instruction: checks its gas and stack bounds, applies its effect, and advances. The effect may `break`
            // to leave the instruction to revm, but only before it has changed anything.
            macro_rules! step {
                ($cost:expr, $inputs:expr => $outputs:expr, $effect:expr) => {{
                    let inputs: usize = $inputs;
                    let outputs: usize = $outputs;
                    if gas < $cost || (inputs > 0 && top.wrapping_sub(inputs) < bottom) || (outputs > inputs && top == full) {
                        break;
                    }
                    $effect;
                    gas -= $cost;
                    top = top.sub(inputs).add(outputs);
                    at = at.add(1);
                }};
            }

            macro_rules! binary {
                ($cost:expr, |$a:ident, $b:ident| $result:expr) => {
                    step!($cost, 2 => 1, {
                        let $a = &word!(1);
                        let $b = &word!(2);
                        word!(2) = $result;
                    })
                };
            }

            macro_rules! unary {
                ($cost:expr, |$a:ident| $result:expr) => {
                    step!($cost, 1 => 1, {
                        let $a = &word!(1);
                        word!(1) = $result;
                    })
                };
            }

            macro_rules! push {
                ($cost:expr, $value:expr) => {
                    step!($cost, 0 => 1, word!(0) = $value)
                };
            }

            // Jumps to a target, and also runs the JUMPDEST there. The enclosing `step!` must include its cost of 1.
            macro_rules! jump {
                ($target:expr) => {{
                    let target = $target;
                    if !targets.is_valid(target) {
                        break;
                    }
                    at = code.start.add(target);
                }};
            }

            let opcode = *at;

            // The first argument of each macro is the instruction's gas cost.
            match opcode {
                ADD => binary!(3, |a, b| a.wrapping_add(*b)),
                MUL => binary!(5, |a, b| multiply(a, b)),
                SUB => binary!(3, |a, b| a.wrapping_sub(*b)),
                DIV => binary!(5, |a, b| divide(a, b)),
                MOD => binary!(5, |a, b| remainder(a, b)),
                MULMOD => step!(8, 3 => 1, word!(3) = multiply_modulo(&word!(1), &word!(2), &word!(3))),
                SIGNEXTEND => binary!(5, |a, b| sign_extend(b, saturating_usize(a))),
                LT => binary!(3, |a, b| small(is_less(a, b))),
                GT => binary!(3, |a, b| small(is_less(b, a))),
                SLT => binary!(3, |a, b| small(is_less_signed(a, b))),
                SGT => binary!(3, |a, b| small(is_less_signed(b, a))),
                EQ => binary!(3, |a, b| small(is_zero(&(a ^ b)))),
                ISZERO if *at.add(1) == PUSH2 && *at.add(4) == JUMPI && top > bottom && top != full => {
                    if is_zero(&word!(1)) {
                        step!(3 + 3 + 10 + 1, 1 => 0, jump!(u16::from_be_bytes([*at.add(2), *at.add(3)]).into()))
                    } else {
                        step!(3 + 3 + 10, 1 => 0, at = at.add(4))
                    }
                }
                ISZERO => unary!(3, |a| small(is_zero(a))),
                AND => binary!(3, |a, b| a & b),
                OR => binary!(3, |a, b| a | b),
                XOR => binary!(3, |a, b| a ^ b),
                NOT => unary!(3, |a| !*a),
                SHL if spec.is_enabled_in(SpecId::PETERSBURG) => binary!(3, |a, b| shift_left(b, saturating_usize(a))),
                SHR if spec.is_enabled_in(SpecId::PETERSBURG) => binary!(3, |a, b| shift_right(b, saturating_usize(a), 0)),
                SAR if spec.is_enabled_in(SpecId::PETERSBURG) => {
                    binary!(3, |a, b| shift_right(b, saturating_usize(a), sign_of(b)))
                }
                KECCAK256 if top.wrapping_sub(2) >= bottom && saturating_usize(&word!(2)) < RATE_BYTES => {
                    let length = saturating_usize(&word!(2));
                    let Some(data) = memory.get(saturating_usize(&word!(1))..).and_then(|rest| rest.get(..length)) else { break };
                    step!(30 + 6 * length.div_ceil(32) as u64, 2 => 1, word!(2) = short_keccak(data))
                }
                CALLVALUE => push!(2, interpreter.input.call_value),
                CALLDATALOAD => unary!(3, |offset| {
                    let Some(bytes) = (&*input).get(saturating_usize(offset)..).and_then(<[u8]>::first_chunk::<32>) else {
                        break;
                    };
                    U256::from_be_bytes(*bytes)
                }),
                CALLDATASIZE => push!(2, small(input.len() as u64)),
                RETURNDATASIZE if spec.is_enabled_in(SpecId::BYZANTIUM) => {
                    push!(2, small(interpreter.return_data.0.len() as u64))
                }
                POP => {
                    step!(2, 1 => 0, {});
                    if *at == POP {
                        step!(2, 1 => 0, {})
                    }
                }
                MLOAD => unary!(3, |offset| {
                    let Some(bytes) = memory_word(memory, offset) else { break };
                    U256::from_be_bytes(*bytes)
                }),
                MSTORE => step!(3, 2 => 0, {
                    let Some(bytes) = memory_word(memory, &word!(1)) else { break };
                    *bytes = word!(2).to_be_bytes();
                }),
                JUMP => step!(8 + 1, 1 => 0, jump!(saturating_usize(&word!(1)))),
                JUMPI if top.wrapping_sub(2) >= bottom && is_zero(&word!(2)) => step!(10, 2 => 0, {}),
                JUMPI => step!(10 + 1, 2 => 0, jump!(saturating_usize(&word!(1)))),
                JUMPDEST => step!(1, 0 => 0, {}),
                PUSH0 if spec.is_enabled_in(SpecId::SHANGHAI) => push!(2, U256::ZERO),
                PUSH1 if top != full => {
                    let value = *at.add(1);
                    match *at.add(2) {
                        ADD => unary!(3 + 3, |a| {
                            at = at.add(2);
                            a.wrapping_add(small(value))
                        }),
                        MLOAD => push!(3 + 3, {
                            let Some(bytes) = memory_word(memory, &small(value)) else { break };
                            at = at.add(2);
                            U256::from_be_bytes(*bytes)
                        }),
                        _ => push!(3, {
                            at = at.add(1);
                            small(value)
                        }),
                    }
                }
                PUSH2 if top != full => {
                    let value = u16::from_be_bytes([*at.add(1), *at.add(2)]);
                    match *at.add(3) {
                        JUMP => step!(3 + 8 + 1, 0 => 0, jump!(value.into())),
                        JUMPI if top > bottom && is_zero(&word!(1)) => step!(3 + 10, 1 => 0, at = at.add(3)),
                        JUMPI => step!(3 + 10 + 1, 1 => 0, jump!(value.into())),
                        _ => push!(3, {
                            at = at.add(2);
                            small(value)
                        }),
                    }
                }
                // These opcodes are listed one by one, because the compiler leaves range patterns out of its jump table.
                PUSH3 | PUSH4 | PUSH5 | PUSH6 | PUSH7 | PUSH8 | PUSH9 | PUSH10 | PUSH11 | PUSH12 | PUSH13 | PUSH14 | PUSH15
                | PUSH16 | PUSH17 | PUSH18 | PUSH19 | PUSH20 | PUSH21 | PUSH22 | PUSH23 | PUSH24 | PUSH25 | PUSH26 | PUSH27
                | PUSH28 | PUSH29 | PUSH30 | PUSH31 | PUSH32 => {
                    push!(3, {
                        // Leave the instruction to revm near the end of the code, because 32 bytes are always read.
                        if code.end.offset_from(at) <= 32 {
                            break;
                        }

                        let bytes = &*at.add(1).cast();
                        let length = usize::from(opcode - PUSH0);
                        at = at.add(length);
                        from_prefix(bytes, length)
                    })
                }
                DUP1 | DUP2 | DUP3 | DUP4 | DUP5 | DUP6 | DUP7 | DUP8 | DUP9 | DUP10 | DUP11 | DUP12 | DUP13 | DUP14 | DUP15
                | DUP16 => {
                    let n = usize::from(opcode - DUP1) + 1;
                    step!(3, n => n + 1, word!(0) = word!(n))
                }
                SWAP1 | SWAP2 | SWAP3 | SWAP4 | SWAP5 | SWAP6 | SWAP7 | SWAP8 | SWAP9 | SWAP10 | SWAP11 | SWAP12 | SWAP13
                | SWAP14 | SWAP15 | SWAP16 => {
                    let n = usize::from(opcode - SWAP1) + 2;
                    if *at.add(1) == POP {
                        step!(3 + 2, n => n - 1, {
                            word!(n) = word!(1);
                            at = at.add(1);
                        })
                    } else {
                        step!(3, n => n, (word!(1), word!(n)) = (word!(n), word!(1)))
                    }
                }
                _ => break,
            }
        }

        stack.set_len(top.offset_from_unsigned(bottom));
        at.offset_from_unsigned(code.start)
    };

    interpreter.gas.set_remaining(reserved + gas);
    interpreter.bytecode.absolute_jump(pc);
}

/// Returns the frame's calldata as a pointer. A reference would conflict with the mutable borrow of the memory, because the
/// calldata of an inner call lies in the same buffer.
#[inline(always)]
fn address_of_input(interpreter: &Interpreter) -> *const [u8] {
    match &interpreter.input.input {
        CallInput::Bytes(bytes) => &bytes[..] as *const [u8],
        // Do not index the buffer with an empty range, which may lie outside it.
        CallInput::SharedBuffer(range) if range.is_empty() => &[0u8; 0][..] as *const [u8],
        CallInput::SharedBuffer(range) => &*interpreter.memory.global_slice_range(range.clone()) as *const [u8],
    }
}

/// Returns the 32 bytes of memory at `offset`, or `None` if the memory would have to expand to include them.
#[inline(always)]
fn memory_word<'a>(memory: &'a mut [u8], offset: &U256) -> Option<&'a mut [u8; 32]> {
    memory.get_mut(saturating_usize(offset)..)?.first_chunk_mut()
}

/// Reads the first `length` bytes as a big-endian number.
#[inline(always)]
fn from_prefix(bytes: &[u8; 32], length: usize) -> U256 {
    match bytes.first_chunk() {
        Some(limb) if length <= 8 => small(u64::from_be_bytes(*limb) >> (64 - 8 * length)),
        _ => shift_right(&U256::from_be_bytes(*bytes), 256 - 8 * length, 0),
    }
}
