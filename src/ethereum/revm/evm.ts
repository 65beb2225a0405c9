/**
 * The TypeScript interface to revm. An `Evm` wraps one instance of it: of the native build if Drover's
 * Node.js addon has loaded, and otherwise of the WebAssembly module. The *host*, which is the TypeScript
 * side, provides the state synchronously. A *run* is one execution of a call or transaction. A single call
 * discards its changes, whereas a *block session* keeps those of all its runs until it ends.
 *
 * An exception in a state read aborts the run and is rethrown to the caller. A *missing* key, whose value the
 * host does not know, also aborts the run, and is reported in the outcome. A trap (a Rust panic or a
 * WebAssembly fault) destroys the instance, and the next run creates a new one.
 */
import { assert } from '#base/lib/assert.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { type Pace, unpaced } from '#base/lib/pace.ts'
import type { Steps } from '#base/lib/steps.ts'
import { type EvmInstance, nativeCode, newInstance } from './module.ts'
import {
  decodeChanges,
  decodeOutcome,
  encodeAddressed,
  encodeCredits,
  encodeEnvironment,
  encodeSystemCalls,
  encodeTransaction,
} from './evm-codec.ts'
import { FlatWriter } from './flat-bytes.ts'
import type {
  BlockChanges,
  Credit,
  EvmEnvironment,
  EvmOutcome,
  EvmTransaction,
  HostState,
  NativeContracts,
  SystemCall,
} from './evm-values.ts'
import { createHost } from './host-imports.ts'
import { eventMaskOf, type RunWatcher } from './run-watcher.ts'

/** The initial size of the buffer for inputs. It is enough for most, and the writer grows for larger ones. */
const INPUT_BYTES = 1_024
/** The size limit of an instance's code cache, which holds analysed bytecode. */
const CODE_CACHE_BYTES = 64 * 1024 * 1024

/**
 * An EVM instance. Any run may throw Fault wasm/trap after a trap, Fault wasm/failed if revm produced no
 * outcome, or an exception from the host's state.
 */
export interface Evm {
  /**
   * Binds state and block for the runs that follow. `pace` is a cancellation point, which is called at each
   * read that the host answers, and about every 100,000 gas. If it throws, the run ends and the exception is
   * rethrown.
   */
  bind(state: HostState, environment: EvmEnvironment, pace?: Pace): void
  /** Runs one transaction and discards its changes. A `watcher` receives the events for a trace. */
  call(transaction: EvmTransaction, watcher?: RunWatcher): EvmOutcome
  /**
   * Like `call`, but suspends the run as soon as `isSliceOver` reports the end of its time slice, which the
   * EVM polls periodically. Other runs, with other state and blocks, may take place until it is resumed. Of
   * the watcher's callbacks, only `touched` is supported.
   */
  callInSteps(
    transaction: EvmTransaction,
    isSliceOver: () => boolean,
    watcher?: RunWatcher,
  ): Steps<EvmOutcome>
  /** Begins a block session and drops any open one. The session keeps all changes until `finish`. */
  begin(): void
  /** Sets the index in the block's access list (EIP-7928) for the following runs; `begin` sets it to 0. */
  accessIndex(index: number): void
  transact(transaction: EvmTransaction, watcher?: RunWatcher): EvmOutcome
  /** Runs a call from the system address and keeps its changes in the session. */
  systemCall(address: Uint8Array, data: Uint8Array): EvmOutcome
  /**
   * Runs one or more system calls that share warm keys and transient storage. Returns the last one's outcome,
   * with the logs of all.
   */
  systemCalls(calls: readonly SystemCall[]): EvmOutcome
  /**
   * Adds wei to accounts in the session, once per account. Returns `missing` if the host lacks one of them.
   */
  credit(credits: readonly Credit[]): ChangeResult
  /** Replaces the code of an account in the session. */
  setCode(address: Uint8Array, code: Uint8Array): ChangeResult
  /** Reads an account from the session, in the format of {@link HostState}. */
  account(address: Uint8Array, out: Uint8Array): number
  /** Reads a storage slot from the session, in the format of {@link HostState}. */
  slot(address: Uint8Array, slot: Uint8Array, out: Uint8Array): number
  /** Ends the session and returns its net changes. */
  finish(): BlockChanges
  /** Ends the session and discards its changes. */
  abandon(): void
  /** Frees the instance's memory, unless a session is open or a call is suspended. */
  drop(): void
  /** The memory of the instance that V8 does not count. */
  nativeBytes(): number
}

/** The state and callbacks that a resumable run uses. */
interface RunHost {
  readonly state: HostState | undefined
  readonly nativeContracts: NativeContracts | undefined
  readonly pace: Pace
  readonly isSliceOver: (() => boolean) | undefined
  readonly watcher?: RunWatcher | undefined
}

type ChangeResult = 'done' | Extract<EvmOutcome, { kind: 'missing' }>

// This thread's shared EVMs. Like the compiled module in `module.ts`, they are singletons. They are shared
// because an instance costs up to 9 MB, and its code cache is reused between runs.
let blockEvmInstance: Evm | undefined
let callEvmInstance: Evm | undefined

