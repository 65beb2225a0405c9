/**
 * Stops a replica at the read that finds a damaged store, so that no `catch` block or cache can turn the damage into a
 * result. Gateways and peers then fail over as after a crash.
 *
 * The thread that finds the damage raises an *alarm* in shared memory, and blocks. The main thread then ends the process.
 *
 * A process that also runs a gateway must go on. An RPC thread there disconnects its callers of the replica instead of
 * blocking. The main thread removes the replica from all RPC threads, and only then releases the blocked threads, which
 * can commit nothing more, so that they stop. Terminating them is no option: lmdb deadlocks if a thread is terminated
 * within a write transaction.
 */
import { getEnvironmentData, isMainThread, setEnvironmentData } from 'node:worker_threads'
import { Fault } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Scope } from '#base/lib/scope.ts'
import { raiseSignal } from '#service/runtime/lifecycle/exit.ts'
import { reportFatal } from '#service/runtime/output/fatal.ts'

/** The key of the alarm in the environment data, which threads inherit from their parent. */
const SHARED_KEY = 'drover.damage'
const REASON_BYTES_MAX = 2_048
/** The cells of `state`: whether a thread has found damage, the length of its reason, and whether it may go on. */
const IS_RAISED = 0
const REASON_BYTES = 1
const IS_RELEASED = 2

export interface DamageAlarm {
  readonly state: Int32Array<SharedArrayBuffer>
  readonly reason: Uint8Array<SharedArrayBuffer>
}

/** What this thread does on damage instead of blocking. */
let onDamage: ((reason: string) => void) | undefined

export function createDamageAlarm(): DamageAlarm {
  return {
    state: new Int32Array(new SharedArrayBuffer(12)),
    reason: new Uint8Array(new SharedArrayBuffer(REASON_BYTES_MAX)),
  }
}

/** Resolves with the reason once a thread has raised the alarm, or with an empty one after `release`. */
export async function waitForDamage({ state, reason }: DamageAlarm): Promise<string> {
  await Atomics.waitAsync(state, REASON_BYTES, 0).value
  return Buffer.from(reason.subarray(0, Atomics.load(state, REASON_BYTES))).toString()
}

/** Lets the reads that have found damage throw, now and later. Call it once the replica has no callers left. */
export function release({ state }: DamageAlarm): void {
  Atomics.store(state, IS_RELEASED, 1)
  Atomics.notify(state, IS_RELEASED)
  Atomics.notify(state, REASON_BYTES)
}

/** Makes this process end when any of its threads finds damage. Call it on the main thread, before starting others. */
export function exitOnDamage(): void {
  const alarm = createDamageAlarm()
  blockOnDamage(alarm)
  void waitForDamage(alarm).then(exit)
}

/** Makes this thread, and those that it starts from now on, raise the alarm and block when they find damage. */
export function blockOnDamage(alarm: DamageAlarm): void {
  setEnvironmentData(SHARED_KEY, alarm)
}

/**
 * Makes this thread raise the alarm without blocking, until the scope closes.
 *
 * @returns a signal that is aborted before the read that has found the damage throws
 */
export function raiseOnDamage(alarm: DamageAlarm, scope: Scope): AbortSignal {
  const damaged = new AbortController()
  onDamage = (reason) => {
    damaged.abort(new Fault('store/damaged', reason))
    raise(alarm, reason)
  }
  scope.defer(() => {
    onDamage = undefined
  })
  return damaged.signal
}

/** Stops the replica to which this thread belongs. It does nothing in another role. */
export function reportDamage(reason: string): void {
  if (onDamage !== undefined) return onDamage(reason)

  const alarm = getEnvironmentData(SHARED_KEY) as DamageAlarm | undefined
  if (alarm === undefined) return
  if (isMainThread) return exit(reason)

  raise(alarm, reason)
  Atomics.wait(alarm.state, IS_RELEASED, 0)
}

/** @throws Fault store/damaged if any thread of this thread's replica has found damage */
export function requireNoDamage(): void {
  const alarm = getEnvironmentData(SHARED_KEY) as DamageAlarm | undefined
  if (alarm !== undefined && Atomics.load(alarm.state, IS_RAISED) === 1)
    throw new Fault('store/damaged', 'the replica is stopping, because one of its stores is damaged')
}

function raise({ state, reason: bytes }: DamageAlarm, reason: string): void {
  if (Atomics.exchange(state, IS_RAISED, 1) === 1) return

  const text = Buffer.from(reason).subarray(0, REASON_BYTES_MAX)
  bytes.set(text)
  Atomics.store(state, REASON_BYTES, text.length)
  Atomics.notify(state, REASON_BYTES)
}

/** Reports the damage, and kills this process. A graceful stop would wait for the blocked thread for ever. */
function exit(reason: string): void {
  const code = 'store/damaged' satisfies FaultCode
  reportFatal(new Fault(code, `${reason}. This replica exits, and repairs the store at its next start`))
  process.send?.({ kind: 'failed', code }, undefined, undefined, () => {})
  raiseSignal('SIGKILL')
}
