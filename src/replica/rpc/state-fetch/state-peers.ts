/**
 * Fetches missing keys from complete replicas, called peers here (key-server.ts). The values come without
 * proofs. They are therefore accepted only from a peer that has verified its state, and are dropped if it later
 * finds a mismatch (key-suppliers.ts).
 *
 * A peer that fails, refuses or stays behind is *suspended*: it gets only periodic empty requests, called
 * probes, until it responds and has caught up. While any peer is not suspended, the replica asks no node for
 * state.
 */
import { ACCOUNT_BYTES } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { anySignal, orAborted } from '#base/lib/abort.ts'
import { fromHex } from '#base/lib/bytes.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Random } from '#base/io/random.ts'
import type { StateRequester, ValuesRequest, ValuesResponse } from '#cluster/link/codec/state-sync.ts'
import type { FetchedValue } from '#store/base-state/base.ts'
import { notReady } from '#replica/state-sync/store-reads.ts'
import { PEER_KEY_BYTES, type PeerKeys } from './missing-keys.ts'

/** The limit on requests in flight. Each needs its own connection. */
const REQUESTS_MAX = 4
/**
 * The timeout of a request. It matches a gateway's timeout for a replica (`other`), and is longer if no other
 * peer is available (`last`).
 */
export const PEER_TIMEOUT_MS = { last: 3_000, other: 400 }
/**
 * How long a fetch waits for a peer that has none of the requested blocks yet, and how often it asks again.
 */
export const BEHIND = { waitMs: 1_000, pollMs: 25 }
/** How often a suspended peer is probed. */
export const PROBE_INTERVAL_MS = 500

export interface StatePeersDeps {
  /** Opens a connection to the `state` service, which lasts until its signal is aborted. */
  readonly connect: (address: string, signal: AbortSignal) => Promise<StateRequester>
  /** Reports whether there is a peer to ask, whenever that may have changed. */
  readonly onChange: (isAvailable: boolean) => void
  /** Called with the state id of a peer whose values are about to be stored. It may throw a Fault. */
  readonly onSupplied: (address: string, stateId: string) => void
  readonly onRequest?: () => void
  readonly clock: Clock
  readonly random: Pick<Random, 'unit'>
  readonly log: Logger
  /** Aborted when the replica shuts down. */
  readonly signal: AbortSignal
}

interface Peer {
  readonly address: string
  readonly removed: AbortController
  readonly idle: Connection[]
  isSuspended: boolean
  /** The duration of its fastest request, or 0 before the first. */
  fastestMs: number
}

interface Connection {
  readonly closed: AbortController
  readonly signal: AbortSignal
  readonly opened: Promise<StateRequester>
}

/** The complete replicas that one replica knows. */
export class StatePeers {
  readonly #deps: StatePeersDeps
  readonly #peers = new Map<string, Peer>()
  readonly #permits = new Semaphore(REQUESTS_MAX) // the compute queue bounds how many wait

  constructor(deps: StatePeersDeps) {
    this.#deps = deps
  }