/** All EVMs of this thread that are not garbage-collected yet. */
const liveEvms = new Set<WeakRef<Evm>>()

/** Frees the memory and caches of this thread's instances. The next run creates a new instance. */
export function dropInstances(): void {
  for (const ref of liveEvms) {
    const evm = ref.deref()
    if (evm === undefined) liveEvms.delete(ref)
    else evm.drop()
  }
}

/** Returns the memory of this thread's native instances, which V8 does not count. */
export function nativeEvmBytes(): number {
  return [...liveEvms].reduce((sum, ref) => sum + (ref.deref()?.nativeBytes() ?? 0), 0)
}

/**
 * Returns this thread's shared EVM for block sessions. Runs must not interleave: bind, run and read the
 * outcome without awaiting anything in between.
 */
export function threadEvm(): Evm {
  blockEvmInstance ??= createEvm()
  return blockEvmInstance
}

/**
 * Returns this thread's shared EVM for single calls, which may run while {@link threadEvm} has a session
 * open. All callers share it, because an instance retains the memory of its largest run.
 */
export function callEvm(): Evm {
  callEvmInstance ??= createEvm()
  return callEvmInstance
}

/** Creates an EVM with its own instance, which is allocated on first use. */
export function createEvm(): Evm {
  const wasm = new GuardedInstance()
  let session = false
  /** The writer that is reused for every input. */
  const writer = new FlatWriter(INPUT_BYTES)

  const evm: Evm = {
    bind(state, environment, pace = unpaced) {
      wasm.host.state = state
      wasm.host.nativeContracts = environment.nativeContracts
      wasm.host.pace = pace
      wasm.setEnvironment(environment, writer)
    },
    call(transaction, watcher) {
      const input = encodeTransaction(writer, transaction)
      return wasm.watched(watcher, (kinds, stepsBytesMax) =>
        wasm.outcomeOf(input, ({ exports }) => exports.call(input.length, kinds, stepsBytesMax, 0)),
      )
    },
    callInSteps(transaction, isSliceOver, watcher) {
      const { state, nativeContracts, pace } = wasm.host
      const start = (instance: EvmInstance, id: number): number => {
        const input = encodeTransaction(writer, transaction)
        instance.input(input)
        return instance.exports.call(input.length, watcher ? eventMaskOf(watcher) : 0, 0, id)
      }
      return wasm.inSteps({ state, nativeContracts, pace, isSliceOver, watcher }, start)
    },
    begin() {
      expectDone(wasm.enter(({ exports }) => exports.block_begin()))
      session = true
    },
    accessIndex(index) {
      expectDone(wasm.enter(({ exports }) => exports.block_access_index(index)))
    },
    transact(transaction, watcher) {
      const input = encodeTransaction(writer, transaction)
      return wasm.watched(watcher, (kinds, stepsBytesMax) =>
        wasm.outcomeOf(input, ({ exports }) => exports.block_tx(input.length, kinds, stepsBytesMax)),
      )
    },
    systemCall: (to, data) => evm.systemCalls([{ to, data }]),
    systemCalls(calls) {
      const input = encodeSystemCalls(writer, calls)
      return wasm.outcomeOf(input, ({ exports }) => exports.block_system_call(input.length))
    },
    credit: (credits) => wasm.change('block_credit', encodeCredits(writer, credits)),
    setCode: (address, code) => wasm.change('block_set_code', encodeAddressed(writer, address, code)),
    account: (address, out) => wasm.read('block_account', address, out),
    slot: (address, slot, out) => wasm.read('block_slot', encodeAddressed(writer, address, slot), out),
    finish() {
      session = false
      return decodeChanges(
        wasm.enter((entered) => {
          expectDone(entered.exports.block_finish())
          return entered.outputView()
        }),
      )
    },
    abandon() {
      session = false
      wasm.enter(({ exports }) => exports.block_abandon())
    },
    drop() {
      if (!session) wasm.drop()
    },
    nativeBytes: () => wasm.nativeBytes(),
  }

  liveEvms.add(new WeakRef(evm))
  return evm
}

