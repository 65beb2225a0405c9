/**
 * Fills a gap from a replica: blocks whose parent state the execution client has pruned are executed on a
 * replica's full state. A replica has no trie, so these frames have the level `receipts`. Otherwise the feed
 * would skip the gap and every replica would lose its synced state, so a master waits some time for an
 * unreachable replica.
 */
import { encodeBlock } from '#chain/block/block-rlp.ts'
import type { Block } from '#chain/block/frame.ts'
import { recoverSender } from '#chain/transaction/sender.ts'
import { openExchange } from '#net/exchange.ts'
import type { Told } from '#evm/stateless/derive-by-word.ts'
import { toldOf } from '#evm/stateless/prestate.ts'
import { Fault } from '#lib/fault.ts'
import { firstOf } from '#lib/abort.ts'
import type { Clock } from '#io/clock.ts'
import { type Logger, logTrouble } from '#io/logger.ts'
import type { Transport } from '#io/net/transport.ts'
import type { Random } from '#io/random.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchBlock } from '#master/client/fetch.ts'
import type { ToExecute } from '#master/execute/messages.ts'
import { askingState } from '#link/codec/state-sync.ts'
import type { Way } from '#master/source/source.ts'

/**
 * Fetches the state that a block reads from a replica. Resolves with undefined if no replica has the full
 * state.
 *
 * @throws Fault master/no-replica while an unreachable replica may still come back
 */
export type AskReplicas = (asked: ToExecute, revision: number) => Promise<Told | undefined>

export interface GapParts {
  readonly client: ExecutionClient
  readonly askReplicas: AskReplicas
  /** Returns the feed's revision, as far as this master has read it. */
  readonly revision: () => number
  readonly log: Logger
}

/** Wraps a state strategy so that it falls back to a replica's state at a gap. */
export function fillingGaps(way: Way, { client, askReplicas, revision, log }: GapParts): Way {
  const gap = logTrouble(log, {
    says: "execution client has pruned the state for the next blocks; executing them on a replica's state",
    over: "executing blocks on execution client's state again",
  })
  return {
    source: way.source,
    async fetch(hash) {
      const fetched = await way.fetch(hash)
      if (fetched !== 'gap') return fetched
      const block = await fetchBlock(client, hash)
      return block === undefined ? 'gap' : { block, source: 'execute' }
    },
    async execute(fetched, executor) {
      const usual = fetched.source === 'execute' ? 'gap' : await way.execute(fetched, executor)
      if (usual !== 'gap') {
        gap.over()
        return usual
      }
      const block = withSigners(fetched.block)
      const told = await askReplicas({ ...fetched, block }, revision())
      if (told === undefined) return 'gap'
      gap.met({ block: fetched.block.header.number })
      const outcome = await executor.ask('execute', { ...fetched, block, told, source: 'execute' })
      if (!('missing' in outcome)) return outcome
      throw new Fault(
        'master/no-replica',
        'a replica returned incomplete state for a block: check that it runs the same release as this master',
      )
    },
  }
}

/**
 * Recovers the senders from the signatures, because no state root will verify the ones that the client
 * reports.
 *
 * @throws Fault master/client-bad-response
 */
function withSigners(block: Block): Block {
  const senders = block.transactions.flatMap((transaction) => recoverSender(transaction) ?? [])
  if (senders.length === block.transactions.length) return { ...block, senders }
  throw new Fault(
    'master/client-bad-response',
    `a transaction of block ${block.header.number} has no valid signature`,
  )
}

export interface ReplicasOptions {
  readonly id: string
  readonly secret: string | undefined
  readonly stateFrom: readonly string[]
  /** Discovers the link addresses of replicas through gossip. Used if `stateFrom` is empty. */
  readonly findGivers?: (() => Promise<readonly string[]>) | undefined
  readonly stateWaitMs: number
}

/**
 * Creates a function that fetches a block's prestate from the first replica that has it. Returns undefined if
 * there is no source of replica addresses. Aborting the signal cancels requests in flight.
 */
export function askingReplicas(
  { id: name, secret, stateFrom, findGivers, stateWaitMs }: ReplicasOptions,
  parts: { readonly transport: Transport; readonly clock: Clock; readonly random: Random },
  signal: AbortSignal,
): AskReplicas | undefined {
  const find = stateFrom.length > 0 ? async () => stateFrom : findGivers
  if (find === undefined) return undefined
  /** The replica that responded last is tried first, because it has the preceding blocks. */
  let last: string | undefined
  let waiting: { readonly number: number; readonly untilMs: number } | undefined
  return async ({ block, chainConfig = '' }, revision) => {
    const reasons: string[] = []
    for (const address of (await find()).toSorted((a, b) => Number(b === last) - Number(a === last))) {
      const done = new AbortController()
      try {
        const line = await openExchange(
          { address, role: 'master', name, secret },
          parts,
          firstOf(signal, done.signal),
        )
        const { rows } = await askingState(line)('prestate', {
          rlp: encodeBlock(block),
          senders: block.senders,
          chainConfig,
          revision,
        })
        if (rows.length === 0) continue
        last = address
        return toldOf(rows)
      } catch (thrown) {
        if (!(thrown instanceof Fault)) throw thrown
        reasons.push(thrown.message)
      } finally {
        done.abort()
      }
    }
    const { number } = block.header
    if (waiting?.number !== number) waiting = { number, untilMs: parts.clock.nowMs() + stateWaitMs }
    if (reasons.length === 0 || parts.clock.nowMs() >= waiting.untilMs) return undefined
    throw new Fault(
      'master/no-replica',
      `block ${number} is waiting for state from a replica (--state-timeout): ${reasons.join('; ')}`,
    )
  }
}
