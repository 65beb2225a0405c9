/**
 * Drops the cached keys once a peer that has supplied some of them no longer vouches for its state. A
 * mismatch does not show which value is wrong, so all keys go.
 *
 * A peer sends a *state id* with its values, which changes at each mismatch (key-server.ts). This module
 * remembers the id of each supplier, and polls for it.
 *
 * The suppliers of an earlier process are unknown, so the base store drops their keys when it is opened
 * (store/base-state/base.ts). Release 0.4.0 did not mark such keys. Any keys that remain at the start are
 * therefore attributed to every peer, and kept only while its state has not been checked.
 */
import { anySignal, orAborted } from '#base/lib/abort.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { StateRequester } from '#cluster/link/codec/state-sync.ts'
import type { BaseStore } from '#store/base-state/base.ts'
import { UNCHECKED } from './key-server.ts'

export const POLL_INTERVAL_MS = 2_000
/**
 * How long the keys outlast a supplier that does not respond. It may be restarting, but may also have found a
 * mismatch where this replica cannot see it. The wait is longer if no other peer could supply the keys again.
 */
export const SILENT_MS_MAX = { withPeer: 60_000, alone: 600_000 }

export interface KeySuppliersDeps {
  readonly base: Pick<BaseStore, 'drop' | 'isEmpty'>
  /** Opens a connection to the `state` service, which lasts until its signal is aborted. */
  readonly connect: (address: string, signal: AbortSignal) => Promise<StateRequester>
  /** Reports whether there is a peer to fetch keys from. */
  readonly hasPeer: () => boolean
  readonly clock: Clock
  readonly log: Logger
  /** Aborted when the replica shuts down. */
  readonly signal: AbortSignal
}

/** Tracks the peers that have supplied the keys in the base store. */
export class KeySuppliers {
  readonly #deps: KeySuppliersDeps
  /** The state id of each supplier, by link address. */
  readonly #stateIds = new Map<string, string>()
  /** Ends the polls. */
  #dropped = new AbortController()
  #hasInheritedKeys: boolean
  #isComplete = false

  constructor(deps: KeySuppliersDeps) {
    this.#deps = deps
    this.#hasInheritedKeys = !deps.base.isEmpty()
  }

  /**
   * Records the peers that are known now, any of which may have supplied keys to an earlier process.
   *
   * @param addresses undefined if this replica has the full state. Its keys are then dropped, which ends the polls.
   */
  listed(addresses: readonly string[] | undefined): void {
    this.#isComplete = addresses === undefined
    if (!this.#hasInheritedKeys) return

    for (const address of addresses ?? []) if (!this.#stateIds.has(address)) this.supplied(address, UNCHECKED)
  }

  /** Records that a peer has supplied keys. Call it before they are stored. */
  supplied(address: string, stateId: string): void {
    const known = this.#stateIds.get(address)
    if (known === stateId) return
    if (known !== undefined) this.#drop(`the state of replica ${address} has changed`)

    this.#stateIds.set(address, stateId)
    void this.#watch(address, stateId, anySignal(this.#dropped.signal, this.#deps.signal))
  }

  /** Drops all keys, and ends the polls. @throws Fault store/* */
  #drop(reason: string): void {
    this.#deps.base.drop()
    this.#deps.log.info('dropped the state keys that were fetched on demand', { reason })

    this.#stateIds.clear()
    this.#hasInheritedKeys = false
    this.#dropped.abort()
    this.#dropped = new AbortController()
  }

  /** Polls one supplier until the keys are dropped. */
  async #watch(address: string, stateId: string, signal: AbortSignal): Promise<void> {
    const { clock, log, hasPeer } = this.#deps
    const poll = createPoll(address, this.#deps, signal)
    let confirmedMs = clock.nowMs()

    for (;;) {
      await clock.sleep(POLL_INTERVAL_MS, signal).catch(() => {}) // it fails only if the signal is aborted
      const current = signal.aborted ? undefined : await poll()
      if (signal.aborted) return

      if (current === stateId) confirmedMs = clock.nowMs()
      const isGone = clock.nowMs() - confirmedMs >= SILENT_MS_MAX[hasPeer() ? 'withPeer' : 'alone']
      try {
        if (current !== undefined && current !== stateId)
          this.#drop(`the state of replica ${address} has changed`)
        else if (this.#isComplete) this.#drop('this replica has the full state')
        else if (isGone) this.#drop(`replica ${address} does not confirm its state`)
      } catch (error) {
        if (!(error instanceof Fault)) throw error
        log.warn('cannot drop the state keys that were fetched on demand: retrying', {
          reason: messageOf(error),
        })
      }
    }
  }
}

/** Creates a function that asks a peer for its state id, and resolves to undefined if the peer does not respond. */
function createPoll(
  address: string,
  { connect, clock }: KeySuppliersDeps,
  signal: AbortSignal,
): () => Promise<string | undefined> {
  let closed = new AbortController()
  let opened: Promise<StateRequester> | undefined

  return async () => {
    const until = anySignal(closed.signal, signal)
    const timer = clock.after(POLL_INTERVAL_MS, () => closed.abort())
    opened ??= connect(address, until)

    const pending = opened.then((send) => send('stateId', {}))
    const response = await orAborted(pending, until).catch((error: unknown) => {
      if (!(error instanceof Fault) && !until.aborted) throw error
    })
    timer.cancel()
    if (response !== undefined) return response.stateId

    closed.abort()
    closed = new AbortController()
    opened = undefined
    return undefined
  }
}
