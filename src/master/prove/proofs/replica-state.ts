/**
 * Fills a gap from a replica: blocks whose parent state the node has pruned are executed on a replica's full
 * state. That state comes without proofs, so these frames have the level `receipts`: everything but the state
 * root is checked, and replicas serve no later state until they have checked that themselves. If a replica has a
 * trie, the gap is healed instead (gaps/healer.ts). A master waits some time for an unreachable replica, because
 * every replica would lose its synced state if the feed skipped the gap.
 */
import { blockOfFlat } from '#ethereum/chain/block/flat-block.ts'
import { encodeBlock } from '#ethereum/chain/block/block-rlp.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import { recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { type Exchange, openExchange } from '#cluster/net/exchange.ts'
import type { UnprovenState } from '#ethereum/evm/stateless/derive-unproven.ts'
import { decodePrestate } from '#ethereum/evm/stateless/prestate.ts'
import { Fault } from '#base/lib/fault.ts'
import { anySignal } from '#base/lib/abort.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Transport } from '#base/io/net/transport.ts'
import type { Random } from '#base/io/random.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchBlock } from '#master/client/fetch.ts'
import type { DecodedInput } from '#master/execute/messages.ts'
import { createStateRequester, type StateRequester } from '#cluster/link/codec/state-sync.ts'
import { attemptOf, PRUNED, type Prover } from '#master/prove/prover.ts'
import { accuseReplica } from '#cluster/link/accuse.ts'
import type { HealingFirst, ReadReplicaTrie } from './healing-first.ts'

const FILLING_GAP = "node has pruned the state for the next blocks; executing them on a replica's state"

/**
 * Fetches the state that a block reads from a replica. Resolves with undefined if no replica has the full
 * state.
 *
 * @throws Fault master/no-replica while an unreachable replica may still come back
 */
export type FetchReplicaState = (input: DecodedInput) => Promise<ReplicaState | undefined>

interface ReplicaState extends UnprovenState {
  /** Makes the replica that has supplied this state check its state root. */
  accuse(reason: string): Promise<boolean>
}

interface ReplicaProverDeps {
  readonly fetchReplicaState: FetchReplicaState
  readonly healingFirst?: Pick<HealingFirst, 'takes'> | undefined
  readonly log: Logger
}

/** Creates the prover that executes blocks on a replica's state. */
export function replicaProver(
  client: ExecutionClient,
  { fetchReplicaState, healingFirst, log }: ReplicaProverDeps,
): Prover {
  let lastNumber = Number.NEGATIVE_INFINITY
  return {
    source: 'execute',
    basis: 'replica',
    async fetch(hash, contents) {
      const block = contents ? blockOfFlat(contents.block) : await fetchBlock(client, hash)
      return block && { block, source: 'execute' }
    },

    async prove(input, executor) {
      const { number, parentHash } = (input.block as Block).header
      const isFirstOfGap = number > lastNumber + 1
      if (isFirstOfGap && (await healingFirst?.takes({ number: number - 1, hash: parentHash }))) return PRUNED

      const block = withRecoveredSenders(input.block as Block)
      const fetched = await fetchReplicaState({ ...input, block })
      if (fetched === undefined) return PRUNED

      if (isFirstOfGap) log.warn(FILLING_GAP, { block: number })
      lastNumber = number

      const { accuse, ...unprovenState } = fetched
      const outcome = await executor.request('execute', { ...input, block, unprovenState })
      if (!('missing' in outcome)) {
        const attempt = attemptOf(outcome)
        if (attempt.kind === 'mismatch') await accuse(`block ${number} fails on this replica's state`)
        return attempt
      }
      throw new Fault(
        'master/no-replica',
        'a replica returned incomplete state for a block: check that it runs the same release as this master',
      )
    },
  }
}

/**
 * Recovers the senders from the signatures, because no state root will verify the ones that the node reports.
 *
 * @throws Fault master/client-bad-response
 */
function withRecoveredSenders(block: Block): Block {
  const senders = block.transactions.flatMap((transaction) => recoverSender(transaction) ?? [])
  if (senders.length === block.transactions.length) return { ...block, senders }
  throw new Fault(
    'master/client-bad-response',
    `a transaction of block ${block.header.number} has no valid signature`,
  )
}

interface CallDeps {
  readonly transport: Transport
  readonly clock: Clock
  readonly random: Random
}

export interface ReplicasOptions {
  readonly id: string
  readonly secret: string | undefined
  /** The link addresses of the replicas to read from. */
  readonly stateFrom: readonly string[]
  /** Discovers the link addresses of replicas through gossip. Used if `stateFrom` is empty. */
  readonly findStateServers?: (() => Promise<readonly string[]>) | undefined
  /** How long a block waits for an unreachable replica (`--state-timeout`). */
  readonly stateWaitMs: number
}

