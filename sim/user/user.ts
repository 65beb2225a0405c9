/**
 * Simulated user of the gateway. It sends random JSON-RPC batches in a loop, remembers the blocks in the
 * responses, and queries those blocks too.
 */
import { messageOf } from '#base/lib/fault.ts'
import { fromUtf8, toHex } from '#base/lib/bytes.ts'
import type { Prng } from '#base/lib/prng.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { address, contractAddress, sender, SENDERS } from '#sim/client/genesis.ts'
import { gatewayUrl } from '#sim/cluster/addresses.ts'
import { createHttpClient } from '#sim/net/http.ts'
import type { Network } from '#sim/net/network.ts'
import type { Incarnation, Program } from '#sim/world/incarnation.ts'
import { encodeBatch, type Exchange, parseBatchResponse, type BlockSelector, type Query } from './exchange.ts'

export interface UserDeps {
  readonly network: Network
  /** Gateways to send requests to, in round-robin order. */
  readonly gateways: readonly string[]
  readonly block: (hash: string) => BuiltBlock | undefined
  /**
   * Returns the newest block, which some nodes may not have yet. The user queries its
   * transactions as if it had sent them.
   */
  readonly newest: () => BuiltBlock
  readonly nowMs: () => number
  readonly onExchange: (exchange: Exchange) => void
  /** Range of the think time between a response and the next request, in milliseconds. */
  readonly thinkMs: { readonly min: number; readonly max: number }
  readonly timeoutMs?: number | undefined
  /** True if every replica can serve eth_getProof or forward it to a node. */
  readonly requestsProofs: boolean
  /** True if replicas may not have the contract's code locally. */
  readonly requestsCode: boolean
  /** True if the chain has a fork, after which replicas must forward calls. */
  readonly requestsCalls: boolean
}

const TIMEOUT_MS = 5_000
const RESPONSE_BYTES_MAX = 1_000_000
const SEEN_BLOCKS_MAX = 12
/** Number of simultaneous requests in an occasional burst. */
const BURST = 8
const BURST_CHANCE = 0.03

export function userProgram(deps: UserDeps): Program {
  return async (incarnation) => {
    const random = incarnation.random.child('questions')
    const seen: BuiltBlock[] = []
    let proofCount = 0
    let turn = 0
    const sendNext = async (isInBurst: boolean): Promise<void> => {
      const queries = drawQueries(random, seen, deps.newest())
      if (deps.requestsProofs)
        queries.push(drawProofQuery(incarnation.random.child(`proof ${proofCount++}`), seen))
      if (deps.requestsCode)
        queries.push({ kind: 'code', address: toHex(contractAddress), selector: 'latest' })
      if (deps.requestsCalls) queries.push({ kind: 'call', selector: drawSelector(random, seen) })
      const exchange = await sendBatch(incarnation, deps, queries, {
        minBlock: minBlockOf(random, seen),
        isInBurst,
        timeoutMs: deps.timeoutMs ?? TIMEOUT_MS,
        gateway: deps.gateways[turn++ % deps.gateways.length] as string,
      })
      remember(exchange, seen, deps)
      deps.onExchange(exchange)
    }
    while (!incarnation.signal.aborted) {
      const times = random.chance(BURST_CHANCE) ? BURST : 1
      await Promise.all(Array.from({ length: times }, () => sendNext(times > 1)))
      const { min, max } = deps.thinkMs
      await incarnation.clock.sleep(min + random.unit() * (max - min), incarnation.signal).catch(() => {}) // aborted: the loop ends
    }
  }
}

/**
 * Returns the request's minimum block: occasionally the newest block that the user has seen, and otherwise 0.
 */
function minBlockOf(random: Prng, seen: readonly BuiltBlock[]): number {
  return seen.length > 0 && random.chance(0.2) ? (seen.at(-1) as BuiltBlock).number : 0
}

