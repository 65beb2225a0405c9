/**
 * A master's executor: the thread that turns blocks into verified frames. Each block comes with the state
 * that it reads, such as its witness, or is proven on the local store (`local-prover.ts`).
 *
 * The executor's *head* is the last block that it has verified or was opened at. It keeps nothing on disk, so
 * it has nothing to recover after a restart or a long outage. The follower (the master's main thread)
 * supplies the chain to continue from. A request with `isTrial` only tests whether a block can be proven, and
 * does not move the head.
 */
import { refOf } from '#ethereum/chain/block/frame.ts'
import type { ChainConfig, Rules } from '#ethereum/chain/fork/rules.ts'
import { deriveBlock } from '#ethereum/evm/block/derive-block.ts'
import { deriveByProofs } from '#ethereum/evm/stateless/derive-by-proofs.ts'
import { deriveUnproven } from '#ethereum/evm/stateless/derive-unproven.ts'
import type { MissingState } from '#ethereum/evm/stateless/speculative-state.ts'
import { assert } from '#base/lib/assert.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { Logger } from '#base/io/logger.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import type { FlatFrame } from '#cluster/feed/codec/frame.ts'
import { unpackClaims } from '#ethereum/chain/proof/packed-claims.ts'
import type { Store } from '#store/store.ts'
import { Channel, type ChannelMailbox } from '#base/io/channel.ts'
import {
  compareFrames,
  toEncodedFrame,
  buildPayload,
  executeOrReject,
  provenFrame,
  createConfigParser,
} from './shared.ts'
import type { ExecutorMethods, DecodedInput, ExecutionInput, StoreObstacle } from './messages.ts'
import { HEAD_EVENT_EVERY_BLOCKS } from '#master/limits.ts'
import { type BlockChanges, LocalProver } from './local-prover.ts'
import type { SendersRequest } from './shared-senders.ts'
import { RecentChain } from './recent-chain.ts'

export interface ExecutorDeps {
  readonly compress: Compressor
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: MasterMetrics
  /** Asks another thread to recover a raw block's senders. */
  readonly recoverAhead?: (request: SendersRequest) => void
  /** Opens the local store for reading. */
  readonly openStore?: (() => OpenStore) | undefined
}

interface OpenStore {
  readonly store: Pick<Store, 'view'>
  close(): void
}

const NO_STORE = { reason: 'this master has none running (docs/operations/full-state.md#local-proving)' }
const STORE_CLOSED = { obstacle: 'unproven', reason: 'the store is not open' } as const

const WRONG_FLAT_STATE =
  'local store has a wrong or missing value; proved the block on its trie, which is slower. If this recurs, stop the master and delete local-store'

/**
 * Starts the executor, which serves the follower's requests from `mailbox` until the thread exits.
 */
