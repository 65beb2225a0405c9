/**
 * The stateful executor: executes blocks on the master's store and turns them into verified frames. It is the
 * store's only writer, and runs in its own thread in production.
 *
 * Each block is checked against its header before execution (hash, parent, roots of its lists) and after it
 * (gas, receipts, bloom, requests, blob gas, and the state root if the store has a trie). An invalid block is
 * rejected with the name of the mismatching field, and leaves the store unchanged.
 *
 * Verifying a block writes nothing. Its frame is returned at once, and the block is committed while the frame is
 * being published (`deferred-commit.ts`). After a crash the store may therefore be behind the feed or ahead of
 * it. The follower then applies the missing block from the feed, or undoes and re-executes the blocks whose
 * frames are not complete there, so the store does not need to keep frames.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { type Block, type Frame, refOf } from '#chain/block/frame.ts'
import { type GenesisSource, loadGenesis } from '#chain/fork/genesis.ts'
import type { Rules } from '#chain/fork/rules.ts'
import type { Header } from '#chain/header/header.ts'
import { headerFromRlp } from '#chain/header/header-rlp.ts'
import { type Difference, executionDifference } from '#chain/block/verify-block.ts'
import { checkBlock } from '#evm/block/check-block.ts'
import { executeBlock } from '#evm/block/execute-block.ts'
import type { MissingState } from '#evm/stateless/speculative-state.ts'
import { assert } from '#lib/assert.ts'
import { equalBytes, toHex } from '#lib/bytes.ts'
import type { Clock } from '#io/clock.ts'
import type { Compressor } from '#io/compress.ts'
import type { Logger } from '#io/logger.ts'
import type { Mailbox } from '#io/mailbox.ts'
import type { Snapshot } from '#store/snapshot.ts'
import type { Store } from '#store/store.ts'
import { type StagedTrie, stageTrie } from '#store/trie/staged-trie.ts'
import { DeferredCommit } from './deferred-commit.ts'
import {
  compareFrames,
  toEncodedFrame,
  buildPayload,
  checkFeedFrame,
  executeOrReject,
  provenFrame,
  createConfigParser,
} from './shared.ts'
import type { PayloadExtras } from './engine-payload.ts'
import { executeUnproven } from './execute-unproven.ts'
import {
  type ExecutorReply,
  type ExecutorRequest,
  type BlockRejection,
  type ExecutionResult,
  serveExecutor,
} from './messages.ts'
import type { PrefetchBlock } from './prefetch.ts'
import type { MasterMetrics } from '#master/metrics.ts'

/** The master's store can always undo at least this many blocks, finalized or not. */
const HISTORY_BLOCKS = 1_024
/** Rows of history, and of old blocks, pruned per block. It is more than a block adds, so that pruning keeps up. */
const PRUNED_ROWS_MAX = 20_000

export interface ExecutorDeps {
  readonly store: Store
  readonly genesis: GenesisSource
  readonly compress: Compressor
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: MasterMetrics
  readonly prefetch?: PrefetchBlock | undefined
}

const NO_STATE = { accounts: [], slots: [], codes: [] } as const

const NEEDS_PARENT = {
  kind: 'later',
  reason: 'its payload requires executing it, and its parent is not in the local store',
} as const

/**
 * Starts the stateful executor, which serves the follower's requests from `mailbox` until the thread exits.
 * Call `close` before closing the store: it commits the last block.
 */