function drawQueries(random: Prng, seen: readonly BuiltBlock[], newest: BuiltBlock): Query[] {
  const account = (): string =>
    toHex(
      random.chance(0.7) ? sender(random.between(0, SENDERS - 1)) : address(0x9000 + random.between(0, 9)),
    )
  const queries: Query[] = [{ kind: 'blockNumber' }, { kind: 'latest' }]
  const stateAt = (selector: BlockSelector): Query => {
    if (random.chance(0.5)) return { kind: 'balance', address: account(), selector }
    if (random.chance(0.5)) return { kind: 'slot', slot: random.between(1, 6), selector }
    return { kind: 'nonce', address: account(), selector }
  }
  queries.push(stateAt('latest'))
  if (random.chance(0.3))
    queries.push({ kind: 'blockTag', tag: 'finalized' }, { kind: 'blockTag', tag: 'safe' })
  const [sent] = newest.block.transactions
  if (sent !== undefined && random.chance(0.2))
    queries.push({ kind: random.pick(['receipt', 'transaction'] as const), transaction: toHex(sent.hash) })
  if (random.chance(0.05)) queries.push({ kind: 'pending' })
  // This transaction is already in a block. The gateway either finds it there or keeps rebroadcasting it to
  // every node.
  if (sent !== undefined && random.chance(0.08))
    queries.push({ kind: 'send', raw: toHex(sent.raw), transaction: toHex(sent.hash) })
  if (seen.length > 0 && random.chance(0.7)) queries.push(drawQueryAbout(random.pick(seen), random, stateAt))
  if (seen.length > 0 && random.chance(0.1))
    queries.push({
      kind: 'byNumber',
      number: Math.max(0, (seen.at(-1) as BuiltBlock).number + random.between(-2, 2)),
    })
  return queries
}

/**
 * Draws a proof query for a sender account or one contract slot, at the latest block or at one that the user
 * has seen.
 */
function drawProofQuery(random: Prng, seen: readonly BuiltBlock[]): Query {
  const selector = drawSelector(random, seen)
  const slot = random.chance(0.5) ? random.between(1, 6) : undefined
  const who = slot === undefined ? sender(random.between(0, SENDERS - 1)) : contractAddress
  return { kind: 'proof', address: toHex(who), slot, selector }
}

function drawSelector(random: Prng, seen: readonly BuiltBlock[]): BlockSelector {
  const block = seen.length > 0 && random.chance(0.6) ? random.pick(seen) : undefined
  if (block === undefined) return 'latest'
  return random.chance(0.5) ? block.number : { hash: block.hash }
}

export function drawQueryAbout(
  block: BuiltBlock,
  random: Prng,
  stateAt: (selector: BlockSelector) => Query,
): Query {
  const transaction = block.block.transactions[0]
  switch (random.between(1, 5)) {
    case 1:
      return stateAt(block.number)
    case 2:
      return stateAt({ hash: block.hash })
    case 3:
      return { kind: 'logs', hash: block.hash }
    case 4:
      if (transaction !== undefined)
        return {
          kind: random.pick(['receipt', 'transaction'] as const),
          transaction: toHex(transaction.hash),
        }
      return { kind: 'byHash', hash: block.hash }
    default:
      return { kind: 'byHash', hash: block.hash }
  }
}

interface SendOptions extends Pick<Exchange, 'minBlock' | 'isInBurst'> {
  readonly gateway: string
  readonly isExplained?: boolean
  readonly timeoutMs?: number
}

export async function sendBatch(
  incarnation: Incarnation,
  { network, nowMs }: Pick<UserDeps, 'network' | 'nowMs'>,
  queries: readonly Query[],
  { minBlock, isInBurst, gateway, isExplained, timeoutMs = TIMEOUT_MS }: SendOptions,
): Promise<Exchange> {
  const sentMs = nowMs()
  const request = { user: incarnation.name, sentMs, minBlock, isInBurst, queries }
  try {
    const { status, headers, body } = await createHttpClient(incarnation, network).request(
      gatewayUrl(gateway),
      {
        method: 'POST',
        headers: {
          'content-type': 'application/json',
          ...(minBlock > 0 && { 'x-min-block': String(minBlock) }),
          ...(isExplained && { 'x-drover-explain': '1' }),
        },
        body: encodeBatch(queries),
        timeoutMs,
        responseBytesMax: RESPONSE_BYTES_MAX,
      },
    )
    const items = parseBatchResponse(fromUtf8(body), queries.length)
    const number = headers['x-block-number']
    const hash = headers['x-block-hash']
    const head = number === undefined || hash === undefined ? undefined : { number: Number(number), hash }
    const outcome: Exchange['outcome'] =
      items === undefined
        ? { kind: 'failed', reason: `status ${status}` }
        : { kind: 'responded', status, head, items }
    const isForwarded = headers['x-drover-forwarded'] !== undefined
    return { ...request, receivedMs: nowMs(), route: headers['x-drover-explain'], isForwarded, outcome }
  } catch (error) {
    return { ...request, receivedMs: nowMs(), outcome: { kind: 'failed', reason: messageOf(error) } }
  }
}

function remember({ outcome }: Exchange, seen: BuiltBlock[], { block }: UserDeps): void {
  if (outcome.kind !== 'responded') return
  const hash = (outcome.items[1] as { result?: { hash?: string } }).result?.hash
  const built = hash === undefined ? undefined : block(hash)
  if (built === undefined || seen.includes(built)) return
  seen.push(built)
  if (seen.length > SEEN_BLOCKS_MAX) seen.shift()
}
