//! The parts of the EVM that only the native build has: instances as ordinary values, and the exports and imports in a form
//! that the Node.js addon can forward (`crates/native/src/evm.rs`). As in WebAssembly, an *export* is a function that the
//! embedding TypeScript code (the *host*) calls, and an *import* is a function of the host that the EVM calls. The host's side
//! is `src/ethereum/revm/native-instance.ts`.
//!
//! The host cannot see an instance's memory. Numbers and short values are therefore exchanged through the *window*, a small
//! buffer that the host owns. Longer values are *lent*: the host may copy them while it handles the import.
pub use crate::instance::Instance;
use crate::{
    code_cache,
    execute::*,
    host::{ACCOUNT_BYTES, HostError, RESULT_BYTES, has_code},
    instance::in_buf,
    state_cache::{Account, Key, STATE_CACHE},
};
use revm::{
    interpreter::CallInputs,
    precompile::{PrecompileHalt, PrecompileOutput, PrecompileSpecId, Precompiles, u64_to_address},
    primitives::{B256, Bytes, hardfork::SpecId},
};
use std::{cell::Cell, ptr::null, slice};

// Offsets in the window, which begins with the number of the import and its arguments, each as u32.
/// The number, as u32, of the block at which this execution reads the state cache (state_cache.rs), plus 1. It is 0 if every
/// read must go to the host.
const CACHED_BLOCK: usize = 28;
/// The key that an import reads, in up to two parts of 32 bytes.
const KEY: usize = 32;
/// The result of an import, or the output of an export if it fits.
pub const OUT: usize = 96;
pub const WINDOW_BYTES: usize = OUT + RESULT_BYTES;

/// The imports, in the order of the numbers by which the host knows them.
enum Import {
    Account,
    Storage,
    Code,
    BlockHash,
    Precompile,
    Tick,
    Record,
    NativeContract,
    RunPrecompile,
}

/// The host of an instance. `number` and `bytes` call the import that the window describes, and unwind if the host cannot run
/// any more.
pub trait Host {
    /// Returns the address of the window, which has `WINDOW_BYTES` bytes.
    fn window(&self) -> *mut u8;

    /// Calls an import that returns a number. The host may copy `lent` during the call.
    fn number(&self, lent: &[u8]) -> i32;

    /// Calls an import that returns bytes. Returns `None` if it fails.
    fn bytes(&self, lent: &[u8]) -> Option<Vec<u8>>;
}

thread_local! {
    static INSTANCE: Cell<*const Instance> = const { Cell::new(null()) };
    static HOST: Cell<Option<&'static dyn Host>> = const { Cell::new(None) };
}

/// Returns the instance that is running in this thread.
#[inline(always)]
pub fn instance() -> &'static Instance {
    // SAFETY: this crate's code runs only below `Instance::enter`, which sets the pointer.
    unsafe { &*INSTANCE.get() }
}

fn host() -> &'static dyn Host {
    HOST.get().expect("an instance is running")
}

