/**
 * An instance of the EVM's native build, with the interface of a WebAssembly instance: *exports* are its
 * functions, *imports* are its calls back into JavaScript, and a *trap* is a Rust panic. Its memory is not
 * visible from here. Short values cross in a small buffer, the *window*, and longer ones are copied on
 * request. The numbers and offsets in this file are those of `crates/evm/src/native.rs`.
 */
import { concatBytes, fromUtf8 } from '#base/lib/bytes.ts'
import {
  type EvmExports,
  type EvmInstance,
  type WasmImports,
  type WasmInstance,
  newInstance,
} from './module.ts'

/** Part of the native addon (`crates/native/src/evm.rs`). */
export interface EvmAddon {
  evmCreate(bytesMax: number): object
  evmFree(handle: object): void
  evmBudget(handle: object): number
  /** Returns NaN after a trap. */
  evmEnter(
    handle: object,
    window: Uint8Array,
    imports: () => number | Uint8Array,
    index: number,
    input: Uint8Array,
    a: number,
    b: number,
    c: number,
  ): number
  evmRead(handle: object, out: Uint8Array): void
}

/** The memory limit of an instance, which equals the address space of a WebAssembly instance. */
const MEMORY_BYTES_MAX = 2 ** 32

// Offsets in the window. It begins with eight u32 numbers, which are followed by an import's two keys and its
// result.
const KEY = 32
const SECOND_KEY = 64
const OUT = 96
const RESULT_BYTES = 1_028

/** The index of the window's number that has the run's `HostState.cachedAt` plus 1, or 0 if there is none. */
const CACHED_BLOCK = 7
/**
 * A pointer just past the window. It stands for the bytes that the instance lends during an import, which
 * `view` copies.
 */
const LENT = OUT + RESULT_BYTES
/**
 * The size of the reusable buffer for copies. It fits most outputs and chunks of trace events, and longer
 * ones get a buffer of their own.
 */
const COPY_BYTES = 128 * 1024
const NOTHING = new Uint8Array(new ArrayBuffer(0))

type Numbers = Uint32Array & Record<0 | 1 | 2 | 3 | 4, number>

/** Holds native memory until `free` is called, it is garbage-collected, or its thread ends. */
export class NativeInstance implements EvmInstance {
  readonly exports: EvmExports
  panicText = ''

  readonly #addon: EvmAddon
  readonly #handle: object
  readonly #bytesMax: number
  readonly #imports: WasmImports

  readonly #window = new Uint8Array(LENT)
  /**
   * The window's numbers. During an import they are its number and its arguments, and after an export the
   * first is the length of the output.
   */
  readonly #numbers = new Uint32Array(this.#window.buffer, 0, KEY / 4) as Numbers
  /** Cached views of the window, indexed by their end offset. */
  readonly #views: (Uint8Array | undefined)[] = new Array(LENT + 1).fill(undefined)
  readonly #copy = new Uint8Array(COPY_BYTES)

  #input: Uint8Array = NOTHING
  #code: Uint8Array = NOTHING
  /** A WebAssembly instance for the precompiles that native code does not implement. */
  #fallback: WasmInstance | undefined

  constructor(addon: EvmAddon, imports: WasmImports, bytesMax = MEMORY_BYTES_MAX) {
    this.#addon = addon
    this.#imports = imports
    this.#bytesMax = bytesMax
    this.#handle = addon.evmCreate(bytesMax)

    // The first argument of `#enter` and `#run` is the export's number in native.rs.
    this.exports = {
      code_cache: (limitBytes) => this.#enter(0, limitBytes),
      set_env: () => this.#enter(1),
      call: (_, kinds, stepsBytesMax, id) => this.#run(2, kinds, stepsBytesMax, id),
      call_resume: (id) => this.#run(3, id),
      call_abandon: (id) => this.#enter(4, id),
      block_begin: () => this.#enter(5),
      block_access_index: (index) => this.#enter(6, index),
      block_tx: (_, kinds, stepsBytesMax) => this.#run(7, kinds, stepsBytesMax),
      block_system_call: () => this.#run(8),
      block_credit: () => this.#run(9),
      block_account: () => this.#run(10),
      block_slot: () => this.#run(11),
      block_set_code: () => this.#run(12),
      block_finish: () => this.#enter(13),
      block_abandon: () => this.#enter(14),
    }
  }

