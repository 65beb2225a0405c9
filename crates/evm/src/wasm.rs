//! The parts of the EVM that only the WebAssembly module has: imports that take pointers into its memory, and exports of
//! Ethereum's cryptography (keccak-256, SHA-256, secp256k1 recovery, precompiles). The *host* is the TypeScript code that
//! instantiates the module and implements the imports.
use crate::{
    codec::Reader,
    host::HostError,
    instance::{Field, Instance, input, output},
};
use revm::{
    precompile::{PrecompileSpecId, Precompiles, u64_to_address},
    primitives::{B256, Bytes, hardfork::SpecId},
};

static INSTANCE: Instance = Instance::empty();

#[inline(always)]
pub fn instance() -> &'static Instance {
    &INSTANCE
}

pub mod imports {
    #[link(wasm_import_module = "host")]
    unsafe extern "C" {
        /// Reads an account: address 20 -> nonce u64 | balance 32 | code hash 32, big-endian. Returns 1 if found, 0 if
        /// absent, <0 on failure.
        pub fn account(address: *const u8, out: *mut u8) -> i32;
        /// Reads a storage slot: address 20, slot 32 -> value 32, big-endian, zero if absent. Returns <0 on failure.
        pub fn storage(address: *const u8, slot: *const u8, out: *mut u8) -> i32;
        /// Reads bytecode by its hash. The host calls `alloc(length)`, copies the code there and stores the pointer in
        /// `out_pointer`. Returns the length, or <0 on failure.
        pub fn code(hash: *const u8, out_pointer: *mut u32) -> i32;
        /// Reads a block hash. The number is split into halves to avoid a BigInt conversion. Returns <0 on failure.
        pub fn block_hash(low: u32, high: u32, out: *mut u8) -> i32;
        /// Runs a precompile of fork `spec` natively, and writes gas used u32 | output, or `INVALID_INPUT` | text.
        /// Returns the bytes written, or 0 if this module must run the precompile itself.
        pub fn precompile(
            spec: u32,
            address: u32,
            gas: u32,
            input: *const u8,
            length: usize,
            out: *mut u8,
            capacity: usize,
        ) -> usize;
        /// Computes the result of a call to a native contract, in the layout of native_contract.rs. Returns the bytes written, 0
        /// if the host has no result, or <0 on failure.
        pub fn native_contract(address: *const u8, input: *const u8, length: usize, out: *mut u8, capacity: usize) -> i32;
        /// Asks whether the execution may go on, after about every `FUEL_PER_POLL` gas (instructions.rs). Returns 0 to
        /// continue, 1 to abort and 2 to suspend.
        pub fn tick() -> i32;
        /// Delivers a batch of complete trace events (tracer.rs). A non-zero result aborts the execution.
        pub fn record(events: *const u8, length: usize) -> i32;
        /// Reports a panic message just before the trap.
        pub fn panic(text: *const u8, length: usize);
    }
}

/// Installs a panic hook, once, that forwards panic messages to the host.
pub fn report_panics() {
    static INSTALLED: Field<bool> = Field::new(false);
    if !core::mem::replace(INSTALLED.get(), true) {
        std::panic::set_hook(Box::new(|info| {
            let text = info.to_string();
            // SAFETY: the import only reads the text, and is given its length.
            unsafe { imports::panic(text.as_ptr(), text.len()) };
        }));
    }
}

/// Reads bytecode from the host, by its hash.
pub fn read_code(hash: &B256) -> Result<Bytes, HostError> {
    let mut pointer: u32 = 0;
    // SAFETY: the import reads 32 bytes of hash, and writes one u32.
    match unsafe { imports::code(hash.as_ptr(), &mut pointer) } {
        0 => Ok(Bytes::new()),
        length @ 1.. if pointer != 0 => {
            let length = length as usize;
            // SAFETY: the pointer comes from `alloc(length)`, so its capacity is at least `length`, and the host does
            // not use it again.
            Ok(unsafe { Vec::from_raw_parts(pointer as *mut u8, length, length) }.into())
        }
        _ => Err(HostError),
    }
}