export function createExecutor(
  mailbox: Mailbox<ExecutorReply, ExecutorRequest>,
  given: ExecutorDeps,
): { close(): void } {
  // Copied, because its config is updated with forks that the client scheduled after the file was written.
  const deps = { ...given, genesis: { ...given.genesis } }
  const configOf = createConfigParser()
  const { store, genesis, metrics } = deps
  let finalizedNumber = 0
  const deferred = new DeferredCommit(deps)
  /** Checks the state root of a child of the head, and schedules its commit. */
  const extend = (frame: Frame): ExecutionResult => {
    const proof = proveRoot(frame, store)
    if ('rejection' in proof) return proof
    const encoded = toEncodedFrame(frame, deps.compress)
    deferred.schedule(encoded.block, () => commit({ frame, ...proof }, store, finalizedNumber))
    metrics.blocksProven.add(1, { source: frame.source })
    metrics.head.set(encoded.block.number)
    return { frame: encoded }
  }
  const commitParentOf = ({ parentHash }: Header): void => {
    deferred.flush()
    assert(parentHash === headOf(store).hash, 'a block is proven on its parent')
  }
  serveExecutor(mailbox, {
    open({ identity, baseHeader }) {
      deferred.flush()
      // A store that exists is only checked against the identity.
      const state = store.identity() === undefined ? loadGenesis(genesis) : NO_STATE
      store.initialise(identity, { ...state, config: genesis.config, header: headerFromRlp(baseHeader) })
      return headOf(store)
    },
    execute(input) {
      const { chainConfig, unprovenState, senders = 'claimed', source = 'execute' } = input
      commitParentOf(input.block.header)
      const startedMs = deps.clock.nowMs()
      genesis.config = chainConfig === undefined ? given.genesis.config : configOf(chainConfig)
      const prefetching = { config: genesis.config, prefetch: deps.prefetch }
      const outcome = executeOrReject<{ readonly missing: MissingState }>(
        input,
        prefetching,
        (block, rules) =>
          withSnapshot(store, (snapshot) => {
            if (unprovenState === undefined) return verifyBlock(block, { rules, senders, source }, snapshot)
            const view = snapshot.stateAt(block.header.number - 1)
            const hasCode = (hash: Uint8Array): boolean => view.code(hash) !== undefined
            return executeUnproven(block, { rules, unprovenState, hasCode })
          }),
      )
      if (!('frame' in outcome)) return outcome
      const result = extend(outcome.frame)
      if ('rejection' in result) return result
      metrics.blocksExecuted.add(1)
      metrics.blockExecutionDuration.observe((deps.clock.nowMs() - startedMs) / 1_000)
      return result
    },
    accept({ before: _, ...proven }) {
      commitParentOf(proven.block.header)
      return extend(provenFrame(proven))
    },
    apply(named) {
      deferred.flush()
      const checked = checkFeedFrame(named, deps.compress)
      if ('reason' in checked) return checked
      const proof = proveRoot(checked.frame, store)
      if ('rejection' in proof) return { reason: `its state root is ${proof.rejection.computed}` }
      commit({ frame: checked.frame, ...proof }, store, finalizedNumber)
      metrics.blocksImported.add(1)
      metrics.head.set(named.block.number)
      return {}
    },
    payload: (named) =>
      buildPayload(named, {
        config: genesis.config,
        compress: deps.compress,
        execute(block) {
          if (block.header.parentHash === deferred.block()?.hash) deferred.flush()
          return reexecute(block, deps) ?? NEEDS_PARENT
        },
      }),
    compare: (frames) => compareFrames(frames, deps.compress),
    undoTo({ number }) {
      if (number < (deferred.block()?.number ?? 0)) {
        deferred.discard()
        metrics.blocksReverted.add(1)
      }
      while (headOf(store).number > number) {
        store.commit((writer) => void writer.undo())
        metrics.blocksReverted.add(1)
      }
      metrics.head.set(number)
      return deferred.block() ?? headOf(store)
    },
    hashAt({ number }) {
      const last = deferred.block()
      return last?.number === number ? last.hash : withSnapshot(store, (snapshot) => snapshot.hashAt(number))
    },
    flush() {
      deferred.flush()
      return undefined
    },
    finalize({ number }) {
      finalizedNumber = Math.max(finalizedNumber, number)
      return undefined
    },
  })
  return { close: () => deferred.tryFlush() }
}

/** Checks the state root after a child of the store's head, if the store has a trie. Writes nothing. */
function proveRoot(
  { block: { header }, delta }: Frame,
  store: Store,
): { readonly trie: StagedTrie | undefined } | { readonly rejection: BlockRejection } {
  const trie = withSnapshot(store, (snapshot) => stageTrie(snapshot, delta))
  if (trie === undefined || equalBytes(trie.root, header.stateRoot)) return { trie }
  const [expected, computed] = [toHex(header.stateRoot), toHex(trie.root)]
  return { rejection: { block: refOf(header), field: 'stateRoot', expected, computed } }
}

function commit(
  { frame, trie }: { readonly frame: Frame; readonly trie: StagedTrie | undefined },
  store: Store,
  finalizedNumber: number,
): void {
  const keepsBlocks = store.predatesRetention()
  store.commit((writer) => {
    writer.apply(frame, trie)
    const keepFrom = Math.min(frame.block.header.number - HISTORY_BLOCKS, finalizedNumber)
    if (keepFrom > 0) writer.pruneHistory(keepFrom, PRUNED_ROWS_MAX)
    if (keepFrom > 0 && !keepsBlocks) writer.pruneBlocks(keepFrom, PRUNED_ROWS_MAX)
  })
}

/** Executes a block on the store's head and checks it against its header. */
function verifyBlock(
  block: Block,
  { rules, ...origin }: Pick<Frame, 'senders' | 'source'> & { readonly rules: Rules },
  snapshot: Snapshot,
): { readonly frame: Frame } | { readonly difference: Difference } {
  const { head } = snapshot.heads
  const checked = checkBlock(block, rules, {
    parent: head,
    view: snapshot.stateAt(head.number),
    trie: snapshot.trieRows(),
  })
  if (checked.kind === 'different') return { difference: checked.difference }
  const frame: Frame = {
    block,
    receipts: checked.receipts,
    encodedReceipts: checked.encodedReceipts,
    delta: checked.delta,
    deltaHash: checked.deltaHash,
    ...origin,
    // The caller verifies the state root.
    level: snapshot.trieRows() === undefined ? 'receipts' : 'root',
  }
  return { frame }
}

/**
 * Re-executes a block to obtain the payload fields that its frame lacks. Returns undefined if the store does
 * not have the parent state.
 */
function reexecute(block: Block, { store, genesis }: ExecutorDeps): PayloadExtras | undefined {
  const { header } = block
  const rules = genesis.config.rulesAt(header.number, header.timestamp)
  return withSnapshot(store, (snapshot) => {
    const parent = header.number - 1
    if (snapshot.hashAt(parent) !== header.parentHash || parent < snapshot.historyFrom) return undefined
    const executed = executeBlock(block, rules, snapshot.stateAt(parent), {
      trie: snapshot.trieRows(parent),
    })
    if (executed.kind === 'rejected' || executionDifference(block, executed) !== undefined) return undefined
    return executed
  })
}

function headOf(store: Store): BlockRef {
  return withSnapshot(store, (snapshot) => snapshot.heads.head)
}

function withSnapshot<T>(store: Store, read: (snapshot: Snapshot) => T): T {
  const snapshot = store.snapshot()
  try {
    return read(snapshot)
  } finally {
    snapshot.release()
  }
}
