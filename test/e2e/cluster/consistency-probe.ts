/**
 * A caller that sends one request after another and checks the responses for consistency: the head never
 * moves backwards, served blocks stay available, and a batch is read at one block.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { rpcCall, type JsonRpcResponse } from '#test/support/json-rpc.ts'
import { postText } from '#test/support/post-text.ts'
import { scaled } from '#test/support/wait.ts'

interface Block {
  readonly number: string
  readonly hash: string
}

/** Longer than any request may take. No response within this time is a violation. */
const RESPONSE_TIMEOUT_MS = scaled(45_000)
/** Without a pause, refused connections would take CPU from the gateway while it starts. */
const RECONNECT_MS = 10

export class ConsistencyProbe {
  highest = -1
  responses = 0
  readonly violations: string[] = []
  readonly #url: string
  readonly #everyMs: number
  #running = true
  readonly #done: Promise<void>

  /** @param everyMs time between two rounds of requests. Default: no pause */
  constructor(url: string, everyMs = 0) {
    this.#url = url
    this.#everyMs = everyMs
    this.#done = this.#run()
  }
  async stop(): Promise<void> {
    this.#running = false
    await this.#done
  }
  async #run(): Promise<void> {
    while (this.#running) {
      if (this.#everyMs > 0) await sleep(this.#everyMs)
      try {
        const number = await this.#request('eth_blockNumber', [])
        if (typeof number.result === 'string') this.#observe(Number(number.result))
        const latest = await this.#request('eth_getBlockByNumber', ['latest', false])
        const block = latest.result as Block | undefined
        if (block === undefined) continue
        this.#observe(Number(block.number))
        await this.#batch()
        const again = await this.#request('eth_getBlockByNumber', [block.number, false])
        if (again.result === null) this.violations.push(`block ${block.number} was served and later unknown`)
      } catch (error) {
        // The test also kills the gateway, so a refused connection is not a violation. A missing response is.
        if ((error as Error).name === 'TimeoutError')
          this.violations.push(`no response within ${RESPONSE_TIMEOUT_MS} ms`)
        else await sleep(RECONNECT_MS)
      }
    }
  }
  #request(method: string, params: readonly unknown[]): Promise<JsonRpcResponse> {
    return rpcCall(this.#url, method, params, AbortSignal.timeout(RESPONSE_TIMEOUT_MS))
  }
  /** Checks that all requests of a batch are read at one block. */
  async #batch(): Promise<void> {
    const call = (id: number, method: string, params: readonly unknown[]) => ({
      jsonrpc: '2.0',
      id,
      method,
      params,
    })
    const calls = [
      call(0, 'eth_blockNumber', []),
      call(1, 'eth_getBlockByNumber', ['latest', false]),
      call(2, 'eth_getBlockByNumber', ['latest', true]),
    ]
    const signal = AbortSignal.timeout(RESPONSE_TIMEOUT_MS)
    const items: unknown = JSON.parse(await postText(this.#url, JSON.stringify(calls), { signal }))
    if (!Array.isArray(items)) return // the whole batch was rejected
    const [number, one, other] = (items as readonly JsonRpcResponse[]).map((item) => item.result)
    if (number === undefined || one === undefined || other === undefined) return
    const blocks = [one as Block, other as Block]
    this.#observe(Number(number))
    if (blocks.some((block) => block.number !== number || block.hash !== (one as Block).hash))
      this.violations.push(
        `a batch was torn: ${String(number)} and ${blocks.map((block) => block.hash).join(', ')}`,
      )
  }
  #observe(number: number): void {
    this.responses++
    if (number < this.highest) this.violations.push(`head ${number} after ${this.highest}`)
    this.highest = Math.max(this.highest, number)
  }
}