  view(at: number, length: number): Uint8Array {
    if (at === LENT) return this.#read(length)

    const known = this.#views[at + length]
    if (known?.length === length) return known
    const fresh = this.#window.subarray(at, at + length)
    this.#views[at + length] = fresh
    return fresh
  }

  input(bytes: Uint8Array): void {
    this.#input = bytes
  }

  outputView(): Uint8Array {
    const length = this.#numbers[0]
    return length <= RESULT_BYTES ? this.view(OUT, length) : this.#read(length)
  }

  provideCode(code: Uint8Array): void {
    this.#code = code
  }

  nativeBytes(): number {
    return this.#bytesMax - this.#addon.evmBudget(this.#handle)
  }

  free(): void {
    this.#addon.evmFree(this.#handle)
  }

  /** Copies the bytes that the instance currently exposes: an export's output, or what it lends to an import. */
  #read(length: number): Uint8Array {
    const bytes = length <= COPY_BYTES ? this.#copy.subarray(0, length) : new Uint8Array(length)
    this.#addon.evmRead(this.#handle, bytes)
    return bytes
  }

  /** Calls an export that may read state. */
  #run(index: number, a = 0, b = 0, c = 0): number {
    this.#setCachedBlock()
    return this.#enter(index, a, b, c)
  }

  #setCachedBlock(): void {
    this.#numbers[CACHED_BLOCK] = (this.#imports.cachedAt?.() ?? -1) + 1
  }

  /** Calls an export with the pending input. @throws the panic's message after a trap */
  #enter(index: number, a = 0, b = 0, c = 0): number {
    const input = this.#input
    this.#input = NOTHING
    const result = this.#addon.evmEnter(this.#handle, this.#window, this.#answer, index, input, a, b, c)
    if (!Number.isNaN(result)) return result

    this.panicText = fromUtf8(this.#read(this.#numbers[0]))
    throw new Error(this.panicText)
  }

  /**
   * Runs an import, and then asks again whether the run may read the state cache. The import may have renewed
   * the state's view of the store, or moved the cache to another chain.
   */
  readonly #answer = (): number | Uint8Array => {
    const result = this.#callImport()
    this.#setCachedBlock()
    return result
  }

  /** Calls the import that the window describes. The cases are those of `enum Import` in native.rs. */
  #callImport(): number | Uint8Array {
    const imports = this.#imports
    const n = this.#numbers
    switch (n[0]) {
      case 0:
        return imports.account(KEY, OUT)
      case 1:
        return imports.storage(KEY, SECOND_KEY, OUT)
      case 2:
        return this.#readCode()
      case 3:
        return imports.block_hash(n[1], n[2], OUT)
      case 4:
        return imports.precompile(n[1], n[2], n[3], LENT, n[4], OUT, RESULT_BYTES)
      case 5:
        return imports.tick()
      case 6:
        return imports.record(LENT, n[1])
      case 7:
        return imports.native_contract(KEY, LENT, n[1], OUT, RESULT_BYTES)
      default:
        return this.#runPrecompile(this.#read(n[1]))
    }
  }

  #readCode(): number | Uint8Array {
    const length = this.#imports.code(KEY, OUT)
    const code = this.#code
    this.#code = NOTHING
    return length < 0 ? length : code
  }

  /** Returns status u8 ‖ output of the module's `run_precompile`. A trap there is a trap of this instance. */
  #runPrecompile(request: Uint8Array): Uint8Array {
    this.#fallback ??= newInstance()
    const wasm = this.#fallback
    try {
      wasm.input(request)
      return concatBytes(Uint8Array.of(wasm.exports.run_precompile(request.length)), wasm.outputView())
    } finally {
      this.panicText = wasm.panicText
    }
  }
}
