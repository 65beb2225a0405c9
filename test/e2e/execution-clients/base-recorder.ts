/** Records what Base's node answers and notifies, in the form that base-replay.ts reads. */
import { writeFileSync } from 'node:fs'
import { constants, zstdCompressSync } from 'node:zlib'
import { createSocketClient } from '#service/runtime/client-address.ts'
import type { Json } from '#test/e2e/geth/node.ts'
import { type Call, type Reply, type RpcServer, startRpcServer } from '#test/support/rpc-server.ts'
import { socketRequest } from '#test/support/socket-rpc.ts'
import { waitFor } from '#test/support/wait.ts'
import type { RollupDevnet } from './rollup-devnet.ts'
import { BY_BLOCK, type Line, Subscribers, SUBSCRIPTIONS } from './base-replay.ts'

const WAIT_MS = 60_000
const CALLS_OF_BLOCK = [
  'eth_getHeaderByHash',
  'eth_getBlockReceipts',
  'debug_getRawBlock',
  'debug_getRawReceipts',
  'debug_executionWitnessByBlockHash',
  'reth_getBlockExecutionOutcome',
]

export class BaseRecorder {
  readonly #net: RollupDevnet
  readonly #lines: Line[] = []
  readonly #subscribers = new Subscribers()
  /** The notifications since the last step. */
  readonly #notified: Pick<Line, 'subscription' | 'notification'>[] = []
  #step = 0

  /** Subscribes at a node that has only its genesis. */
  static async start(stack: AsyncDisposableStack, net: RollupDevnet): Promise<BaseRecorder> {
    const recorder = new BaseRecorder(net)
    for (const [subscription, { call }] of Object.entries(SUBSCRIPTIONS)) {
      const limits = { timeoutMs: WAIT_MS, messageBytesMax: 2 ** 26 }
      const connection = await createSocketClient().connect(`ipc:${net.node.ipc}`, limits)
      stack.defer(() => connection.close())

      const subscribed = Promise.withResolvers<void>()
      connection.onMessage((text) => {
        const { params } = JSON.parse(text) as { params?: { result: Json } }
        if (params) recorder.#notified.push({ subscription, notification: params.result })
        subscribed.resolve()
      })
      connection.send(JSON.stringify({ jsonrpc: '2.0', id: 1, ...call }))
      await subscribed.promise
    }

    await recorder.#record({ method: 'eth_getBlockByNumber', params: ['0x0', false] })
    await recorder.#recordHead()
    return recorder
  }

  private constructor(net: RollupDevnet) {
    this.#net = net
  }

  /** Starts a proxy of the node's socket. It records the calls whose responses a replay cannot derive. */
  listen(): Promise<RpcServer> {
    return startRpcServer('ipc', (call, connection) => {
      const isDerived = call.method === 'eth_blockNumber' || BY_BLOCK.test(call.method)
      return this.#subscribers.accept(call, connection) ?? (isDerived ? this.#send(call) : this.#record(call))
    })
  }

  /** Records the node's new head as the next step, and passes its notifications on. */
  async advance(): Promise<void> {
    const count = Object.keys(SUBSCRIPTIONS).length
    await waitFor('the notifications', WAIT_MS, () => this.#notified.length >= count || undefined)

    this.#step++
    const lines = this.#notified.splice(0).map((one) => ({ step: this.#step, via: 'stock', ...one }))
    await this.#recordHead()
    this.#lines.push(...lines)
    this.#subscribers.notify(lines)
  }

  save(file: string): void {
    const lines = [{ step: 0, genesis: this.#net.genesis }, ...this.#lines]
    writeFileSync(file, compress(lines.map((line) => JSON.stringify(line)).join('\n')))
  }

  async #recordHead(): Promise<void> {
    const { hash } = this.#net.head
    this.#lines.push({ step: this.#step, head: { hash } })

    await this.#record({ method: 'eth_getBlockByHash', params: [hash, true] })
    for (const method of CALLS_OF_BLOCK) await this.#record({ method, params: [hash] })
  }

  async #record(request: Call): Promise<Reply> {
    const step = this.#step
    const response = await this.#send(request)
    this.#lines.push({ step, via: 'stock', request, response })
    return response
  }

  async #send(call: Call): Promise<Reply> {
    const text = await socketRequest(this.#net.node.ipc, JSON.stringify({ jsonrpc: '2.0', id: 1, ...call }))
    const { result, error } = JSON.parse(text) as Reply
    return error === undefined ? { result } : { error }
  }
}

/** Compresses a file for the repository. */
export function compress(content: string | Uint8Array): Uint8Array {
  return zstdCompressSync(content, { params: { [constants.ZSTD_c_compressionLevel]: 19 } })
}
