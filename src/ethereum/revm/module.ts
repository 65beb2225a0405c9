/**
 * Instantiates the WebAssembly module that contains revm and the cryptographic primitives. Each thread
 * installs the module once at startup. It then has one *hash* instance, which never calls back into
 * JavaScript, and *EVM* instances, which are replaced after a trap. The module is deterministic: it returns
 * the same results on every platform and in simulation tests.
 *
 * The same Rust code has a second, native build, in a Node.js addon. Where that addon loads, EVM instances
 * run in it instead (`native-instance.ts`).
 */
import { assert } from '#base/lib/assert.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { instantiate } from './instantiate.ts'
import { KeccakInstance } from './keccak-instance.ts'

/**
 * The exports of `crates/evm/src/` that both builds have. A returned number is a `Status` of codec.rs (0: done),
 * unless it is a length.
 */
export interface EvmExports {
  /** Sets the size limit of the code cache. */
  code_cache(limitBytes: number): number
  set_env(length: number): number
  /**
   * Runs a call whose input has `length` bytes. `kinds` is the bit mask of the events to trace, and
   * `stepsBytesMax` limits the struct logs. Returns 0 if the call has ended, and otherwise the bytes of
   * memory that it holds while it is suspended under `id`.
   */
  call(length: number, kinds: number, stepsBytesMax: number, id: number): number
  call_resume(id: number): number
  call_abandon(id: number): void
  block_begin(): number
  block_access_index(index: number): number
  block_tx(length: number, kinds: number, stepsBytesMax: number): void
  block_system_call(length: number): void
  block_credit(length: number): number
  block_account(): number
  block_slot(): number
  block_set_code(length: number): number
  block_finish(): number
  block_abandon(): void
}

/** The exports of the WebAssembly module. */
export interface WasmExports extends EvmExports {
  readonly memory: WebAssembly.Memory
  alloc(length: number): number
  in_buf(length: number): number
  out_ptr(): number
  out_len(): number
  keccak(length: number): void
  sha256(length: number): void
  recover(): number
  run_precompile(length: number): number
}

/**
 * The imports of `crates/evm/src/wasm.rs`. A pointer is an argument for {@link EvmInstance.view}. The first
 * four read state, and end the run by returning a negative number.
 */
export interface WasmImports {
  account(address: number, out: number): number
  storage(address: number, slot: number, out: number): number
  code(hash: number, outPointer: number): number
  block_hash(low: number, high: number, out: number): number
  /** Runs a precompile natively. Returns the number of bytes written, or 0 if the module must run it itself. */
  precompile(
    spec: number,
    address: number,
    gas: number,
    input: number,
    length: number,
    out: number,
    capacity: number,
  ): number
  /** Computes a call to a native contract. Returns the number of bytes written, 0 without a result, or -1 to end the run. */
  native_contract(address: number, input: number, length: number, out: number, capacity: number): number
  /** Called periodically during a run. Returns 0 to continue it, 1 to abort it and 2 to suspend it. */
  tick(): number
  /** Receives a batch of trace events. Any result but 0 aborts the run. */
  record(events: number, length: number): number
  /**
   * Returns the run's `HostState.cachedAt`. This is not a WebAssembly import: only the native build calls it,
   * whenever a run begins or continues.
   */
  cachedAt?(): number | undefined
}

/** An instance of either build of the EVM. It throws after a trap, and must then be freed. */
export interface EvmInstance {
  readonly exports: EvmExports
  /** The message of the last Rust panic. */
  readonly panicText: string
  /** Returns the bytes that an import's pointer refers to, valid until the import returns. */
  view(at: number, length: number): Uint8Array
  /** Sets the input of the next export. */
  input(bytes: Uint8Array): void
  /** Returns the output of the last export, valid until the next run. */
  outputView(): Uint8Array
  /** Supplies the code that the `code` import has looked up. */
  provideCode(code: Uint8Array, outPointer: number): void
  /** The memory of the instance that V8 does not count. */
  nativeBytes?(): number
  /** Releases the memory, unless that is left to the garbage collector. */
  free?(): void
}

/** Number of entries in the view cache. Must be a power of two. */
const VIEWS = 64

/** An instance and its memory as bytes. The byte array is replaced whenever the memory has grown. */
export class WasmInstance implements EvmInstance {
  readonly exports: WasmExports
  /** The message of the module's last Rust panic. */
  panicText = ''
  #bytes = new Uint8Array(0)
  readonly #views: Uint8Array[] = []

  constructor(module: WebAssembly.Module, imports: WasmImports) {
    const host = {
      ...imports,
      panic: (at: number, length: number) => {
        this.panicText = fromUtf8(this.memory().slice(at, at + length))
      },
    }
    this.exports = instantiate(module, { host })
  }