/// The instance and host that were running before `Instance::enter`, because an import of one instance may enter another.
/// Dropping this value restores them, also after a panic.
struct Outer(*const Instance, Option<&'static dyn Host>);

impl Drop for Outer {
    fn drop(&mut self) {
        INSTANCE.set(self.0);
        HOST.set(self.1);
    }
}

impl Instance {
    /// Calls the export with this number, on `input` and up to three numeric arguments. Returns its result, or 0 if it has
    /// none. After a panic the instance must be dropped.
    pub fn enter(&mut self, host: &dyn Host, export: u32, input: &[u8], [a, b, c]: [f64; 3]) -> f64 {
        // SAFETY: `Outer` removes the reference before this function ends.
        let host = unsafe { core::mem::transmute::<&dyn Host, &'static dyn Host>(host) };
        let _outer = Outer(INSTANCE.replace(self), HOST.replace(Some(host)));

        let length = input.len();
        assert!(!in_buf(length).is_null(), "the input is too long");
        instance().input.get()[..length].copy_from_slice(input);

        match export {
            0 => return code_cache(a as usize) as f64,
            1 => return set_env(length).into(),
            2 => return call(length, a as u32, b, c as u32) as f64,
            3 => return call_resume(a as u32) as f64,
            4 => call_abandon(a as u32),
            5 => return block_begin().into(),
            6 => return block_access_index(a as u32).into(),
            7 => block_tx(length, a as u32, b),
            8 => block_system_call(length),
            9 => return block_credit(length).into(),
            10 => return block_account().into(),
            11 => return block_slot().into(),
            12 => return block_set_code(length).into(),
            13 => return block_finish().into(),
            14 => block_abandon(),
            _ => panic!("there is no export {export}"),
        }
        0.0
    }

    pub fn output(&self) -> &[u8] {
        self.output.get()
    }
}

/// Writes an import's number, arguments and key to the window, and returns the host. `key` has at most two parts of up to 32
/// bytes.
#[inline(always)]
fn prepare<const N: usize>(import: Import, arguments: [u32; N], key: &[&[u8]]) -> &'static dyn Host {
    let host = host();
    // SAFETY: the host does not run while the slice exists.
    let window = unsafe { slice::from_raw_parts_mut(host.window(), OUT) };

    for (field, number) in window.as_chunks_mut::<4>().0.iter_mut().zip([import as u32].into_iter().chain(arguments)) {
        field.copy_from_slice(&number.to_le_bytes());
    }
    for (field, part) in window[KEY..].as_chunks_mut::<32>().0.iter_mut().zip(key) {
        field[..part.len()].copy_from_slice(part);
    }
    host
}

/// The native versions of the imports in wasm.rs. They have the same contracts, and each pointer must be valid for the size
/// that is given there.
pub(crate) mod imports {
    use super::*;
    use slice::from_raw_parts as bytes;

    /// Calls the prepared import, copies `length` bytes of its result to `out`, and returns its status.
    #[inline(always)]
    unsafe fn read(host: &dyn Host, out: *mut u8, length: usize) -> i32 {
        unsafe {
            // Zero the result first, because the host may write nothing for an absent key.
            host.window().add(OUT).write_bytes(0, length);
            let status = host.number(&[]);
            out.copy_from_nonoverlapping(host.window().add(OUT), length);
            status
        }
    }

    /// Returns the block at which the state cache may be read, if there is one.
    #[inline(always)]
    fn cached_block() -> Option<u32> {
        // SAFETY: the four bytes lie within the window, and the host is not running.
        unsafe { host().window().add(CACHED_BLOCK).cast::<u32>().read_unaligned() }.checked_sub(1)
    }

    /// Returns a cached account, but that of a contract only if its code is cached too. Otherwise the host will be asked for the
    /// code by its hash. It can fetch missing code only by address, so it must have seen the account.
    #[inline(always)]
    fn cached_account(address: [u8; 20]) -> Option<Account> {
        let block = cached_block()?;
        let account = STATE_CACHE.with_borrow_mut(|cache| cache.accounts.get(&Key { address, slot: [0; 32] }, block).copied())?;

        let [.., exists] = account;
        let code_hash = B256::from_slice(&account[ACCOUNT_BYTES - 32..ACCOUNT_BYTES]);
        (exists == 0 || has_code(&code_hash)).then_some(account)
    }

    pub unsafe fn account(address: *const u8, out: *mut u8) -> i32 {
        unsafe {
            match cached_account(*address.cast()) {
                Some([record @ .., exists]) => {
                    out.copy_from_nonoverlapping(record.as_ptr(), ACCOUNT_BYTES);
                    exists.into()
                }
                None => read(prepare(Import::Account, [], &[bytes(address, 20)]), out, ACCOUNT_BYTES),
            }
        }
    }

    pub unsafe fn storage(address: *const u8, slot: *const u8, out: *mut u8) -> i32 {
        unsafe {
            let key = Key { address: *address.cast(), slot: *slot.cast() };
            match cached_block().and_then(|block| STATE_CACHE.with_borrow_mut(|cache| cache.slots.get(&key, block).copied())) {
                Some(value) => {
                    out.copy_from_nonoverlapping(value.as_ptr(), 32);
                    1
                }
                None => read(prepare(Import::Storage, [], &[&key.address, &key.slot]), out, 32),
            }
        }
    }

    pub unsafe fn block_hash(low: u32, high: u32, out: *mut u8) -> i32 {
        unsafe { read(prepare(Import::BlockHash, [low, high], &[]), out, 32) }
    }

    pub unsafe fn precompile(
        spec: u32,
        address: u32,
        gas: u32,
        input: *const u8,
        length: usize,
        out: *mut u8,
        capacity: usize,
    ) -> usize {
        unsafe {
            let host = prepare(Import::Precompile, [spec, address, gas, length as u32], &[]);
            let written = host.number(bytes(input, length)) as usize;
            assert!(written <= capacity.min(RESULT_BYTES));
            out.copy_from_nonoverlapping(host.window().add(OUT), written);
            written
        }
    }

    pub unsafe fn native_contract(address: *const u8, input: *const u8, length: usize, out: *mut u8, capacity: usize) -> i32 {
        unsafe {
            let host = prepare(Import::NativeContract, [length as u32], &[bytes(address, 20)]);
            let status = host.number(bytes(input, length));
            let written = status.max(0) as usize;
            assert!(written <= capacity.min(RESULT_BYTES));
            out.copy_from_nonoverlapping(host.window().add(OUT), written);
            status
        }
    }

    pub unsafe fn tick() -> i32 {
        prepare(Import::Tick, [], &[]).number(&[])
    }

    pub unsafe fn record(events: *const u8, length: usize) -> i32 {
        unsafe { prepare(Import::Record, [length as u32], &[]).number(bytes(events, length)) }
    }
}

pub(crate) fn read_code(hash: &B256) -> Result<Bytes, HostError> {
    prepare(Import::Code, [], &[hash.as_slice()]).bytes(&[]).map(Bytes::from).ok_or(HostError)
}

/// The highest price of a precompile that runs without the host. At this price, none runs for so long that the host would move
/// it to another thread.
const SHORT_GAS_MAX: u64 = 20_000;

/// Runs a precompile without the round trip to the host, which takes longer than a hash does. Returns `None`, before any
/// work, if it costs more than `gas` or `SHORT_GAS_MAX`.
pub(crate) fn run_short_precompile(spec: SpecId, number: u16, gas: u64, input: &[u8]) -> Option<PrecompileOutput> {
    let precompile = Precompiles::new(PrecompileSpecId::from_spec_id(spec)).get(&u64_to_address(number.into()))?;
    let output = precompile.execute(input, gas.min(SHORT_GAS_MAX), 0).ok()?;
    (!output.halt_reason().is_some_and(|reason| reason.is_oog())).then_some(output)
}

/// Asks the host to run a precompile in the WebAssembly module. This is for precompiles that cost too much for native code,
/// because a thread can be terminated while it runs WebAssembly, but not native code (docs/decisions/0018).
pub(crate) fn run_precompile(spec: SpecId, number: u16, call: &CallInputs, input: &[u8]) -> PrecompileOutput {
    let request = [&[spec as u8][..], &u32::from(number).to_le_bytes(), &call.gas_limit.to_le_bytes(), input].concat();
    let answer = prepare(Import::RunPrecompile, [request.len() as u32], &[]).bytes(&request).unwrap_or_default();

    // The first byte is the status of `run_precompile` in wasm.rs: 0 for success, 1 for out of gas, 2 for another error.
    let halt = match answer.split_first() {
        Some((0, result)) => {
            let (gas_used, output) = result.split_first_chunk().expect("a result begins with the gas used");
            return PrecompileOutput::new(u64::from_le_bytes(*gas_used), Bytes::copy_from_slice(output), call.reservoir);
        }
        Some((1, _)) => PrecompileHalt::OutOfGas,
        Some((_, text)) => PrecompileHalt::other(String::from_utf8_lossy(text).into_owned()),
        None => panic!("the host did not run the precompile"),
    };
    PrecompileOutput::halt(halt, call.reservoir)
}
