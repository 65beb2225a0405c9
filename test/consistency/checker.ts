/**
 * A consistency checker for a history of JSON-RPC requests and responses. It reads no HTTP headers, so it
 * works with any endpoint.
 *
 * All clients count as one session: a response is compared with everything that any client had received
 * before the request was sent. The checker assumes that the chain never reorgs to a shorter branch, or back
 * to a head that it has left.
 */
import { NonceChecker, type NonceObservation } from './nonce-checker.ts'

export interface Block {
  readonly number: number
  readonly hash: string
}

/**
 * One call and its result. Null means that the endpoint denied the block, with `null` or with an error that
 * clients do not retry.
 */
export type Observation =
  | ChainObservation
  | NonceObservation
  /** A result that presupposes block `number`: the `pending` block on top of it, or data from it. */
  | { readonly of: 'revealed'; readonly by: 'pending' | 'hash' | 'range'; readonly number: number }
  /** A final error, whose message may name the head. */
  | { readonly of: 'error'; readonly message: string }

type ChainObservation =
  | { readonly of: 'number'; readonly number: number }
  | { readonly of: 'latest' | 'finalized'; readonly block: Block | null }
  | { readonly of: 'byNumber' | 'byHash'; readonly requested: Block; readonly block: Block | null }
  /** The balance of one account, at `latest` or at the number of a block that was returned earlier. */
  | { readonly of: 'balance'; readonly requested?: Block; readonly value: string | null }
  /** The number of logs in a block, requested by its hash. */
  | { readonly of: 'logs'; readonly requested: Block; readonly value: string | null }

/**
 * An event of the history. Entries are in chronological order, and each client has at most one request in
 * flight.
 */
export type Entry =
  | { readonly kind: 'sent' | 'subscribing'; readonly client: number }
  | { readonly kind: 'failed'; readonly client: number; readonly reason?: string }
  | { readonly kind: 'answered'; readonly client: number; readonly observations: readonly Observation[] }
  | { readonly kind: 'notified'; readonly client: number; readonly block: Block }
  /** A fact about a block, according to the reference node. */
  | { readonly kind: 'truth'; readonly hash: string; readonly fact: Fact; readonly value: string }
  /** The block of a transaction, according to the reference node. */
  | { readonly kind: 'included'; readonly hash: string; readonly block: string }
  /** At the end of the run, the reference node has another block at that height. */
  | { readonly kind: 'removed'; readonly hash: string }

export type Fact = 'number' | 'balance' | 'logs'

export const VIOLATIONS = [
  'stepsBack',
  'shownButUnknown',
  'revealedButDenied',
  'tornBatches',
  'invented',
] as const
export type Violation = (typeof VIOLATIONS)[number]

export interface Verdict {
  readonly counts: Readonly<
    Record<Violation | 'requests' | 'answers' | 'failed' | 'notifications' | 'blocks', number>
  >
  /** The first violation of each kind. */
  readonly violations: readonly string[]
}

/** How geth, reth and anvil name their head in an error. */
const HEAD_IN_ERROR = /\b(?:head|block height is) (\d+)/

/** What the clients have observed up to some point in the history. */
interface Known {
  readonly entry: number
  readonly number: number
  /** The highest block that a response has implied, without being read at it. */
  readonly revealed: number
  readonly finalized: number
  readonly head: Block | undefined
}

