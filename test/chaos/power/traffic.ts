/** The callers of the `power` scenario. Their requests may fail during a cut, but every answer must be right. */
import { setTimeout as sleep } from 'node:timers/promises'
import { holder, HOLDERS, holding, TOKEN } from '#test/chaos/hosts/chain.ts'
import { Clients } from '#test/consistency/clients.ts'
import { CHANGING_ACCOUNT } from '#test/e2e/cluster/geth-rig.ts'
import type { Wallet } from '#test/e2e/geth/wallet.ts'
import { type JsonRpcResponse, rpcCall } from '#test/support/json-rpc.ts'
import { CHAIN, type PowerCluster } from './cluster.ts'
import type { Machine } from './cuts.ts'
import { findStepsBack, type HeadRead, TAGS } from './judge.ts'

const PAUSE_MS = 500
const TIMEOUT_MS = 5_000

export class Traffic {
  readonly heads: HeadRead[] = []
  readonly #cluster: PowerCluster
  readonly #clients: Clients
  readonly #tasks: Promise<void>[]
  #wrongBalance: string | undefined
  #nextHolder = 0
  #isOver = false

  constructor(cluster: PowerCluster) {
    this.#cluster = cluster
    this.#clients = new Clients({
      urls: cluster.gateways.map((name) => cluster.url(name, 'gateway')),
      reference: cluster.chain.network.builder.http,
      account: CHANGING_ACCOUNT,
      clients: 4,
      pauseMs: PAUSE_MS,
      isSticky: true,
    })
    this.#tasks = [
      this.#repeat(() => this.#mint(), CHAIN.blockTimeMs),
      ...cluster.gateways.flatMap((name) => [
        this.#repeat(() => this.#readHolder(name), PAUSE_MS),
        // Each on its own, because a gateway may serve one tag while it refuses another.
        ...TAGS.map((tag) => this.#repeat(() => this.#readHead(name, tag), PAUSE_MS)),
      ]),
    ]
  }

  async stop(): Promise<{ readonly reads: number; readonly violations: readonly string[] }> {
    this.#isOver = true
    const [{ counts, violations }] = await Promise.all([this.#clients.stop(), ...this.#tasks])
    return {
      reads: counts.answers + this.heads.length,
      violations: [findStepsBack(this.heads), this.#wrongBalance ?? [], violations].flat(),
    }
  }

  async #repeat(task: () => Promise<void>, pauseMs: number): Promise<void> {
    for (; !this.#isOver; await sleep(pauseMs)) await task()
  }

  /** Gives the next block a log and a new slot. */
  async #mint(): Promise<void> {
    const { chain } = this.#cluster
    const wallet = chain.senders[0] as Wallet
    await chain.broadcast(await wallet.call('Token', TOKEN, 'mint', [holder(wallet.nonce), 1n]))
  }

  async #readHead(gateway: Machine, tag: HeadRead['tag']): Promise<void> {
    const sentMs = Date.now()
    const { result, error } = await this.#call(gateway, 'eth_getBlockByNumber', [tag, false])
    if (result === undefined && !error?.message.endsWith('block not found')) return
    const number = Number((result as { number: string } | null | undefined)?.number ?? -1)
    this.heads.push({ gateway, tag, sentMs, doneMs: Date.now(), number })
  }

  /** Reads an account that no block has changed, and that therefore comes from the copy of the state. */
  async #readHolder(gateway: Machine): Promise<void> {
    const i = this.#nextHolder++ % HOLDERS
    const { result } = await this.#call(gateway, 'eth_getBalance', [holder(i), 'latest'])
    if (result !== undefined && result !== holding(i))
      this.#wrongBalance ??= `${gateway} returned ${result} instead of ${holding(i)} for ${holder(i)}`
  }

  #call(gateway: Machine, method: string, params: readonly unknown[]): Promise<Partial<JsonRpcResponse>> {
    const url = this.#cluster.url(gateway, 'gateway')
    return rpcCall(url, method, params, AbortSignal.timeout(TIMEOUT_MS)).catch(() => ({})) // it is down
  }
}
