/**
 * Fills a gap: blocks whose state the client has forgotten are executed on the whole state of a replica. A replica has
 * no trie, so their frames have the level `receipts`. Without this the feed would skip the gap, and every replica
 * would lose its copy. So a master waits some time for a replica that is away.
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
 * What a block reads. Undefined if no replica has the whole state.
 * @throws Fault master/no-replica while one may still come
 */
export type AskReplicas = (asked: ToExecute, revision: number) => Promise<Told | undefined>

export interface GapParts {
  readonly client: ExecutionClient
  readonly askReplicas: AskReplicas
  /** Of the feed, as this master has read it. */
  readonly revision: () => number
  readonly log: Logger
}

export function fillingGaps(way: Way, { client, askReplicas, revision, log }: GapParts): Way {
  const gap = logTrouble(log, {
    says: "the client has forgotten the state of the next blocks: they are executed on a replica's",
    over: "blocks are executed on the client's state again",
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
        'a replica gave too little state for a block: are the releases the same?',
      )
    },
  }
}

/** No state root proves the senders that the client claims. @throws Fault master/client-garbled */
function withSigners(block: Block): Block {
  const senders = block.transactions.flatMap((transaction) => recoverSender(transaction) ?? [])
  if (senders.length === block.transactions.length) return { ...block, senders }
  throw new Fault(
    'master/client-garbled',
    `a transaction of block ${block.header.number} has no valid signature`,
  )
}

export interface ReplicasOptions {
  readonly id: string
  readonly secret: string | undefined
  readonly stateFrom: readonly string[]
  /** Link addresses from the overlay, for an empty `stateFrom`. */
  readonly findGivers?: (() => Promise<readonly string[]>) | undefined
  readonly stateWaitMs: number
}

/** Undefined if there is no source of addresses. The signal ends requests under way. */
export function askingReplicas(
  { id: name, secret, stateFrom, findGivers, stateWaitMs }: ReplicasOptions,
  parts: { readonly transport: Transport; readonly clock: Clock; readonly random: Random },
  signal: AbortSignal,
): AskReplicas | undefined {
  const find = stateFrom.length > 0 ? async () => stateFrom : findGivers
  if (find === undefined) return undefined
  /** The replica that answered last is asked first, because it knows the preceding blocks. */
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
      `block ${number} waits for the state of a replica (--state-timeout): ${reasons.join('; ')}`,
    )
  }
}
