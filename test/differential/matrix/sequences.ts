/**
 * Compares sequences of calls that change the node: sends, replacements, filters and lookups, alone and in
 * batches. Each call goes to the gateway and to the twin, so the node's pool and the twin's stay equal.
 *
 * Blocks are mined between the calls, and the feed is paused for a while after some of them. A lookup may then
 * get the twin's response from before the block, but only until some response has revealed that block.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { fromRlp, keccak256, toRlp } from 'viem'
import type { Prng } from '#base/lib/prng.ts'
import { firstDifference, parseExactly, shown } from '#test/conformance/runner/compare.ts'
import type { RpcReply } from '#test/differential/deviations.ts'
import type { Hex } from '#test/e2e/geth/devnet.ts'
import type { Wallet } from '#test/e2e/geth/wallet.ts'
import type { Cluster } from '#test/support/cluster.ts'
import { postText } from '#test/support/post-text.ts'
import { waitFor } from '#test/support/wait.ts'
import { type Bed, untilServed } from './bed.ts'

export interface SequenceReport {
  readonly requested: number
  /** The first difference, followed by the calls that led to it. */
  readonly difference?: string
}

type Side = 'twin' | 'gateway'
interface Call {
  readonly method: string
  /** The parameters, or the filter whose id on each side is the only one. */
  readonly params: readonly unknown[] | Filter
  /** The transaction that the call sends. */
  readonly sends?: Signed
  /** The filter that the call creates. */
  readonly creates?: Filter
}
interface Signed {
  readonly raw: Hex
  readonly nonce: number
  readonly tip: bigint
}
type Filter = Partial<Record<Side, unknown>>

const STEPS = 8
const CALLS_MAX = 6
const BLOB_SHARE = 0.05
const FEED_DELAY_MS = [50, 400] as const
const WAIT_MS = 30_000
/** geth updates its pool and its filters in the background, so these reads are repeated if they differ. */
const REREADS_MAX = 40
const REREAD_MS = 25
/** CALLER PUSH0 PUSH0 LOG1: a creation that logs its sender as the topic. */
const LOGGING_CODE = '0x335f5fa100'

class Difference extends Error {}

interface SequenceOptions {
  readonly hasBlobs: boolean
  /** False if the served head cannot move. */
  readonly mines: boolean
}

/** Runs one random sequence with an unused wallet of the bed. */
export async function compareSequence(
  bed: Bed,
  cluster: Cluster,
  prng: Prng,
  { hasBlobs, mines }: SequenceOptions,
): Promise<SequenceReport> {
  const wallet = bed.wallets.pop()
  if (wallet === undefined) throw new Error('the bed has no unused wallet')
  const sequence = new Sequence(bed, cluster, prng, wallet, hasBlobs && prng.chance(BLOB_SHARE))
  try {
    for (let i = 0; i < STEPS; i++) await (mines ? sequence.step() : sequence.calls())
    return sequence.report()
  } catch (error) {
    if (error instanceof Difference) return sequence.report(error.message)
    throw error
  }
}

class Sequence {
  readonly #bed: Bed
  readonly #cluster: Cluster
  readonly #prng: Prng
  readonly #wallet: Wallet
  readonly #sendsBlobs: boolean
  /** Every transaction that was drawn. */
  readonly #signed: Signed[] = []
  /** The transactions in the twin's pool, by nonce. */
  readonly #pool = new Map<number, Signed>()
  readonly #filters: Filter[] = []
  readonly #transcript: string[] = []
  #minedNonce = 0
  #nextNonce = 0
  #requested = 0

  constructor(bed: Bed, cluster: Cluster, prng: Prng, wallet: Wallet, sendsBlobs: boolean) {
    this.#bed = bed
    this.#cluster = cluster
    this.#prng = prng
    this.#wallet = wallet
    this.#sendsBlobs = sendsBlobs
  }

