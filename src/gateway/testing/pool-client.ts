/**
 * Fake nodes for a single account, which share one chain and have one transaction pool each. They
 * respond as geth does: with `nonce too low`, with `already known`, and with a `pending` nonce that includes
 * the pool. They do not gossip, so a block includes a transaction only if the node that builds it has
 * received that transaction.
 */
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { Fault } from '#base/lib/fault.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import type { Clock } from '#base/io/clock.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { block } from './stub-replica.ts'

const TIMEOUT_MS = 10_000
const BLOCK_TRANSACTIONS_MAX = 200

/**
 * The shared chain: the account's transaction hashes in nonce order, and the transaction count after each
 * block.
 */
export class PoolChain {
  readonly hashes: string[] = []
  /** Number of the first block, which has no transactions. */
  readonly first: number
  readonly #counts: number[] = [0]

  constructor(first: number) {
    this.first = first
  }

  get number(): number {
    return this.first + this.#counts.length - 1
  }

  /** Returns the account's nonce after a block. */
  nonceAt(number: number): number {
    return this.#counts[Math.min(number, this.number) - this.first] ?? 0
  }

  /** Returns the number of the block that includes this transaction, searching up to block `number`. */
  blockNumberOf(hash: string, number: number): number | undefined {
    const nonce = this.hashes.indexOf(hash)
    if (nonce < 0 || nonce >= this.nonceAt(number)) return undefined
    return this.first + this.#counts.findIndex((count) => count > nonce)
  }

  /** Adds a block with the consecutive transactions of a pool, which maps nonces to hashes. */
  build(pool: ReadonlyMap<number, string>): void {
    for (let i = 0; i < BLOCK_TRANSACTIONS_MAX; i++) {
      const next = pool.get(this.hashes.length)
      if (next === undefined) break
      this.hashes.push(next)
    }
    this.#counts.push(this.hashes.length)
  }
}

/** Returns a fake transaction that contains only its nonce in a readable form. */
export function rawTransaction(nonce: number): string {
  return `0x02${nonce.toString(16).padStart(8, '0')}${'11'.repeat(40)}`
}

export interface PoolClient extends ExecutionClient {
  readonly pool: ReadonlyMap<number, string>
  /** Number of reads of `pending` that it has received. */
  pendingReads: number
  /** Number of blocks that it lags behind the chain. */
  behind: number
  head(): number
  hangs(): boolean
  /** Makes requests wait until `heal` is called, or until they time out. */
  hang(): void
  heal(): void
}

export function createPoolClient(chain: PoolChain, clock: Clock): PoolClient {
  const pool = new Map<number, string>()
  let healed: PromiseWithResolvers<void> | undefined

  const send = (raw: string): RpcOutcome => {
    const nonce = Number.parseInt(raw.slice(4, 12), 16)
    const hash = toHex(keccak256(fromHex(raw)))
    if (nonce < chain.nonceAt(client.head())) return rejection('nonce too low')
    if (pool.has(nonce)) return rejection('already known')

    pool.set(nonce, hash)
    return { result: hash }
  }

  const response = (method: string, [param]: readonly unknown[]): RpcOutcome => {
    if (method === 'eth_sendRawTransaction') return send(String(param))
    if (method === 'eth_getBlockByNumber')
      return { result: { ...block(client.head()), number: `0x${client.head().toString(16)}` } }

    let nonce = chain.nonceAt(client.head())
    while (pool.has(nonce)) nonce++
    return { result: `0x${nonce.toString(16)}` }
  }

  const client: PoolClient = {
    pool,
    pendingReads: 0,
    behind: 0,
    head: () => chain.number - client.behind,
    hangs: () => healed !== undefined,
    hang() {
      healed = Promise.withResolvers()
    },
    heal() {
      healed?.resolve()
      healed = undefined
    },
    async request(method, params) {
      if (params.includes('pending')) client.pendingReads++
      await clock.sleep(2)
      if (healed === undefined) return response(method, params)

      const late = clock.sleep(TIMEOUT_MS).then(() => 'late' as const)
      if ((await Promise.race([healed.promise, late])) === 'late')
        throw new Fault('master/client-timeout', 'request to node timed out')
      return response(method, params)
    },
    call: () => Promise.reject(new Error('forwarded calls must not use call()')),
    connected: () => true,
    run: async () => {},
  }
  return client
}

function rejection(message: string): RpcOutcome {
  return { error: { code: -32000, message } }
}