export class HistoryChecker {
  /** Every block that an endpoint has returned, and the blocks between them. */
  readonly blocks = new Map<string, Block>()
  readonly counts = {
    requests: 0,
    answers: 0,
    failed: 0,
    notifications: 0,
    stepsBack: 0,
    shownButUnknown: 0,
    revealedButDenied: 0,
    tornBatches: 0,
    invented: 0,
  }
  readonly #now: { -readonly [K in keyof Known]: Known[K] } = {
    entry: 0,
    number: -1,
    revealed: -1,
    finalized: -1,
    head: undefined,
  }
  readonly #sent = new Map<number, Known>()
  /** For each head, the index of the entry at which a later head became known. */
  readonly #leftAt = new Map<string, number>()
  readonly #facts = new Map<string, Set<string>>()
  /** For each block, the index of the entry at which another block at its height became known. */
  readonly #replacedAt = new Map<string, number>()
  readonly #heights = new Map<number, { readonly hash: string; readonly entry: number }>()
  readonly #subscriptions = new Map<number, { readonly entry: number; last?: Block }>()
  /** The entries that denied a block by hash. They are correct if the block has been reorged out. */
  readonly #denied = new Map<string, number[]>()
  /** The observed balances, by requested block number. */
  readonly #balances = new Map<number, Set<string>>()
  readonly #nonces = new NonceChecker((kind, text) => this.#violate(kind, text))
  readonly #first = new Map<Violation, string>()

  /** Returns the latest head that any client has seen. */
  head(): Block | undefined {
    return this.#now.head
  }

  take(entry: Entry): void {
    this.#now.entry++
    switch (entry.kind) {
      case 'sent':
        return void this.#sent.set(entry.client, { ...this.#now })
      case 'failed':
        return void this.counts.failed++
      case 'answered':
        return this.#onResponse(entry.observations, this.#sent.get(entry.client) as Known)
      case 'subscribing':
        return void this.#subscriptions.set(entry.client, { entry: this.#now.entry })
      case 'notified':
        return this.#notified(entry)
      case 'truth':
        if (entry.fact === 'number' && !this.blocks.has(entry.hash))
          this.blocks.set(entry.hash, { number: Number(entry.value), hash: entry.hash })
        return this.#fact(entry.hash, entry.fact, entry.value)
      case 'included':
        return this.#nonces.included(entry.hash, entry.block)
      case 'removed':
        return void this.#denied.delete(entry.hash)
    }
  }

  /** Runs the final checks and returns the result. Call it at the end of the history. */
  verdict(): Verdict {
    for (const hash of this.#denied.keys()) this.#blameDenials(hash, Infinity)
    this.#checkBalances()
    this.#nonces.end()
    const violations = Array.from(
      this.#first,
      ([kind, text]) => `${this.counts[kind]} ${kind}, first: ${text}`,
    )
    return { counts: { ...this.counts, blocks: this.blocks.size }, violations }
  }

  #onResponse(observations: readonly Observation[], before: Known): void {
    this.counts.requests++
    this.counts.answers += observations.length
    const heads = observations.flatMap((one) => (one.of === 'latest' && one.block) || [])
    const numbers = [...heads, ...observations.filter((one) => one.of === 'number')].map(
      ({ number }) => number,
    )
    const balances = observations.flatMap(
      (one) => (one.of === 'balance' && !one.requested && one.value) || [],
    )
    const differ = (values: readonly unknown[]): boolean => values.some((value) => value !== values[0])
    if (differ(numbers) || differ(heads.map(({ hash }) => hash)) || differ(balances))
      this.#violate(
        'tornBatches',
        `a batch has the blocks ${numbers.join()} and the balances ${[...new Set(balances)].join()}`,
      )
    else if (heads[0] && balances[0]) this.#fact(heads[0].hash, 'balance', balances[0])

    const left = heads.find(({ hash }) => (this.#leftAt.get(hash) ?? Infinity) < before.entry)
    if (Math.min(...numbers) < before.number)
      this.#violate('stepsBack', `block ${Math.min(...numbers)} after block ${before.number}`)
    else if (left) this.#violate('stepsBack', `block ${left.number} ${left.hash} after its replacement`)
    else if (
      heads[0] &&
      before.head &&
      heads[0].hash !== before.head.hash &&
      !this.#leftAt.has(before.head.hash)
    )
      this.#leftAt.set(before.head.hash, this.#now.entry)
    if (Math.min(...numbers) < before.revealed)
      this.#violate(
        'revealedButDenied',
        `block ${Math.min(...numbers)} after block ${before.revealed} was revealed`,
      )
    this.#now.number = Math.max(this.#now.number, ...numbers)
    for (const one of observations) this.#read(one, before)
  }

  #read(observation: Observation, before: Known): void {
    switch (observation.of) {
      case 'revealed':
        return this.#reveal(observation.number)
      case 'error':
        return this.#reveal(Number(HEAD_IN_ERROR.exec(observation.message)?.[1] ?? -1))
      case 'receipt':
      case 'send':
      case 'latestNonce':
      case 'pendingNonce':
        if (observation.of === 'receipt') this.#reveal(observation.includedIn?.number ?? -1)
        return this.#nonces.read(observation, before.entry, this.#now.entry)
      default:
        return this.#readChain(observation, before)
    }
  }

  #reveal(number: number): void {
    this.#now.revealed = Math.max(this.#now.revealed, number)
  }

  /**
   * Checks a notification. It may be late, but not older than its subscription, and its block must be
   * available to later requests.
   */
  #notified({ client, block }: Entry & { kind: 'notified' }): void {
    const { entry = 0, last } = this.#subscriptions.get(client) ?? {}
    this.counts.notifications++
    if ((this.#leftAt.get(block.hash) ?? Infinity) < entry)
      this.#violate(
        'stepsBack',
        `a subscription delivered block ${block.number}, which was superseded before it started`,
      )
    if (last && last.hash !== block.hash && !this.#leftAt.has(last.hash))
      this.#leftAt.set(last.hash, this.#now.entry)
    this.#subscriptions.set(client, { entry, last: block })
    this.#show(block)
  }

  #readChain(observation: ChainObservation, before: Known): void {
    if (observation.of === 'number') return
    if ('block' in observation && observation.of !== 'byHash' && observation.block)
      this.#onChain(observation.block, observation.of, before)
    if (observation.of === 'finalized') {
      const number = observation.block?.number ?? -1
      if (number < before.finalized)
        this.#violate('stepsBack', `finalized ${number} after ${before.finalized}`)
      this.#now.finalized = Math.max(this.#now.finalized, number)
      if (observation.block) this.#note(observation.block)
    } else if (('block' in observation ? observation.block : observation.value) === null) {
      if (observation.of === 'byHash' || observation.of === 'logs')
        this.#denied.set(observation.requested.hash, [
          ...(this.#denied.get(observation.requested.hash) ?? []),
          this.#now.entry,
        ])
      else this.#violate('shownButUnknown', JSON.stringify(observation))
    } else if (observation.of === 'logs')
      this.#fact(observation.requested.hash, 'logs', observation.value as string)
    else if (observation.of === 'balance' && observation.requested)
      this.#balances.set(
        observation.requested.number,
        (this.#balances.get(observation.requested.number) ?? new Set<string>()).add(
          observation.value as string,
        ),
      )
    else if (observation.of === 'latest') this.#show(observation.block as Block)
    else if (observation.of === 'byHash' || observation.of === 'byNumber') {
      const key = observation.of === 'byHash' ? 'hash' : 'number'
      if (observation.block?.[key] !== observation.requested[key])
        this.#violate('invented', JSON.stringify(observation))
      this.#note(observation.block as Block)
    }
  }

  /** Checks a response that places this block on the canonical chain. */
  #onChain({ number, hash }: Block, of: Observation['of'], before: Known): void {
    this.#blameDenials(hash, before.entry)
    const other = this.#heights.get(number)
    const replacedAt = this.#replacedAt.get(hash) ?? Infinity
    if (replacedAt < before.entry && of !== 'latest')
      this.#violate('stepsBack', `block ${number} is ${hash} again`)
    if (replacedAt < Infinity || (other && (other.hash === hash || other.entry > before.entry))) return
    if (other) this.#replacedAt.set(other.hash, this.#now.entry)
    this.#heights.set(number, { hash, entry: this.#now.entry })
  }

  #blameDenials(hash: string, beforeEntry: number): void {
    const entries = this.#denied.get(hash) ?? []
    const { length } = entries.splice(0, entries.findLastIndex((entry) => entry < beforeEntry) + 1)
    if (length > 0) this.#violate('shownButUnknown', `block ${hash} is denied`, length)
  }

  /**
   * Checks that each balance by number matches some block at that height. A block with an unknown balance
   * matches any value.
   */
  #checkBalances(): void {
    const heights = Map.groupBy(this.blocks.values(), ({ number }) => number)
    for (const [number, values] of this.#balances)
      for (const value of values)
        if (
          heights
            .get(number)
            ?.every(({ hash }) => this.#facts.get(`balance of ${hash}`)?.has(value) === false)
        )
          this.#violate('invented', `no block ${number} has the balance ${value}`)
    this.#balances.clear()
  }

  #show(block: Block): void {
    if (block.number >= (this.#now.head?.number ?? 0) && !this.#leftAt.has(block.hash)) this.#now.head = block
    this.#now.number = Math.max(this.#now.number, block.number)
    this.#note(block)
  }

  #note(block: Block): void {
    this.blocks.set(block.hash, block)
    this.#fact(block.hash, 'number', String(block.number))
  }

  /** Records a fact about a block. Its hash determines all its facts, so a second value is a violation. */
  #fact(hash: string, fact: Fact, value: string): void {
    const key = `${fact} of ${hash}`
    const values = this.#facts.get(key) ?? new Set()
    if (values.has(value)) return
    this.#facts.set(key, values.add(value))
    if (values.size > 1) this.#violate('invented', `the ${key} is ${[...values].join(' and ')}`)
  }

  #violate(kind: Violation, text: string, times = 1): void {
    this.counts[kind] += times
    if (!this.#first.has(kind)) this.#first.set(kind, `${text} (entry ${this.#now.entry})`)
  }
}
