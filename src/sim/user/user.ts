/**
 * Simulated user of the gateway. It sends random JSON-RPC batches in a loop, remembers the blocks in the
 * responses, and queries those blocks too.
 */
import { messageOf } from '#lib/fault.ts'
import { fromUtf8, toHex } from '#lib/bytes.ts'
import type { Prng } from '#lib/prng.ts'
import type { BuiltBlock } from '#sim/client/block-builder.ts'
import { address, notebook, sender, SENDERS } from '#sim/client/genesis.ts'
import { gatewayUrl } from '#sim/cluster/addresses.ts'
import { createHttpClient } from '#sim/net/http.ts'
import type { Network } from '#sim/net/network.ts'
import type { Life, Program } from '#sim/world/life.ts'
import { asText, type Exchange, itemsOf, type Place, type Question } from './exchange.ts'

export interface UserParts {
  readonly network: Network
  /** Gateways to send requests to, in round-robin order. */
  readonly gateways: readonly string[]
  readonly block: (hash: string) => BuiltBlock | undefined
  /**
   * Returns the newest block, which some execution clients may not have yet. The user queries its
   * transactions as if it had sent them.
   */
  readonly newest: () => BuiltBlock
  readonly nowMs: () => number
  readonly told: (exchange: Exchange) => void
  /** Range of the think time between a response and the next request, in milliseconds. */
  readonly thinkMs: { readonly min: number; readonly max: number }
  /** True if every replica can serve eth_getProof or forward it to an execution client. */
  readonly asksForProofs: boolean
  /** True if replicas may not have the contract's code locally. */
  readonly asksForCode: boolean
}

const TIMEOUT_MS = 3_000
const RESPONSE_BYTES_MAX = 1_000_000
const SHOWN_MAX = 12
/** Number of simultaneous requests in an occasional burst. */
const BURST = 8
const BURST_CHANCE = 0.03

export function userProgram(parts: UserParts): Program {
  return async (life) => {
    const random = life.random.child('questions')
    const shown: BuiltBlock[] = []
    let asked = 0
    let turn = 0
    const ask = async (isInBurst: boolean): Promise<void> => {
      const questions = draw(random, shown, parts.newest())
      if (parts.asksForProofs) questions.push(proof(life.random.child(`proof ${asked++}`), shown))
      if (parts.asksForCode) questions.push({ kind: 'code', address: toHex(notebook), place: 'latest' })
      const exchange = await askOnce(life, parts, questions, {
        minBlock: minBlockOf(random, shown),
        isInBurst,
        gateway: parts.gateways[turn++ % parts.gateways.length] as string,
      })
      remember(exchange, shown, parts)
      parts.told(exchange)
    }
    while (!life.signal.aborted) {
      const times = random.chance(BURST_CHANCE) ? BURST : 1
      await Promise.all(Array.from({ length: times }, () => ask(times > 1)))
      const { min, max } = parts.thinkMs
      await life.clock.sleep(min + random.unit() * (max - min), life.signal).catch(() => {}) // aborted: the loop ends
    }
  }
}

/**
 * Returns the request's minimum block: occasionally the newest block that the user has seen, and otherwise 0.
 */
function minBlockOf(random: Prng, shown: readonly BuiltBlock[]): number {
  return shown.length > 0 && random.chance(0.2) ? (shown.at(-1) as BuiltBlock).number : 0
}

function draw(random: Prng, shown: readonly BuiltBlock[], newest: BuiltBlock): Question[] {
  const account = (): string =>
    toHex(
      random.chance(0.7) ? sender(random.between(0, SENDERS - 1)) : address(0x9000 + random.between(0, 9)),
    )
  const questions: Question[] = [{ kind: 'blockNumber' }, { kind: 'latest' }]
  const stateAt = (place: Place): Question =>
    random.chance(0.5)
      ? { kind: 'balance', address: account(), place }
      : random.chance(0.5)
        ? { kind: 'slot', slot: random.between(1, 6), place }
        : { kind: 'nonce', address: account(), place }
  questions.push(stateAt('latest'))
  if (random.chance(0.3))
    questions.push({ kind: 'blockTag', tag: 'finalized' }, { kind: 'blockTag', tag: 'safe' })
  const [sent] = newest.block.transactions
  if (sent !== undefined && random.chance(0.2))
    questions.push({ kind: random.pick(['receipt', 'transaction'] as const), transaction: toHex(sent.hash) })
  if (random.chance(0.05)) questions.push({ kind: 'pending', address: account() })
  // This transaction is already in a block. The gateway either finds it there or keeps rebroadcasting it to
  // every execution client.
  if (sent !== undefined && random.chance(0.08))
    questions.push({ kind: 'send', raw: toHex(sent.raw), transaction: toHex(sent.hash) })
  if (shown.length > 0 && random.chance(0.7)) questions.push(about(random.pick(shown), random, stateAt))
  if (shown.length > 0 && random.chance(0.1))
    questions.push({
      kind: 'byNumber',
      number: Math.max(0, (shown.at(-1) as BuiltBlock).number + random.between(-2, 2)),
    })
  return questions
}

/**
 * Draws a proof query for a sender account or one contract slot, at the latest block or at one that the user
 * has seen.
 */
function proof(random: Prng, shown: readonly BuiltBlock[]): Question {
  const block = shown.length > 0 && random.chance(0.6) ? random.pick(shown) : undefined
  const place: Place =
    block === undefined ? 'latest' : random.chance(0.5) ? block.number : { hash: block.hash }
  const slot = random.chance(0.5) ? random.between(1, 6) : undefined
  const who = slot === undefined ? sender(random.between(0, SENDERS - 1)) : notebook
  return { kind: 'proof', address: toHex(who), slot, place }
}

function about(block: BuiltBlock, random: Prng, stateAt: (place: Place) => Question): Question {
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

async function askOnce(
  life: Life,
  { network, nowMs }: UserParts,
  questions: readonly Question[],
  { minBlock, isInBurst, gateway }: Pick<Exchange, 'minBlock' | 'isInBurst'> & { readonly gateway: string },
): Promise<Exchange> {
  const sentMs = nowMs()
  const facts = { user: life.name, sentMs, minBlock, isInBurst, questions }
  try {
    const { status, headers, body } = await createHttpClient(life, network).request(gatewayUrl(gateway), {
      method: 'POST',
      headers: {
        'content-type': 'application/json',
        ...(minBlock > 0 && { 'x-min-block': String(minBlock) }),
      },
      body: asText(questions),
      timeoutMs: TIMEOUT_MS,
      responseBytesMax: RESPONSE_BYTES_MAX,
    })
    const items = itemsOf(fromUtf8(body), questions.length)
    const number = headers['x-block-number']
    const hash = headers['x-block-hash']
    const head = number === undefined || hash === undefined ? undefined : { number: Number(number), hash }
    const outcome: Exchange['outcome'] =
      items === undefined
        ? { kind: 'failed', why: `status ${status}` }
        : { kind: 'answered', status, head, items }
    return { ...facts, receivedMs: nowMs(), outcome }
  } catch (thrown) {
    return { ...facts, receivedMs: nowMs(), outcome: { kind: 'failed', why: messageOf(thrown) } }
  }
}

function remember({ outcome }: Exchange, shown: BuiltBlock[], { block }: UserParts): void {
  if (outcome.kind !== 'answered') return
  const hash = (outcome.items[1] as { result?: { hash?: string } }).result?.hash
  const built = hash === undefined ? undefined : block(hash)
  if (built === undefined || shown.includes(built)) return
  shown.push(built)
  if (shown.length > SHOWN_MAX) shown.shift()
}
