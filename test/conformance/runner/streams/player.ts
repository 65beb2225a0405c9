/**
 * Plays the steps of a recorded scenario: blocks and heads go to a node, and requests go to the
 * server under test. Subscription and filter ids are random, so the n-th one is written as `$n` in requests
 * and messages.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { fromRlp, keccak256, toRlp } from 'viem'
import { WebSocket } from 'ws'
import type { GethNode } from '#test/e2e/geth/node.ts'
import { post, result } from '#test/support/json-rpc.ts'
import { scaled, waitFor } from '#test/support/wait.ts'
import type { Hex, Message, Step } from './scenario.ts'

const QUIET_MS = 200
const MESSAGES_WAIT_MS = scaled(20_000)
const HEAD_WAIT_MS = 30_000
const MAKES_ID = /^(eth|debug)_(subscribe|new\w*Filter)$/
const ZERO32 = `0x${'00'.repeat(32)}`

export interface Server {
  readonly http: string
  readonly webSocket: string
}

interface Exchange {
  readonly id?: unknown
  readonly method?: string
  readonly result?: unknown
}

export class Player {
  readonly #server: Server
  readonly #client: Pick<GethNode, 'engine' | 'http'>
  readonly #sockets = new Map<string, WebSocket>()
  #inbox: [on: string, text: string][] = []
  readonly #ids: string[] = []

  constructor(server: Server, client: Pick<GethNode, 'engine' | 'http'>) {
    this.#server = server
    this.#client = client
  }

  /** Plays one step, and returns the messages received until the server is idle. */
  async play(step: Step): Promise<Message[]> {
    if (step.connect !== undefined) await this.#connect(step.connect)
    if (step.close !== undefined) this.#sockets.get(step.close)?.removeAllListeners('close').close()
    if (step.import !== undefined) await this.#engine('engine_newPayloadV4', payloadOf(step.import))
    if (step.head !== undefined) await this.#moveHead(step as Step & { head: Hex })
    if (step.send !== undefined) await this.#send(step.on ?? 'http', step.send)
    await this.#waitUntilIdle(step.got?.length ?? 0)
    const sent = new Map(listOf(step.send).map(({ id, method }) => [id, method]))
    return this.#inbox.splice(0).map(([on, text]) => {
      for (const { id, result } of listOf(JSON.parse(text)))
        if (typeof result === 'string' && MAKES_ID.test(sent.get(id) ?? '')) this.#ids.push(result)
      const named = this.#ids.reduce((all, id, i) => all.replaceAll(`"${id}"`, `"$${i + 1}"`), text)
      return [on, JSON.parse(named)]
    })
  }

  end(): void {
    for (const socket of this.#sockets.values()) socket.removeAllListeners().terminate()
  }

  async #connect(name: string): Promise<void> {
    const socket = new WebSocket(this.#server.webSocket)
    this.#sockets.set(name, socket)
    socket.on('message', (data: Buffer) => this.#inbox.push([name, data.toString()]))
    socket.on('close', (code) => this.#inbox.push([name, JSON.stringify({ closed: code })]))
    await new Promise((opened, failed) => socket.once('open', opened).once('error', failed))
  }

  async #send(on: string, request: unknown): Promise<void> {
    const text = JSON.stringify(request).replaceAll(/"\$(\d+)"/g, (_, n) =>
      JSON.stringify(this.#ids[Number(n) - 1]),
    )
    if (on !== 'http') return this.#sockets.get(on)?.send(text)
    this.#inbox.push([on, await (await post(this.#server.http, text)).text()])
  }

  async #moveHead({ head, safe = ZERO32 as Hex, finalized = ZERO32 as Hex }: Step & { head: Hex }) {
    const state = { headBlockHash: head, safeBlockHash: safe, finalizedBlockHash: finalized }
    await this.#engine('engine_forkchoiceUpdatedV3', [state, null])
    const headAt = async (url: string): Promise<Hex> =>
      ((await result(url, 'eth_getBlockByNumber', ['latest', false])) as { hash: Hex }).hash
    // geth ignores an update to an ancestor of its finalized block.
    const moved = await headAt(this.#client.http)
    await waitFor(`the server at ${moved}`, HEAD_WAIT_MS, async () =>
      (await headAt(this.#server.http)) === moved ? true : undefined,
    )
  }

  async #engine(method: string, args: readonly unknown[]): Promise<void> {
    const response = (await this.#client.engine(method, ...args)) as Record<string, unknown>
    const { status } = (response['payloadStatus'] ?? response) as { status: string }
    if (status !== 'VALID') throw new Error(`${method}: ${JSON.stringify(response)}`)
  }

  /** Waits for `expected` messages or a timeout, and then until no message has arrived for a while. */
  async #waitUntilIdle(expected: number): Promise<void> {
    const endMs = performance.now() + MESSAGES_WAIT_MS
    let count = -1
    let sinceMs = 0
    for (; ; await sleep(10)) {
      const nowMs = performance.now()
      if (this.#inbox.length !== count) [count, sinceMs] = [this.#inbox.length, nowMs]
      if ((count >= expected || nowMs > endMs) && nowMs - sinceMs >= QUIET_MS) return
    }
  }
}

function listOf(value: unknown): readonly Exchange[] {
  if (value === undefined) return []
  return (Array.isArray(value) ? value : [value]) as readonly Exchange[]
}

/** The arguments of engine_newPayloadV4. The recorded blocks have no execution requests. */
function payloadOf(rlp: Hex): readonly unknown[] {
  type Fields = readonly Hex[]
  const [h, transactions, , withdrawals] = fromRlp(rlp, 'hex') as unknown as [
    Fields,
    (Hex | Hex[])[],
    [],
    Fields[],
  ]
  const field = (i: number): Hex => h[i] as Hex
  const number = (hex: Hex | undefined): string => `0x${BigInt(hex === '0x' ? 0 : (hex ?? 0)).toString(16)}`
  const raw = transactions.map((one) => (Array.isArray(one) ? toRlp(one) : one))
  const payload = {
    parentHash: field(0),
    feeRecipient: field(2),
    stateRoot: field(3),
    receiptsRoot: field(5),
    logsBloom: field(6),
    blockNumber: number(h[8]),
    gasLimit: number(h[9]),
    gasUsed: number(h[10]),
    timestamp: number(h[11]),
    extraData: field(12),
    prevRandao: field(13),
    baseFeePerGas: number(h[15]),
    blobGasUsed: number(h[17]),
    excessBlobGas: number(h[18]),
    blockHash: keccak256(toRlp([...h])),
    transactions: raw,
    withdrawals: withdrawals.map(([index, validatorIndex, address, amount]) => ({
      index: number(index),
      validatorIndex: number(validatorIndex),
      address,
      amount: number(amount),
    })),
  }
  const blobs = raw.filter((one) => one.startsWith('0x03')).flatMap(blobHashes)
  return [payload, blobs, field(19), []]
}

function blobHashes(transaction: Hex): readonly Hex[] {
  return (fromRlp(`0x${transaction.slice(4)}`, 'hex') as unknown as readonly Hex[][])[10] ?? []
}
