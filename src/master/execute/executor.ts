/**
 * The stateful executor: executes blocks on the master's store and turns them into verified frames. It is the
 * store's only writer, and runs in its own thread in production.
 *
 * Each block is checked against its header before execution (hash, parent, roots of its lists) and after it
 * (gas, receipts, bloom, requests, blob gas). An invalid block is rejected with the name of the mismatching
 * field, and leaves the store unchanged.
 *
 * A block is committed before its frame is published. After a crash the follower undoes and re-executes the
 * blocks whose frames are not complete on the feed, so the store does not need to keep frames.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { type Block, type Frame, refOf } from '#chain/block/frame.ts'
import type { Genesis } from '#chain/fork/genesis.ts'
import { headerFromRlp } from '#chain/header/header-rlp.ts'
import { executionDifference } from '#chain/block/verify-block.ts'
import { checkBlock } from '#evm/block/check-block.ts'
import { executeBlock } from '#evm/block/execute-block.ts'
import { Fault } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Compress } from '#io/compress.ts'
import type { Logger } from '#io/logger.ts'
import type { Mailbox } from '#io/mailbox.ts'
import type { Snapshot } from '#store/snapshot.ts'
import type { Store } from '#store/store.ts'
import { compareFrames, encodedFrame, payloadOf, provenFrame, refuse, rememberConfig } from './answers.ts'
import type { OutsideFrame } from './engine-payload.ts'
import { executeTold } from './execute-told.ts'
import { type ExecutorReply, type ExecutorRequest, type Refusal, serveExecutor } from './messages.ts'
import type { MasterMetrics } from '#master/metrics.ts'

/** The master's store can always undo at least this many blocks, finalized or not. */
const HISTORY_BLOCKS = 1_024
/** History rows pruned per block. It is more than a block adds, so that pruning keeps up. */
const PRUNED_ROWS_MAX = 20_000

export interface ExecutorCollaborators {
  readonly store: Store
  readonly genesis: Genesis
  readonly compress: Compress
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: MasterMetrics
}

/** The default: blocks come from a client, including their senders. */
const CLAIMED = { senders: 'claimed', source: 'execute' } as const

const NEEDS_PARENT = {
  kind: 'later',
  why: 'its payload requires executing it, and its parent is not in the local store',
} as const

/**
 * Starts the stateful executor, which serves the follower's requests from `mailbox` until the thread exits.
 */
export function createExecutor(
  mailbox: Mailbox<ExecutorReply, ExecutorRequest>,
  given: ExecutorCollaborators,
): void {
  // Copied, because its config is updated with forks that the client scheduled after the file was written.
  const parts = { ...given, genesis: { ...given.genesis } }
  const configOf = rememberConfig()
  const { store, genesis, metrics } = parts
  let finalNumber = 0
  serveExecutor(mailbox, {
    open({ identity, baseHeader }) {
      store.initialise(identity, { ...genesis, header: headerFromRlp(baseHeader) })
      return headOf(store)
    },
    execute({ block, told, mayBeTold, chainConfig, ...more }) {
      genesis.config = chainConfig === undefined ? given.genesis.config : configOf(chainConfig)
      const startedMs = parts.clock.nowMs()
      const outcome =
        told === undefined
          ? prove(block, { ...CLAIMED, ...more }, parts)
          : reading(store, (snapshot) => {
              const { number, timestamp } = block.header
              const view = snapshot.stateAt(number - 1)
              const hasCode = (hash: Uint8Array): boolean => view.code(hash) !== undefined
              return executeTold(block, { rules: genesis.config.rulesAt(number, timestamp), told, hasCode })
            })
      if ('missing' in outcome) return outcome
      if ('refusal' in outcome && mayBeTold) return outcome
      if ('refusal' in outcome) return refuse(outcome.refusal, parts)
      const { frame } = outcome
      const unproven = commit(frame, store, finalNumber)
      if (unproven !== undefined) return refuse(unproven, parts)
      metrics.blocksExecuted.add(1)
      metrics.head.set(block.header.number)
      metrics.blockExecutionDuration.observe((parts.clock.nowMs() - startedMs) / 1_000)
      return { frame: encodedFrame(frame, parts.compress) }
    },
    apply(named) {
      const taken = provenFrame(named, parts.compress)
      if ('why' in taken) return taken
      const unproven = commit(taken.frame, store, finalNumber)
      if (unproven !== undefined) return { why: `its state root is ${unproven.computed}` }
      metrics.blocksImported.add(1)
      metrics.head.set(named.block.number)
      return {}
    },
    payload: (named) =>
      payloadOf(named, {
        ...{ config: genesis.config, compress: parts.compress, unknown: NEEDS_PARENT },
        execute: (block) => executeAgain(block, parts),
      }),
    compare: (frames) => compareFrames(frames, parts.compress),
    undoTo({ number }) {
      while (headOf(store).number > number) {
        store.commit((writer) => void writer.undo())
        metrics.blocksReverted.add(1)
      }
      metrics.head.set(number)
      return headOf(store)
    },
    hashAt: ({ number }) => reading(store, (snapshot) => snapshot.hashAt(number)),
    finalize({ number }) {
      finalNumber = Math.max(finalNumber, number)
      return undefined
    },
  })
}