/// Returns the address of the output buffer.
#[unsafe(no_mangle)]
pub extern "C" fn out_ptr() -> *const u8 {
    instance().output.get().as_ptr()
}

/// Returns the length of the output in bytes.
#[unsafe(no_mangle)]
pub extern "C" fn out_len() -> usize {
    instance().output.get().len()
}

/// Allocates memory for the host to write bytecode into. The `code` import returns the pointer, and with it the
/// ownership.
#[unsafe(no_mangle)]
pub extern "C" fn alloc(length: usize) -> *mut u8 {
    let mut bytes = Vec::<u8>::with_capacity(length);
    let pointer = bytes.as_mut_ptr();
    core::mem::forget(bytes);
    pointer
}

/// Input length of `recover`: message hash 32 | r 32 | s 32 | y parity 1.
const RECOVER_INPUT_BYTES: usize = 97;

// k256 links only if a source of randomness is registered. It needs one for signing, which this module never does.
fn unsupported_random(_: &mut [u8]) -> Result<(), getrandom02::Error> {
    Err(getrandom02::Error::UNSUPPORTED)
}
getrandom02::register_custom_getrandom!(unsupported_random);

/// Writes the keccak-256 hash of the first `length` input bytes to the output buffer.
#[unsafe(no_mangle)]
pub extern "C" fn keccak(length: usize) {
    output().extend_from_slice(revm::primitives::keccak256(input(length)).as_slice());
}

/// Writes the SHA-256 hash of the first `length` input bytes to the output buffer.
#[unsafe(no_mangle)]
pub extern "C" fn sha256(length: usize) {
    output().extend_from_slice(&revm::precompile::crypto().sha256(input(length)));
}

/// Recovers the signer of a message hash. Returns 1 and writes the 20-byte address to the output buffer, or returns 0
/// if the signature is invalid.
#[unsafe(no_mangle)]
pub extern "C" fn recover() -> i32 {
    let out = output();
    let signed = input(RECOVER_INPUT_BYTES);
    let (Some(message), Some(signature), Some(parity)) = (signed.first_chunk(), signed.get(32..96), signed.get(96)) else {
        return 0;
    };
    let Some(signature) = signature.first_chunk::<64>() else { return 0 };

    match revm::precompile::crypto().secp256k1_ecrecover(signature, *parity, message) {
        Ok(word) => {
            out.extend_from_slice(&word[12..]);
            1
        }
        Err(_) => 0,
    }
}

/// Runs a precompile for the native build (`native::run_precompile`): fork u8 | number u32 | gas u64 | input -> gas used
/// u64 | output if it succeeds, and otherwise the error's text. Returns 0 on success, 1 if it is out of gas, and 2 for
/// any other error.
#[unsafe(no_mangle)]
pub extern "C" fn run_precompile(length: usize) -> i32 {
    report_panics();
    let mut reader = Reader(input(length));
    let out = output();
    let (Ok(spec), Ok(number), Ok(gas)) = (reader.u8(), reader.u32(), reader.u64()) else { panic!("malformed input") };

    let fork = Precompiles::new(PrecompileSpecId::from_spec_id(SpecId::try_from_u8(spec).expect("the fork exists")));
    let precompile = fork.get(&u64_to_address(number.into())).expect("the precompile exists");
    let result = precompile.execute(reader.0, gas, 0).expect("Ethereum's precompiles have no fatal errors");

    if let Some(reason) = result.halt_reason() {
        out.extend_from_slice(reason.to_string().as_bytes());
        return if reason.is_oog() { 1 } else { 2 };
    }

    out.extend_from_slice(&result.gas_used.to_le_bytes());
    out.extend_from_slice(&result.bytes);
    0
}
