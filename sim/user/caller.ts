/**
 * An open-loop caller of one gateway, for the `hosts` scenario. It never retries, and waits longer than the gateway
 * does, so it sees every request that is held or rejected.
 */
import { toHex } from '#base/lib/bytes.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { ancestor, type Consensus } from '#sim/client/consensus.ts'
import { sender, SENDERS } from '#sim/client/genesis.ts'
import { PRODUCTION_LIMITS } from '#sim/cluster/gateway.ts'
import type { Network } from '#sim/net/network.ts'
import type { Program } from '#sim/world/incarnation.ts'
import type { Exchange, Query } from './exchange.ts'
import { drawQueryAbout, sendBatch } from './user.ts'

/**
 * - `head`: reads at `latest`.
 * - `finalized`: only calls that name a block which this gateway has reported as finalized, or an earlier one.
 * - `recent`: the same calls about later blocks and about unknown hashes, which need a lease.
 */
export type Purpose = 'head' | 'finalized' | 'recent' | 'send'

export interface CallerDeps {
  readonly network: Network
  readonly consensus: Consensus
  readonly gateway: string
  /** The mean time between two requests. */
  readonly intervalMs?: number
  readonly nowMs: () => number
  /** Called for each request. The function that it returns receives the outcome. */
  readonly onRequest: (purpose: Purpose) => (exchange: Exchange) => void
}

const INTERVAL_MS = 150
const TIMEOUT_MS = PRODUCTION_LIMITS.requestTimeMaxMs + 5_000
const PURPOSES: readonly Purpose[] = [
  'head',
  'head',
  'head',
  'head',
  'finalized',
  'finalized',
  'recent',
  'send',
]
const UNKNOWN_HASH = `0x${'ab'.repeat(32)}`

export function callerProgram(deps: CallerDeps): Program {
  const { consensus, gateway, intervalMs = INTERVAL_MS } = deps
  return async (incarnation) => {
    const { clock, random, signal } = incarnation
    let finalized: BuiltBlock | undefined
    const request = async (): Promise<void> => {
      const purpose = random.pick(PURPOSES)
      const queries = drawQueries(purpose, { head: consensus.canonical().head, finalized }, random)
      if (queries.length === 0) return
      const onExchange = deps.onRequest(purpose)
      const how = { minBlock: 0, isInBurst: false, gateway, timeoutMs: TIMEOUT_MS }
      const exchange = await sendBatch(incarnation, deps, queries, how)
      const tagged = purpose === 'head' && exchange.outcome.kind === 'responded' && exchange.outcome.items[1]
      if (tagged && 'result' in tagged) finalized = consensus.block((tagged.result as BuiltBlock).hash)
      onExchange(exchange)
    }
    const sleep = () => clock.sleep(2 * intervalMs * random.unit(), signal).catch(() => {}) // aborted: the loop ends
    const requests: Promise<void>[] = []
    for (; !signal.aborted; await sleep()) requests.push(request())
    await Promise.all(requests)
  }
}

function drawQueries(
  purpose: Purpose,
  { head, finalized }: { readonly head: BuiltBlock; readonly finalized: BuiltBlock | undefined },
  random: Prng,
): Query[] {
  const address = toHex(sender(random.between(0, SENDERS - 1)))
  const about = (newest: BuiltBlock): Query => {
    const block = ancestor(newest, random.between(0, Math.min(2, newest.number)))
    if (random.chance(0.2)) return { kind: 'byNumber', number: block.number }
    return drawQueryAbout(block, random, (selector) => ({ kind: 'balance', address, selector }))
  }
  switch (purpose) {
    case 'head':
      return [
        { kind: 'blockNumber' },
        { kind: 'blockTag', tag: 'finalized' },
        { kind: 'balance', address, selector: 'latest' },
      ]
    case 'finalized':
      return finalized === undefined ? [] : [about(finalized), about(finalized)]
    case 'recent':
      return [about(finalized ?? head), about(head), { kind: 'byHash', hash: UNKNOWN_HASH }]
    case 'send':
      return head.block.transactions
        .slice(0, 1)
        .map(({ raw, hash }) => ({ kind: 'send', raw: toHex(raw), transaction: toHex(hash) }))
  }
}