/** Commits a frame to the store, or returns a rejection if the state root does not match. */
function commit(frame: Frame, store: Store, finalNumber: number): Refusal | undefined {
  const { header } = frame.block
  try {
    store.commit((writer) => {
      writer.apply(frame)
      const keepFrom = Math.min(header.number - HISTORY_BLOCKS, finalNumber)
      if (keepFrom > 0) writer.pruneHistory(keepFrom, PRUNED_ROWS_MAX)
    })
    return undefined
  } catch (thrown) {
    if (!(thrown instanceof Fault) || thrown.code !== 'store/state-root') throw thrown
    const { expected, computed } = thrown.detail
    return {
      block: refOf(header),
      field: 'stateRoot',
      expected: String(expected),
      computed: String(computed),
    }
  }
}

/**
 * Executes a block on the store's head and checks it against its header. An invalid block is a normal result;
 * an exception means a bug or a corrupt store.
 */
function prove(
  block: Block,
  told: Pick<Frame, 'senders' | 'source'>,
  { store, genesis }: ExecutorCollaborators,
): { frame: Frame } | { refusal: Refusal } {
  const { header } = block
  return reading(store, (snapshot) => {
    const { head } = snapshot.heads
    const checked = checkBlock(block, genesis.config.rulesAt(header.number, header.timestamp), {
      parent: head,
      view: snapshot.stateAt(head.number),
      trie: snapshot.trieRows(),
    })
    if (checked.kind === 'different') return { refusal: { block: refOf(header), ...checked.difference } }
    const frame: Frame = {
      block,
      receipts: checked.receipts,
      delta: checked.delta,
      deltaHash: checked.deltaHash,
      ...told,
      // The state root is verified when the frame is committed.
      level: snapshot.trieRows() === undefined ? 'receipts' : 'root',
    }
    return { frame }
  })
}

/**
 * Re-executes a block to obtain the payload fields that its frame lacks. Returns undefined if the store does
 * not have the parent state.
 */
function executeAgain(block: Block, { store, genesis }: ExecutorCollaborators): OutsideFrame | undefined {
  const { header } = block
  const rules = genesis.config.rulesAt(header.number, header.timestamp)
  return reading(store, (snapshot) => {
    const parent = header.number - 1
    if (snapshot.hashAt(parent) !== header.parentHash || parent < snapshot.historyFrom) return undefined
    const executed = executeBlock(block, rules, snapshot.stateAt(parent), {
      trie: snapshot.trieRows(parent),
    })
    if (executed.kind === 'refused' || executionDifference(block, executed) !== undefined) return undefined
    return executed
  })
}

function headOf(store: Store): BlockRef {
  return reading(store, (snapshot) => snapshot.heads.head)
}

function reading<T>(store: Store, read: (snapshot: Snapshot) => T): T {
  const snapshot = store.snapshot()
  try {
    return read(snapshot)
  } finally {
    snapshot.release()
  }
}