/** An instance that is created on first use, and replaced after a trap. */
class GuardedInstance {
  readonly host = createHost(() => this.#getInstance())
  #instance: EvmInstance | undefined
  #environment: EvmEnvironment | undefined

  #isRunning = false
  /** The IDs of the suspended calls. */
  readonly #suspended = new Set<number>()

  /** Sends the environment to the instance, unless it has it already. A new instance receives it too. */
  setEnvironment(environment: EvmEnvironment, writer: FlatWriter): void {
    if (this.#environment === environment && this.#instance !== undefined) return
    this.#environment = environment
    this.enter((entered) => send(entered, encodeEnvironment(writer, environment)))
  }

  /** Calls into the instance, converting a trap to Fault wasm/trap. */
  enter<T>(run: (wasm: EvmInstance) => T): T {
    assert(!this.#isRunning, 'host import must not re-enter the instance')
    this.host.error = undefined
    if (this.host.missing.length > 0) this.host.missing = []

    this.#isRunning = true
    try {
      return run(this.#getInstance())
    } catch (cause) {
      throw this.#trapped(cause)
    } finally {
      this.#isRunning = false
    }
  }

  /** Sets the input, calls the export that `run` chooses, and decodes its outcome. */
  outcomeOf(input: Uint8Array, run: (wasm: EvmInstance) => void): EvmOutcome {
    const output = this.enter((entered) => {
      entered.input(input)
      run(entered)
      return entered.outputView()
    })
    this.#rethrow()
    return decodeOutcome(output, this.host.missing)
  }

  /**
   * Runs a call that may be suspended. At each suspension, it yields the bytes of memory that the call holds.
   *
   * @param start calls the export under the given id, and returns its result
   */
  *inSteps(run: RunHost, start: (instance: EvmInstance, id: number) => number): Steps<EvmOutcome> {
    const { host } = this
    let id = 1
    while (this.#suspended.has(id)) id++

    const instance = this.#getInstance()
    let heldBytes = 0
    const step = (): void => {
      heldBytes = heldBytes > 0 ? instance.exports.call_resume(id) : start(instance, id)
    }

    try {
      for (;;) {
        // Bind this call's state before each step, because other runs may have taken place in between.
        host.state = run.state
        host.nativeContracts = run.nativeContracts
        host.pace = run.pace
        host.watcher = run.watcher
        host.isSliceOver = run.isSliceOver
        try {
          this.enter(step)
        } finally {
          host.watcher = undefined
          host.isSliceOver = undefined
        }

        this.#rethrow()
        if (heldBytes === 0) return decodeOutcome(instance.outputView(), host.missing)

        this.#suspended.add(id)
        yield heldBytes
        if (this.#instance !== instance)
          throw new Fault('wasm/trap', 'EVM trapped in another call while this one was suspended')
      }
    } finally {
      if (heldBytes > 0 && this.#instance === instance) instance.exports.call_abandon(id)
      if (this.#suspended.size > 0) this.#suspended.delete(id)
    }
  }

  /** Runs with recording enabled only for the events that the watcher selects. */
  watched(
    watcher: RunWatcher | undefined,
    run: (kinds: number, stepsBytesMax: number) => EvmOutcome,
  ): EvmOutcome {
    if (watcher === undefined) return run(0, 0)
    this.host.watcher = watcher
    try {
      return run(eventMaskOf(watcher), watcher.steps?.textBytesMax ?? 0)
    } finally {
      this.host.watcher = undefined
    }
  }

  /** Calls an export that changes the session's state. */
  change(name: 'block_credit' | 'block_set_code', input: Uint8Array): ChangeResult {
    const status = this.enter((entered) => {
      entered.input(input)
      return entered.exports[name](input.length)
    })
    this.#rethrow()

    if (this.host.missing.length > 0) return { kind: 'missing', keys: this.host.missing }
    expectDone(status)
    return 'done'
  }

  /** Calls an export that reads the session's state. The result is as in {@link HostState}. */
  read(name: 'block_account' | 'block_slot', key: Uint8Array, out: Uint8Array): number {
    const found = this.enter((entered) => {
      entered.input(key)
      const status = entered.exports[name]()
      if (status === 1) out.set(entered.outputView())
      return status
    })
    this.#rethrow()
    return found
  }

  /** Frees the instance, unless it is running or has suspended calls. */
  drop(): void {
    if (!this.#isRunning && this.#suspended.size === 0) this.#free()
  }

  nativeBytes(): number {
    return this.#instance?.nativeBytes?.() ?? 0
  }

  #free(): void {
    this.#instance?.free?.()
    this.#instance = undefined
  }

  #getInstance(): EvmInstance {
    if (this.#instance === undefined) {
      this.#instance = nativeCode()?.newEvm?.(this.host.imports) ?? newInstance(this.host.imports)
      this.#instance.exports.code_cache(CODE_CACHE_BYTES)
      // Use a new writer, because the shared one holds the input of the run that needs this instance.
      if (this.#environment !== undefined)
        send(this.#instance, encodeEnvironment(new FlatWriter(INPUT_BYTES), this.#environment))
    }
    return this.#instance
  }

  /** Throws the exception that a host import caught during the last run, if any. */
  #rethrow(): void {
    if (this.host.error === undefined) return
    const { by } = this.host.error
    if (by instanceof WebAssembly.RuntimeError) throw this.#trapped(by)
    throw by
  }

  /**
   * Frees the instance after a trap, and returns the Fault to throw. A trap leaks the instance's stack, so
   * the next run gets a new instance. A host import can trap too, when it allocates in the instance.
   */
  #trapped(cause: unknown): Fault {
    const message = this.#instance?.panicText || messageOf(cause)
    this.#free()
    return new Fault('wasm/trap', `EVM trapped: ${message}`, {}, { cause })
  }
}

function send(wasm: EvmInstance, environment: Uint8Array): void {
  wasm.input(environment)
  expectDone(wasm.exports.set_env(environment.length))
}

function expectDone(status: number): void {
  assert(status === 0, 'EVM rejected the input layout or the call order')
}
