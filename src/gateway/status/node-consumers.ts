/**
 * Finds the contracts, functions and API keys whose calls needed a node most often in the last minute.
 *
 * Callers choose the names, so their number is unbounded. Each five-second slot therefore keeps a Misra-Gries
 * summary (1982) with 64 counters for each of the three kinds. A counter is for one name and one reason why
 * the node was needed. The counts are exact for up to 64 such pairs. Beyond that, they are short by at most 1
 * / (64 + 1) of that kind's calls.
 */
import { CONSUMER_KINDS, mergeConsumers, type NodeConsumer } from '#cluster/link/node-consumers.ts'
import { FORWARD_REASONS } from '#ethereum/rpc/methods/forward-reasons.ts'
import { type Call, type Calls, isSettled, readCalls, type Settled } from '#gateway/calls/calls.ts'
import type { MethodScan } from '#gateway/calls/method-scan.ts'

const COUNTERS_MAX = 64
const SLOT_MS = 5_000
const SLOTS = 12
const ADDRESS = /^0x[\da-f]{40}$/i
const SELECTOR = /^0x[\da-f]{8}/i
/**
 * The methods whose first parameter is a contract. Balances and nonces are left out, because their address is
 * usually a user's.
 */
const CONTRACT_READS: readonly string[] = ['eth_getStorageAt', 'eth_getCode']

type Counters = Map<string, Omit<NodeConsumer, 'calls'> & { calls: number }>

interface Slot {
  readonly endMs: number
  readonly counters: Record<(typeof CONSUMER_KINDS)[number], Counters>
}

/** The consumers of the node, as one process of a gateway sees them. */
export class NodeConsumers {
  /** Oldest first. */
  #slots: Slot[] = []

  /** Counts the calls of a request that needed a node. */
  record(
    input: MethodScan | Calls,
    outcomes: readonly Settled[] | undefined,
    { keyName, endMs }: { readonly keyName?: string | undefined; readonly endMs: number },
  ): void {
    if (!outcomes?.some(({ origin }) => origin?.source === 'node')) return

    // Parse the body if it was only scanned for method names so far. That costs little compared with a call
    // to a node.
    const calls = input.kind === 'calls' ? input : readCalls(input.body)
    if (typeof calls === 'string') return

    const { counters } = this.#slotAt(endMs)
    for (const [i, call] of calls.items.entries()) {
      const origin = outcomes[i]?.origin

      // Skip the calls that needed no node, and the items that already have their response from parsing,
      // because they are not valid calls.
      if (origin?.source !== 'node' || isSettled(call)) continue

      const reason = FORWARD_REASONS[origin.reason ?? 'other']
      const names = { ...targetOf(call), key: keyName }
      for (const kind of CONSUMER_KINDS) {
        const name = names[kind]
        if (name !== undefined) increment(counters[kind], { kind, name, reason })
      }
    }
  }

  /** Lists the largest consumers of each kind in the last minute. */
  top(nowMs: number): NodeConsumer[] {
    const recent = this.#slots.filter(({ endMs }) => nowMs - endMs < (SLOTS - 1) * SLOT_MS)
    return mergeConsumers(
      recent.flatMap(({ counters }) => CONSUMER_KINDS.flatMap((kind) => [...counters[kind].values()])),
    )
  }

  #slotAt(nowMs: number): Slot {
    const last = this.#slots.at(-1)
    if (last !== undefined && nowMs < last.endMs) return last

    const slot = {
      endMs: nowMs + SLOT_MS,
      counters: { contract: new Map(), function: new Map(), key: new Map() },
    }
    this.#slots = [...this.#slots.slice(1 - SLOTS), slot]
    return slot
  }
}

/** Names the contract that a call is about and, if it calls one, the function by its address and selector. */
function targetOf({ method, params }: Call): Partial<Record<'contract' | 'function', string>> {
  const first: unknown = Array.isArray(params) ? params[0] : undefined
  const { to, address, input, data } = (first ?? {}) as Readonly<Record<string, unknown>>

  // A log filter counts only if it has a single address.
  const [given, another] = [CONTRACT_READS.includes(method) ? first : (to ?? address)].flat()
  if (typeof given !== 'string' || another !== undefined || !ADDRESS.test(given)) return {}

  const contract = given.toLowerCase()
  const calldata = input ?? data
  const selector = typeof calldata === 'string' ? SELECTOR.exec(calldata)?.[0] : undefined
  return selector === undefined
    ? { contract }
    : { contract, function: `${contract} ${selector.toLowerCase()}` }
}

/** Counts one call. If the table is full, every counter is decremented instead, which takes amortized constant time. */
function increment(counters: Counters, consumer: Omit<NodeConsumer, 'calls'>): void {
  const id = `${consumer.name} ${consumer.reason}`
  const known = counters.get(id)

  if (known !== undefined) {
    known.calls++
  } else if (counters.size < COUNTERS_MAX) {
    counters.set(id, { ...consumer, calls: 1 })
  } else {
    for (const [other, counter] of counters) {
      counter.calls--
      if (counter.calls === 0) counters.delete(other)
    }
  }
}