/**
 * Creates a function that fetches the state that a block reads from the first replica that has it. Returns
 * undefined if there is no source of replica addresses. Aborting the signal cancels requests in flight.
 */
export function createReplicaStateFetcher(
  options: ReplicasOptions,
  deps: CallDeps,
  signal: AbortSignal,
): FetchReplicaState | undefined {
  if (options.stateFrom.length === 0 && options.findStateServers === undefined) return undefined

  const call = createReplicaCaller(options, deps, signal)
  /** The block that is waiting for a replica, and its deadline. */
  let waiting: { readonly number: number; readonly untilMs: number } | undefined

  return async ({ block, chainConfig = '' }) => {
    const { found, reasons } = await call(async (request, address) => {
      const { senders } = block
      const { rows } = await request('prestate', { rlp: encodeBlock(block), senders, chainConfig })
      if (rows.length === 0) return undefined

      const caller = { address, role: 'master', name: options.id, secret: options.secret } as const
      const accuse = (reason: string) => accuseReplica({ ...caller, reason }, deps, signal)
      return { ...decodePrestate(rows), accuse }
    })
    if (found !== undefined) return found

    // Make the block wait until its deadline if a replica has failed, because that replica may have the
    // state.
    const { number } = block.header
    if (waiting?.number !== number) waiting = { number, untilMs: deps.clock.nowMs() + options.stateWaitMs }
    if (reasons.length === 0 || deps.clock.nowMs() >= waiting.untilMs) return undefined
    throw new Fault(
      'master/no-replica',
      `block ${number} is waiting for state from a replica (--state-timeout): ${reasons.join('; ')}`,
    )
  }
}

/** Creates a function that reads from the first replica with a trie. Aborting the signal cancels requests in flight. */
export function createReplicaTrieReader(
  options: ReplicasOptions,
  deps: CallDeps,
  signal: AbortSignal,
): ReadReplicaTrie {
  const call = createReplicaCaller(options, deps, signal)
  return async (wanted) => {
    const { found, reasons } = await call(async (request) => {
      const response = await request('trieNodes', { feedHead: undefined, ...wanted })
      return response.root.length === 0 ? undefined : response
    })
    if (found !== undefined || reasons.length === 0) return found
    throw new Fault('master/no-replica', `no replica has served its trie: ${reasons.join('; ')}`)
  }
}

/**
 * Creates a function that tries one replica after another until `read` has a result. The function returns
 * that result, and the error messages of the replicas that have failed.
 */
function createReplicaCaller(
  { id: name, secret, stateFrom, findStateServers }: ReplicasOptions,
  deps: CallDeps,
  signal: AbortSignal,
) {
  /** The replica that returned the last result. It is tried first, because it has the preceding blocks. */
  let last: string | undefined
  /**
   * The replicas that are not dialled for now, because the last dial has failed. Healing a gap takes dozens
   * of calls in a row, which must not each wait for the same timeout.
   */
  const unreachable = new Map<string, { readonly error: unknown; readonly untilMs: number }>()

  const connect = async (address: string, replicas: number, done: AbortSignal): Promise<Exchange> => {
    const startedMs = deps.clock.nowMs()
    for (const [other, { untilMs }] of unreachable) if (untilMs <= startedMs) unreachable.delete(other)
    const failure = unreachable.get(address)
    if (failure !== undefined) throw failure.error

    try {
      return await openExchange({ address, role: 'master', name, secret }, deps, anySignal(signal, done))
    } catch (error) {
      const nowMs = deps.clock.nowMs()
      // Back off for the duration of this dial times the number of replicas. That is long enough to dial all
      // others, even if each of them fails as slowly.
      unreachable.set(address, { error, untilMs: nowMs + replicas * (nowMs - startedMs) })
      throw error
    }
  }

  return async <T>(read: (request: StateRequester, address: string) => Promise<T | undefined>) => {
    const reasons: string[] = []
    const addresses = stateFrom.length > 0 ? stateFrom : ((await findStateServers?.()) ?? [])

    const lastFirst = addresses.toSorted((a, b) => Number(b === last) - Number(a === last))
    for (const address of lastFirst) {
      const done = new AbortController()
      try {
        const exchange = await connect(address, addresses.length, done.signal)
        const found = await read(createStateRequester(exchange), address)
        if (found === undefined) continue
        last = address
        return { found, reasons }
      } catch (error) {
        if (!(error instanceof Fault)) throw error
        reasons.push(error.message)
      } finally {
        done.abort()
      }
    }
    return { found: undefined, reasons }
  }
}
