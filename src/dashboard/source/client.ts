/**
 * Follows the head of an execution client. A notification only signals that the head may have moved, so each
 * one triggers a read of the latest block and of its ancestors that are not known yet.
 */
import { Fault } from '#lib/fault.ts'
import type { Scope } from '#lib/scope.ts'
import type { ObservedBlock } from '#dashboard/model/block-timelines.ts'

/** Limits one read to the number of blocks that the page shows. */
const BLOCKS_MAX = 16
const KNOWN_MAX = 256

/** A connection to an execution client that reconnects automatically. */
export interface ChainClient {
  /** Sends a JSON-RPC request. @throws Fault if the client rejects it or is unreachable */
  call(method: string, params: readonly unknown[]): Promise<unknown>
  connected(): boolean
  /** Maintains the connection, and calls `onHead` on each new head and each new connection. */
  run(onHead: () => void, signal: AbortSignal): Promise<void>
}

export interface ClientSource {
  readonly client: ChainClient
  /** Returns the current time in Unix milliseconds. */
  readonly time: () => number
  /** Receives new blocks, oldest first. @param at when the notification arrived */
  readonly onBlocks: (blocks: readonly ObservedBlock[], at: number) => void
}

export function followClient({ client, time, onBlocks }: ClientSource, scope: Scope): void {
  const known = new Set<string>()
  let reading = Promise.resolve()
  /** Time of the latest notification while a read is queued. One read covers all earlier notifications. */
  let notifiedAt: number | undefined

  const read = async (): Promise<void> => {
    const at = notifiedAt as number
    notifiedAt = undefined
    const found: ObservedBlock[] = []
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
    if (!isFirst) onBlocks(found, at)
  }
  const onHead = (): void => {
    const isWaiting = notifiedAt !== undefined
    notifiedAt = time()
    if (isWaiting) return
    reading = reading.then(read).catch((error: unknown) => {
      // The next notification or connection triggers a read of the missing blocks.
      if (!(error instanceof Fault)) throw error
    })
  }
  scope.spawn('follow the client', (signal) => client.run(onHead, signal))
}

async function blockAt(
  client: ChainClient,
  method: string,
  which: string,
): Promise<ObservedBlock | undefined> {
  const block = (await client.call(method, [which, false])) as RpcBlock | null | undefined
  if (!block || !Array.isArray(block.transactions)) return undefined
  const { hash, parentHash: parent, transactions, timestamp } = block
  return {
    number: Number(block.number),
    hash,
    parent,
    transactions: transactions.length,
    timestampMs: Number(timestamp) * 1_000,
  }
}

interface RpcBlock {
  readonly number: string
  readonly hash: string
  readonly parentHash: string
  readonly timestamp: string
  readonly transactions: readonly unknown[]
}