  report(difference?: string): SequenceReport {
    const counts = { requested: this.#requested }
    if (difference === undefined) return counts
    return { ...counts, difference: [difference, ...this.#transcript].join('\n  ') }
  }

  async step(): Promise<void> {
    const drawn = this.#prng.unit()
    if (drawn < 0.3 && this.#pool.has(this.#minedNonce)) return this.#delayedBlock()
    if (drawn < 0.4 && this.#pool.size === 0) return this.#sendAndWait()
    return this.calls()
  }

  /** Compares some calls, without mining. */
  async calls(): Promise<void> {
    const prng = this.#prng
    const calls: Call[] = []
    for (let left = prng.between(1, CALLS_MAX); left > 0; left--) {
      if (prng.chance(0.5)) calls.push(await this.#send())
      else if (prng.chance(0.3)) calls.push(this.#filterCall())
      else calls.push(this.#lookup())
    }

    if (prng.chance(0.6)) await this.#compare(calls, true)
    else for (const call of calls) await this.#compare([call], false)
  }

  /** Mines the pool while the feed is paused, and asks about the block before and after it is revealed. */
  async #delayedBlock(): Promise<void> {
    const prng = this.#prng
    const lookups = Array.from({ length: CALLS_MAX }, () => this.#chainLookup())
    const before = await this.#post('twin', lookups, true)
    const used = this.#pool.get(this.#minedNonce) as Signed
    this.#cluster.feed.signal('SIGSTOP')
    let resumed: Promise<void> | undefined
    try {
      await this.#mine()
      const delayMs = prng.between(...FEED_DELAY_MS)
      this.#transcript.push(`the feed resumes in ${delayMs} ms`)
      resumed = sleep(delayMs).then(() => this.#cluster.feed.signal('SIGCONT'))
      const after = await this.#post('twin', lookups, true)
      let isRevealed = false
      const look = async (i: number): Promise<void> => {
        const call = lookups[i] as Call
        const [ours] = await this.#post('gateway', [call], false)
        const isOld = differenceOf(before[i], ours) === undefined
        if (differenceOf(after[i], ours) === undefined) isRevealed ||= !isOld
        else if (isRevealed || !isOld) throw differs(call, after[i], ours)
      }
      const revealAt = prng.between(0, lookups.length - 1)
      for (let i = 0; i < lookups.length; i++) {
        if (i === revealAt) {
          const stale = prng.chance(0.5) ? used : await this.#sign(used.nonce, 2n * used.tip)
          const [ours] = await this.#compare([sendCall(stale)], prng.chance(0.3))
          isRevealed ||= ours?.error !== undefined
        }
        await look(i)
      }
    } finally {
      if (resumed === undefined) this.#cluster.feed.signal('SIGCONT')
      await resumed
    }
    await untilServed(this.#bed, this.#cluster.gateway.url)
  }

  /** Sends a batch that waits for its transaction to be mined, and then reads that block. */
  async #sendAndWait(): Promise<void> {
    const signed = await this.#sign(this.#minedNonce)
    this.#nextNonce = signed.nonce + 1
    const send = { method: 'eth_sendRawTransactionSync', params: [signed.raw] }
    const compared = this.#compare(
      [this.#chainLookup(), send, this.#chainLookup(), this.#chainLookup()],
      true,
    )
    const hash = hashOf(signed)
    const mined = (async () => {
      for (const node of [this.#bed.twin, this.#bed.client])
        await waitFor(
          `${hash} in a pool`,
          WAIT_MS,
          async () => (await node.rpc('eth_getTransactionByHash', hash)) ?? undefined,
        )
      this.#pool.set(signed.nonce, signed)
      await this.#mine()
    })()
    const outcomes = await Promise.allSettled([compared, mined])
    for (const outcome of outcomes) if (outcome.status === 'rejected') throw outcome.reason
    await untilServed(this.#bed, this.#cluster.gateway.url)
  }

  /** Mines the wallet's executable transactions, and waits until both pools have dropped them. */
  async #mine(): Promise<void> {
    const { mixed, net, twin, client } = this.#bed
    const mined: Signed[] = []
    for (let next; (next = this.#pool.get(this.#minedNonce)) && mined.length < CALLS_MAX;) {
      mined.push(next)
      this.#pool.delete(this.#minedNonce++)
    }
    await mixed.blockOf(
      net,
      mined.map(({ raw }) => raw),
    )
    this.#transcript.push(`block ${mixed.chain.length} has the nonces below ${this.#minedNonce}`)
    const last = mined.at(-1) as Signed
    for (const node of [twin, client])
      await waitFor('a pool to drop its mined transactions', WAIT_MS, () =>
        node.rpc('eth_sendRawTransaction', last.raw).then(
          () => undefined,
          (error) => /nonce too low/.test(String(error)) || undefined,
        ),
      )
  }

  /** Draws the next transaction, a replacement, one that leaves a gap, a repetition or an invalid one. */
  async #send(): Promise<Call> {
    const prng = this.#prng
    const drawn = prng.unit()
    const earlier = this.#signed.length > 0 ? prng.pick(this.#signed) : undefined
    if (earlier === undefined || drawn < 0.5) return sendCall(await this.#sign(this.#nextNonce++))
    if (drawn < 0.7) return sendCall(await this.#sign(earlier.nonce, 2n * earlier.tip))
    if (drawn < 0.78) return sendCall(await this.#sign(earlier.nonce, earlier.tip + 1n))
    if (drawn < 0.9) return sendCall(earlier)
    if (drawn < 0.95) return sendCall(await this.#sign(this.#nextNonce + 1))
    return sendCall(await this.#sign(this.#nextNonce, undefined, 10n ** 30n))
  }

  async #sign(nonce: number, tip = 1_000_000_000n + this.#bed.profile.minTip, value = 0n): Promise<Signed> {
    const wallet = this.#wallet
    const request = { nonce, value, gas: 60_000n, tip, maxFeePerGas: 4n * tip }
    const raw = await (this.#sendsBlobs
      ? wallet.blobTransaction({ ...request, to: wallet.address, maxFeePerBlobGas: tip })
      : wallet.sign({ ...request, data: LOGGING_CODE }))
    const signed = { raw, nonce, tip }
    this.#signed.push(signed)
    return signed
  }

  /** Draws a read whose response changes only with a block. */
  #chainLookup(): Call {
    const { address } = this.#wallet
    const hash = this.#someHash()
    return this.#prng.pick<Call>([
      { method: 'eth_getTransactionReceipt', params: [hash] },
      { method: 'eth_getTransactionReceipt', params: [hash] },
      { method: 'eth_getTransactionCount', params: [address, 'latest'] },
      { method: 'eth_getBalance', params: [address, 'latest'] },
      { method: 'eth_getLogs', params: [{ topics: [this.#topic] }] },
      { method: 'eth_blockNumber', params: [] },
    ])
  }

  #lookup(): Call {
    const { address } = this.#wallet
    return this.#prng.pick<Call>([
      this.#chainLookup(),
      { method: 'eth_getTransactionByHash', params: [this.#someHash()] },
      { method: 'eth_getTransactionByHash', params: [this.#someHash()] },
      { method: 'eth_getTransactionCount', params: [address, 'pending'] },
      { method: 'txpool_contentFrom', params: [address] },
    ])
  }

  #filterCall(): Call {
    const prng = this.#prng
    if (this.#filters.length === 0 || prng.chance(0.2))
      return prng.chance(0.5)
        ? { method: 'eth_newBlockFilter', params: [], creates: {} }
        : { method: 'eth_newFilter', params: [{ topics: [this.#topic] }], creates: {} }
    const method = prng.pick([
      'eth_getFilterChanges',
      'eth_getFilterChanges',
      'eth_getFilterLogs',
      'eth_uninstallFilter',
    ])
    return { method, params: prng.pick(this.#filters) }
  }

  get #topic(): Hex {
    return `0x${this.#wallet.address.slice(2).padStart(64, '0')}`
  }

  /** Picks one of the latest transactions, which the same batch has often just sent. */
  #someHash(): Hex {
    return this.#signed.length === 0 ? this.#topic : hashOf(this.#prng.pick(this.#signed.slice(-3)))
  }

  /** Sends the calls to both sides, and returns the gateway's responses. @throws Difference */
  async #compare(calls: readonly Call[], isBatch: boolean): Promise<readonly RpcReply[]> {
    const [theirs, own] = await Promise.all([
      this.#post('twin', calls, isBatch),
      this.#post('gateway', calls, isBatch),
    ])
    for (const [i, call] of calls.entries()) {
      const geth = theirs[i]
      const ours = own[i]
      if (call.sends !== undefined && geth?.error === undefined) this.#pool.set(call.sends.nonce, call.sends)
      if (call.creates !== undefined && typeof ours?.result === 'string')
        this.#filters.push(Object.assign(call.creates, { twin: geth?.result, gateway: ours.result }))
      else if (differenceOf(geth, ours) !== undefined && !(await this.#agreesLater(call, geth, ours)))
        throw differs(call, geth, ours)
    }
    return own
  }

  /** Repeats a read of something that geth updates in the background. The changes of a filter add up. */
  async #agreesLater(call: Call, geth?: RpcReply, ours?: RpcReply): Promise<boolean> {
    const isPoll = call.method === 'eth_getFilterChanges'
    const isOfPool = call.method.startsWith('txpool_') || JSON.stringify(call.params).includes('"pending"')
    const replies = [geth, ours]
    if (!(isPoll || isOfPool) || replies.some((reply) => reply?.result === undefined)) return false
    for (let i = 0; i < REREADS_MAX; i++, await sleep(REREAD_MS)) {
      for (const [at, side] of (['twin', 'gateway'] as const).entries()) {
        const [reply] = await this.#post(side, [call], false)
        replies[at] = isPoll ? { result: [replies[at]?.result, reply?.result].flat() } : reply
      }
      if (differenceOf(replies[0], replies[1]) === undefined) return true
    }
    return false
  }

  async #post(side: Side, calls: readonly Call[], isBatch: boolean): Promise<readonly RpcReply[]> {
    const objects = calls.map(({ method, params }, id) => ({
      jsonrpc: '2.0',
      id,
      method,
      params: Array.isArray(params) ? params : [(params as Filter)[side]],
    }))
    const url = side === 'twin' ? this.#bed.twin.http : this.#cluster.gateway.url
    const text = await postText(url, JSON.stringify(isBatch ? objects : objects[0]))
    const replies = [parseExactly(text)].flat() as RpcReply[]
    if (side === 'gateway') {
      this.#requested += calls.length
      for (const [i, call] of calls.entries())
        this.#transcript.push(
          `${isBatch ? `batch[${i}] ` : ''}${describe(call)} → ${shown(replies[i]).slice(0, 160)}`,
        )
    }
    return replies.map(({ result, error }) => (error === undefined ? { result } : { error }))
  }
}

function sendCall(sends: Signed): Call {
  return { method: 'eth_sendRawTransaction', params: [sends.raw], sends }
}

/** The hash of a blob transaction does not cover its blobs, which follow the signed fields. */
function hashOf({ raw }: Signed): Hex {
  return keccak256(
    raw.startsWith('0x03') ? `0x03${toRlp((fromRlp(`0x${raw.slice(4)}`) as Hex[])[0] as Hex).slice(2)}` : raw,
  )
}

function describe({ method, params, sends }: Call): string {
  return sends === undefined
    ? `${method} ${JSON.stringify(params).slice(0, 120)}`
    : `${method} of ${hashOf(sends)}, nonce ${sends.nonce}, tip ${sends.tip}`
}

function differenceOf(geth?: RpcReply, ours?: RpcReply): string | undefined {
  return firstDifference(geth, ours, { words: 'count' })
}

function differs(call: Call, geth?: RpcReply, ours?: RpcReply): Difference {
  return new Difference(`${describe(call)}: ${differenceOf(geth, ours)}`)
}