  get isAvailable(): boolean {
    return [...this.#peers.values()].some(({ isSuspended }) => !isSuspended)
  }

  /** Replaces the list of peers. A new one counts as complete until it refuses a request. */
  update(addresses: readonly string[]): void {
    for (const [address, { removed }] of this.#peers) {
      if (addresses.includes(address)) continue
      this.#peers.delete(address)
      removed.abort()
    }

    for (const address of addresses.filter((one) => !this.#peers.has(one)))
      this.#peers.set(address, {
        address,
        removed: new AbortController(),
        idle: [],
        isSuspended: false,
        fastestMs: 0,
      })

    this.#deps.onChange(this.isAvailable)
  }

  /**
   * Fetches the keys of a list. A peer may return only the first few. Resolves to undefined if no peer has
   * even the first.
   */
  async fetch(wanted: PeerKeys, caller: CallerKey): Promise<FetchedValue[] | undefined> {
    const { clock, random } = this.#deps
    await this.#permits.acquire({ caller })

    try {
      // Try the fastest peers first. The random factor spreads the load over peers that are about equally fast.
      const ranked = [...this.#peers.values()].map((peer) => ({ peer, rank: peer.fastestMs * random.unit() }))
      let peers = ranked.sort((a, b) => a.rank - b.rank).map(({ peer }) => peer)

      // Ask each peer once, then poll those that are behind until they catch up or the wait is over.
      const untilMs = clock.nowMs() + BEHIND.waitMs
      for (;;) {
        const behind: Peer[] = []
        for (const peer of peers) {
          const outcome = peer.isSuspended ? undefined : await this.#ask(peer, wanted)
          if (Array.isArray(outcome)) return outcome
          if (outcome !== 'behind') continue

          if (clock.nowMs() < untilMs) behind.push(peer)
          else this.#suspend(peer, wanted, 'it is behind this replica')
        }
        if (behind.length === 0) return undefined

        peers = behind
        await clock.sleep(BEHIND.pollMs)
      }
    } finally {
      this.#permits.release()
    }
  }

  /**
   * Asks one peer for the keys, at each of `wanted.blocks` until it has one. These blocks are listed newest
   * first, and the keys have the same values at all of them. Resolves to `behind` if the peer has not reached
   * even the oldest, and to undefined if it lacks the keys or has failed. A peer that fails is suspended.
   */
  async #ask(peer: Peer, wanted: PeerKeys): Promise<FetchedValue[] | 'behind' | undefined> {
    const keys = wanted.keys.map((key) => fromHex(key))
    let isBehind = false
    try {
      for (const block of wanted.blocks) {
        const response = await this.#send(peer, { feed: wanted.feed, block, keys })
        const { stateId } = response
        if (stateId === undefined) throw notReady('its release does not verify its state')

        if (response.values.length > 0) {
          const found = fetchedValues(keys, response)
          this.#deps.onSupplied(peer.address, stateId)
          return found
        }
        isBehind = response.head < block.number
      }
      return isBehind ? 'behind' : undefined
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      this.#suspend(peer, wanted, messageOf(error))
      return undefined
    }
  }

  /** Stops using a peer, and probes it until it responds and has reached the oldest of the wanted blocks. */
  #suspend(peer: Peer, { feed, blocks }: PeerKeys, reason: string): void {
    const { clock, log, onChange, signal } = this.#deps
    const block = blocks.at(-1)
    if (peer.isSuspended || block === undefined) return

    const setSuspended = (isSuspended: boolean): void => {
      peer.isSuspended = isSuspended
      onChange(this.isAvailable)
    }

    const probe = async (): Promise<void> => {
      if (signal.aborted || peer.removed.signal.aborted) return
      const response = await this.#send(peer, { feed, block, keys: [] }).catch((error: unknown) => {
        if (!(error instanceof Fault)) throw error
      })
      if (response?.stateId !== undefined && response.head >= block.number) setSuspended(false)
      else clock.after(PROBE_INTERVAL_MS, () => void probe())
    }

    log.info('cannot fetch state keys from a replica', { address: peer.address, reason })
    setSuspended(true)
    clock.after(PROBE_INTERVAL_MS, () => void probe())
  }

  /**
   * Sends one request, on an idle connection if there is one.
   *
   * @throws Fault net/*, handshake/*, chain/*
   */
  async #send(peer: Peer, request: ValuesRequest): Promise<ValuesResponse> {
    const { clock } = this.#deps
    const reused = peer.idle.pop()
    const startMs = clock.nowMs()
    const connection = reused ?? this.#connect(peer)
    this.#deps.onRequest?.()

    const hasOther = [...this.#peers.values()].some((other) => other !== peer && !other.isSuspended)
    const timer = clock.after(PEER_TIMEOUT_MS[hasOther ? 'other' : 'last'], () => connection.closed.abort())
    try {
      const pending = connection.opened.then((send) => send('values', request))
      const response = await orAborted(pending, connection.signal)
      if (response === undefined) throw new Fault('net/timeout', `${peer.address} did not respond in time`)

      peer.idle.push(connection)
      peer.fastestMs = Math.min(peer.fastestMs || Number.POSITIVE_INFINITY, clock.nowMs() - startMs)
      return response
    } catch (error) {
      if (faultCode(error) === 'net/request-rejected') peer.idle.push(connection)
      else connection.closed.abort()

      // Retry if a reused connection was lost, because the peer may have restarted while the connection was
      // idle.
      if (reused !== undefined && faultCode(error) === 'net/lost') return this.#send(peer, request)
      throw error
    } finally {
      timer.cancel()
    }
  }

  #connect({ address, removed }: Peer): Connection {
    const closed = new AbortController()
    const signal = anySignal(closed.signal, removed.signal, this.#deps.signal)
    return { closed, signal, opened: this.#deps.connect(address, signal) }
  }
}

/**
 * Pairs the values of a response with the requested keys. A key's length shows whether it names an account, a
 * slot or code. An empty value stands for an absent account or a slot of zero, and code comes in a separate
 * list.
 *
 * @throws Fault state-sync/malformed
 */
function fetchedValues(keys: readonly Uint8Array[], { values, codes }: ValuesResponse): FetchedValue[] {
  const found: FetchedValue[] = []
  for (const [i, value] of values.entries()) {
    const key = keys[i]
    const valueBytes = key?.length === PEER_KEY_BYTES.account ? ACCOUNT_BYTES : 32
    if (key === undefined || (value.length > 0 && value.length !== valueBytes))
      throw new Fault('state-sync/malformed', 'response has too many values, or one of the wrong length')
    if (key.length === PEER_KEY_BYTES.code) continue

    const address = key.subarray(0, PEER_KEY_BYTES.account)
    const slot = key.subarray(PEER_KEY_BYTES.account)
    const isPresent = value.length > 0
    if (slot.length > 0)
      found.push({ kind: 'slot', address, slot, value: isPresent ? value : new Uint8Array(32) })
    else found.push({ kind: 'account', address, account: isPresent ? value : undefined })
  }

  for (const code of codes) found.push({ kind: 'code', hash: keccak256(code), code })
  return found
}
