/**
 * A user of the gateway. It sends one batch after another, remembers the blocks in the answers, and asks
 * about those too.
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
  /** They are asked in turn. */
  readonly gateways: readonly string[]
  readonly block: (hash: string) => BuiltBlock | undefined
  /**
   * The newest block, which some clients may not know yet. The user asks about its transactions, as it would
   * about its own.
   */
  readonly newest: () => BuiltBlock
  readonly nowMs: () => number
  readonly told: (exchange: Exchange) => void
  /** Milliseconds between an answer and the next request. */
  readonly thinkMs: { readonly min: number; readonly max: number }
  /** Set if every replica can answer eth_getProof, or asks a client. */
  readonly asksForProofs: boolean
  /** Set where replicas may not have the code of the contract. */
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

/** Sometimes the request demands a minimum block: the newest one that the user has seen. */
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
  if (random.chance(0.3)) questions.push({ kind: 'mark', tag: 'finalized' }, { kind: 'mark', tag: 'safe' })
  const [sent] = newest.block.transactions
  if (sent !== undefined && random.chance(0.2))
    questions.push({ kind: random.pick(['receipt', 'transaction'] as const), transaction: toHex(sent.hash) })
  if (random.chance(0.05)) questions.push({ kind: 'pending', address: account() })
  // This transaction is in a block already. The gateway either finds it there or keeps sending it to every
  // client.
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
 * Asks for a proof of a sending account or of one slot of the contract, at a block that the user has seen or
 * at the latest.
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