export function createExecutor(mailbox: ChannelMailbox, deps: ExecutorDeps): void {
  const { clock, compress, metrics } = deps
  const configOf = createConfigParser()

  /** The chain and its config, from the first `open` request on. */
  let opened: { readonly config: ChainConfig; readonly chain: RecentChain } | undefined
  /** The prover on the local store, while that store is open. */
  let local: (Omit<OpenStore, 'store'> & { readonly prover: LocalProver }) | undefined
  /**
   * The last proven blocks, for a store that opens in the middle of a branch. The store applies a block only once a
   * head above it is published, which the master cannot do while it waits for the store to prove the next block.
   */
  const lastProven: BlockChanges[] = []

  const current = (): { readonly config: ChainConfig; readonly chain: RecentChain } => {
    assert(opened !== undefined, 'the executor is opened before any other request')
    return opened
  }

  const assertChild = ({ block }: Pick<ExecutionInput, 'block'>): void =>
    assert(block.header.parentHash === current().chain.head.hash, 'a block is proven on its parent')

  /**
   * Returns the config for a child of the head. A config that comes with the block replaces the current one.
   */
  const configFor = ({ block, chainConfig }: Pick<ExecutionInput, 'block' | 'chainConfig'>): ChainConfig => {
    const { chain } = current()
    assertChild({ block })
    if (chainConfig !== undefined) opened = { config: configOf(chainConfig), chain }
    return current().config
  }

  /** Encodes a verified frame, and makes its block the head. */
  const extend = (verified: FlatFrame) => {
    const frame = toEncodedFrame(verified, compress)
    current().chain.add(frame.block)

    lastProven.push({ block: { header: verified.block.header }, delta: verified.delta })
    if (lastProven.length > HEAD_EVENT_EVERY_BLOCKS) lastProven.shift()

    metrics.blocksProven.add(1, { source: verified.source })
    metrics.head.set(frame.block.number)
    return { frame }
  }

  /** Works like `extend`, and also records the execution in the metrics. */
  const extendExecuted = (verified: FlatFrame, startedMs: number) => {
    const result = extend(verified)
    metrics.blocksExecuted.add(1)
    metrics.blockExecutionDuration.observe((clock.nowMs() - startedMs) / 1_000)
    return result
  }

  new Channel<ExecutorMethods>(mailbox).serve({
    open(start) {
      const chain = new RecentChain(start.chain)
      opened = { config: configOf(start.chainConfig), chain }
      metrics.head.set(chain.head.number)
      return chain.head
    },

    execute(requested) {
      const startedMs = clock.nowMs()
      const { isTrial, chainConfig } = requested
      const config = isTrial && chainConfig !== undefined ? configOf(chainConfig) : configFor(requested)

      const outcome = executeOrReject<{ readonly missing: MissingState }>(
        requested,
        { config },
        (block, rules) => derive({ ...requested, block }, rules),
      )
      if (!('frame' in outcome)) return outcome
      if (isTrial) return { frame: toEncodedFrame(outcome.frame, compress) }

      local?.prover.remember(outcome.frame)
      return extendExecuted(outcome.frame, startedMs)
    },

    prove(requested) {
      const startedMs = clock.nowMs()
      if (local === undefined) return STORE_CLOSED

      const { prover } = local
      const outcome = executeOrReject<StoreObstacle>(
        requested,
        { config: configFor(requested), recoverAhead: deps.recoverAhead },
        (block, rules) => {
          const proof = prover.prove(block, rules, current().chain.head)

          // The store has the state twice: in flat tables, and in a trie on which the prover retries a failed
          // block.
          if ('frame' in proof && proof.isFlatStateWrong)
            deps.log.warn(WRONG_FLAT_STATE, { block: block.header.number })
          return proof
        },
      )
      if (!('frame' in outcome)) return outcome

      metrics.blocksProvenLocally.add(1)
      return extendExecuted(outcome.frame, startedMs)
    },

    accept(proven) {
      const frame = provenFrame(proven)
      if (proven.isTrial) return { frame: toEncodedFrame(frame, compress) }

      assertChild(proven)
      local?.prover.remember(frame)
      return extend(frame)
    },

    proveClaims({ claims, ...contents }) {
      assertChild(contents)
      if (local === undefined) return STORE_CLOSED

      const { header } = contents.block
      const proof = local.prover.proveClaims(unpackClaims(claims), header, current().chain.head)
      if ('obstacle' in proof) return proof
      if ('difference' in proof) return { rejection: { block: refOf(header), ...proof.difference } }

      metrics.blocksProvenLocally.add(1)
      return extend(provenFrame({ ...contents, ...proof }))
    },

    encode: (frame) => toEncodedFrame({ ...provenFrame(frame), level: frame.level }, compress),
    trieNodes: (request) => local?.prover.trieNodes(request) ?? STORE_CLOSED,

    checkStore() {
      if (local === undefined) {
        assert(deps.openStore !== undefined, 'a master with a local store can open it')
        const { store, ...rest } = deps.openStore()
        local = { prover: new LocalProver(store, compress), ...rest }
        for (const changes of lastProven) local.prover.remember(changes)
      }
      return local.prover.check(current().chain.head)
    },

    closeStore() {
      local?.close()
      local = undefined
      return undefined
    },

    payload: (feedFrame) =>
      buildPayload(feedFrame, {
        config: current().config,
        compress,
        execute: (block, rules) => local?.prover.reexecute(block, rules) ?? NO_STORE,
      }),

    compare: (frames) => compareFrames(frames, deps.compress),

    undoTo({ number }) {
      const { chain } = current()
      const from = chain.head.number
      chain.undoTo(number)

      metrics.blocksReverted.add(from - chain.head.number)
      metrics.head.set(chain.head.number)
      return chain.head
    },

    hashAt: ({ number }) => current().chain.hashAt(number),
  } satisfies ExecutorMethods)
}

/** Executes a block on the state that came with it. */
function derive({ block, witness, unprovenState, source }: DecodedInput, rules: Rules) {
  if (unprovenState !== undefined) {
    const outcome = deriveUnproven(block, rules, unprovenState)
    // Label the frame with the source `execute` if the state came from a replica. `deriveUnproven` labels
    // every frame `trace`, the source for a development node's state.
    return 'frame' in outcome && source === 'execute' ? { frame: { ...outcome.frame, source } } : outcome
  }

  assert(witness !== undefined, 'the executor receives each block with the state that it reads')

  // Take the state from Merkle proofs if it was fetched with `eth_getProof`, and otherwise from a full
  // witness.
  return source === 'bal' || source === 'proofs'
    ? deriveByProofs(block, rules, { ...witness, source })
    : deriveBlock(block, rules, witness)
}