  /** Returns the instance's memory, valid until the instance next allocates. */
  memory(): Uint8Array {
    // Growth of the memory detaches the old array and makes it empty. Checking its length is cheaper than
    // reading `buffer`.
    if (this.#bytes.length === 0) this.#bytes = new Uint8Array(this.exports.memory.buffer)
    return this.#bytes
  }

  /**
   * Returns a view of the memory, valid until the instance next allocates. Views are cached, because runs use
   * the same few addresses repeatedly.
   */
  view(at: number, length: number): Uint8Array {
    const slot = ((at >>> 2) ^ (at >>> 9)) & (VIEWS - 1)
    const known = this.#views[slot]
    if (known !== undefined && known.length === length && known.byteOffset === at) return known

    const fresh = this.memory().subarray(at, at + length)
    this.#views[slot] = fresh
    return fresh
  }

  /** Copies bytes into the input buffer. */
  input(bytes: Uint8Array): void {
    const at = this.exports.in_buf(bytes.length)
    assert(at !== 0, 'input must not exceed INPUT_BYTES_MAX of the WebAssembly module')
    this.memory().set(bytes, at)
  }

  /** Copies the code into memory that the module allocates and owns. */
  provideCode(code: Uint8Array, outPointer: number): void {
    const pointer = this.exports.alloc(code.length)
    const memory = this.memory()
    memory.set(code, pointer)
    new DataView(memory.buffer).setUint32(outPointer, pointer, true)
  }

  /** Returns a copy of the output buffer. */
  output(): Uint8Array {
    return this.outputView().slice()
  }

  /** Returns a view of the output buffer, valid until the next run. */
  outputView(): Uint8Array {
    return this.view(this.exports.out_ptr(), this.exports.out_len())
  }
}

/**
 * The imports of an instance that runs no EVM code. `precompile` leaves the work to the module, and each of
 * the others aborts the run.
 */
const unreachableImports: WasmImports = {
  account: () => -1,
  storage: () => -1,
  code: () => -1,
  block_hash: () => -1,
  precompile: () => 0,
  native_contract: () => -1,
  tick: () => 1,
  record: () => 1,
}

// This thread's module and its instances for hashing. This is the only singleton allowed in a thread: pure
// code hashes everywhere, and passing a hasher to every function would add nothing.
let installed:
  | { readonly module: WebAssembly.Module; readonly hash: WasmInstance; readonly keccak: KeccakInstance }
  | undefined

/**
 * Installs the compiled module for this thread. Call it at thread startup, or in a test, before any hashing
 * or execution. Later calls have no effect.
 */
export function installWasm(module: WebAssembly.Module): void {
  installed ??= { module, hash: new WasmInstance(module, unreachableImports), keccak: new KeccakInstance() }
}

/**
 * The native addon's faster versions of some of the module's functions (`crates/native/src/lib.rs`). Results
 * are identical.
 */
export interface NativeCode {
  /**
   * Runs the precompile at `address` under the fork `spec`, and writes gas used (4 bytes, little-endian) ‖
   * output, or 0xffffffff ‖ the error's text for an invalid input. Returns the number of bytes written, or 0 if it
   * leaves the call to the WebAssembly module. Never throws.
   */
  precompile(spec: number, address: number, gas: number, input: Uint8Array, out: Uint8Array): number
  /** Writes 32 bytes. */
  keccak?(data: Uint8Array, out: Uint8Array): void
  /** Creates an instance of the native build of the EVM. */
  newEvm?(imports: WasmImports): EvmInstance
  readonly state?: StateAddon
}

/** The memory of this thread's state cache. `crates/native/src/state_cache.rs` describes the functions. */
export interface StateAddon {
  stateReset(slotsMax: number): void
  stateExpire(fingerprints: Int32Array, lastBlock: number): void
  stateGet(buffer: Uint8Array, isSlot: boolean, block: number): boolean
  statePut(
    buffer: Uint8Array,
    isSlot: boolean,
    firstBlock: number,
    lastBlock: number,
    fingerprint: number,
  ): void
}

let native: NativeCode | undefined

/** Enables the native addon for this thread, or disables it if `code` is undefined. */
export function installNativeCode(code: NativeCode | undefined): void {
  native = code
}

/** Returns the native code of this thread, or undefined if it has only WebAssembly. */
export function nativeCode(): NativeCode | undefined {
  return native
}

/**
 * Returns the instance for hashing and signature recovery. It never calls a host import, so host imports may
 * use it.
 */
export function hashInstance(): WasmInstance {
  assert(installed !== undefined, 'installWasm must be called in this thread first')
  return installed.hash
}

/** Returns the dedicated keccak instance, which hashes faster than the main module. */
export function keccakInstance(): KeccakInstance {
  assert(installed !== undefined, 'installWasm must be called in this thread first')
  return installed.keccak
}

/** Creates a new instance of the WebAssembly module, which takes about 0.3 ms. */
export function newInstance(imports = unreachableImports): WasmInstance {
  assert(installed !== undefined, 'installWasm must be called in this thread first')
  return new WasmInstance(installed.module, imports)
}
