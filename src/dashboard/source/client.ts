/**
 * Follows the head of an execution client. A notice says only that the head may have moved, so the newest block is read, and those below it
 * that are not known yet.
 */
import { Fault } from '#lib/fault.ts'
import type { Scope } from '#lib/scope.ts'
import type { HeardBlock } from '#dashboard/model/journeys.ts'

/** More than a page shows need not be read. */
const BLOCKS_MAX = 16
const KNOWN_MAX = 256

/** A connection to an execution client that connects again by itself. */
export interface ChainClient {
  /** @throws Fault if the client refuses, or is away */
  call(method: string, params: readonly unknown[]): Promise<unknown>
  connected(): boolean
  /** `onNews` runs at each new head and each new connection. */
  run(onNews: () => void, signal: AbortSignal): Promise<void>
}

export interface ClientSource {
  readonly client: ChainClient
  /** Milliseconds since 1970. */
  readonly time: () => number
  /** @param at of the notice */
  readonly had: (blocks: readonly HeardBlock[], at: number) => void
}

export function followClient({ client, time, had }: ClientSource, scope: Scope): void {
  const known = new Set<string>()
  let reading = Promise.resolve()
  /** The time of the last notice, while a read waits for its turn. One read covers all notices before it. */
  let noticedAt: number | undefined

  const read = async (): Promise<void> => {
    const at = noticedAt as number
    noticedAt = undefined
    const found: HeardBlock[] = []
    let next = await blockAt(client, 'eth_getBlockByNumber', 'latest')
    while (next !== undefined) {
      found.unshift(next)
      const isEnd = known.size === 0 || known.has(next.hash) || known.has(next.parent)
      next =
        isEnd || found.length === BLOCKS_MAX
          ? undefined
          : await blockAt(client, 'eth_getBlockByHash', next.parent)
    }
    // The arrival time of the first block is unknown.
    const isFirst = known.size === 0
    for (const { hash } of found) known.add(hash)
    for (const hash of known) if (known.size > KNOWN_MAX) known.delete(hash)
    if (!isFirst) had(found, at)
  }
  const onNews = (): void => {
    const isWaiting = noticedAt !== undefined
    noticedAt = time()
    if (isWaiting) return
    reading = reading.then(read).catch((thrown: unknown) => {
      // The next notice, or the next connection, reads what is missing.
      if (!(thrown instanceof Fault)) throw thrown
    })
  }
  scope.spawn('follow the client', (signal) => client.run(onNews, signal))
}

async function blockAt(client: ChainClient, method: string, which: string): Promise<HeardBlock | undefined> {
  const block = (await client.call(method, [which, false])) as RpcBlock | null | undefined
  if (!block || !Array.isArray(block.transactions)) return undefined
  const { hash, parentHash: parent, transactions, timestamp } = block
  return {
    ...{ number: Number(block.number), hash, parent, transactions: transactions.length },
    stampedAt: Number(timestamp) * 1_000,
  }
}

interface RpcBlock {
  readonly number: string
  readonly hash: string
  readonly parentHash: string
  readonly timestamp: string
  readonly transactions: readonly unknown[]
}
