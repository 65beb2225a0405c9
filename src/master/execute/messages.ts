/**
 * The protocol between the follower and the executor thread. Messages are plain values that survive a
 * structured clone. Each request has an id and exactly one reply, and the executor replies in order.
 */
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import type { RawBlock } from '#chain/block/block-rlp.ts'
import type { Block, Frame, Level } from '#chain/block/frame.ts'
import type { UnprovenState } from '#evm/stateless/derive-unproven.ts'
import type { Proofs } from '#evm/stateless/derive-by-proofs.ts'
import type { MissingState } from '#evm/stateless/speculative-state.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { Hex } from '#lib/bytes.ts'
import type { Mailbox } from '#io/mailbox.ts'
import type { FramePart } from '#feed/records/records.ts'
import type { EngineCall } from './engine-payload.ts'
import type { DeltaDifference } from '#chain/delta/delta-difference.ts'

/** A frame ready for the feed. The executor encodes it, so the follower never handles the decoded form. */
export interface EncodedFrame {
  readonly block: BlockRef
  readonly parent: BlockHash
  readonly bytes: Uint8Array
  readonly deltaHash: Hex
  readonly level: Level
  /** About how many rows a replica writes to apply it. */
  readonly rows: number
}

/** A frame as read from the feed: its reassembled bytes and the metadata of its records. */
export type FeedFrame = Omit<FramePart, 'kind' | 'index' | 'count'>

/**
 * Why execution has not reproduced a block. `field` names the mismatching header field, and the values are hex or
 * decimal text. `witness` reports state that the witness lacks, and `execution` an error that was thrown.
 */
export interface BlockRejection {
  readonly block: BlockRef
  readonly field: string
  readonly expected: string
  readonly computed: string
  /** Set if execution lacked some of its input, so that the failure says nothing about the block or the rules. */
  readonly isInconclusive?: true
  /** The delta that execution has produced, if only its state root is wrong or could not be computed. */
  readonly deltaHash?: Hex
}

export interface ExecutionInput {
  readonly block: Block | RawBlock
  readonly source?: 'bal' | 'proofs' | 'trace' | 'execute'
  /** The parent state. It may be incomplete if `source` is `bal` or `proofs`. */
  readonly witness?: Proofs
  /** The parent state without proofs, from a dev node (source `trace`) or a replica (source `execute`). */
  readonly unprovenState?: UnprovenState
  /** The current chain config as in {@link ExecutorStart}, if it may have changed since the start. */
  readonly chainConfig?: string
  /** Set if the rules are not trusted. The frame is then marked, and must prove its state root. */
  readonly withoutRules?: { readonly clientJson: Frame['clientJson'] }
}

/** A block whose parts have been proven without executing it. */
export type ProvenBlock = Omit<Frame, 'deltaHash' | 'level'>

export type DecodedInput = Omit<ExecutionInput, 'block'> & { readonly block: Block }

export type ExecutionResult = { readonly frame: EncodedFrame } | { readonly rejection: BlockRejection }

/**
 * Why the local store cannot be used:
 * - `unproven`: it is not open, or has no verified trie.
 * - `distant`: it lacks the state of the master's head.
 * - `block`: it cannot help with this block.
 * - `error`: reading it has failed.
 */
export interface StoreObstacle {
  readonly obstacle: 'unproven' | 'distant' | 'block' | 'error'
  readonly reason: string
}

/** The starting point of the executor, each time it is opened. */
export interface ExecutorStart {
  /** `config` of the chain's genesis in geth's format, as JSON text. */
  readonly chainConfig: string
  /** The newest blocks of the cluster's chain in ascending order. The last is the head. */
  readonly chain: readonly BlockRef[]
}

export type PayloadResult = EngineCall | { readonly reason: string }

/** The parameters and the result of each kind of request. */
interface ExecutorMethods {
  /** Sets the chain to continue from, and returns its head. */
  open: { params: ExecutorStart; result: BlockRef }
  /** Executes a block on the local store. */
  prove: { params: ExecutionInput; result: ExecutionResult | StoreObstacle }
  /** Opens the store if it is not open, and returns why the head's child could not be proven on it. */
  checkStore: { params: undefined; result: StoreObstacle | undefined }
  closeStore: { params: undefined; result: undefined }
  /**
   * Executes a block. `missing` means: send it again with this state added. Only sources `bal`, `proofs` and
   * `trace` cause it.
   */
  execute: { params: ExecutionInput; result: ExecutionResult | { missing: MissingState } }
  /** Makes a proven child of the head the new head. */
  accept: { params: ProvenBlock; result: ExecutionResult }
  /** Builds the Engine API call that sends this block to a node, or returns why it cannot. */
  payload: { params: FeedFrame; result: PayloadResult }
  /** Finds the first key in which two frames of one block differ. Undefined if either cannot be decoded. */
  compare: { params: readonly [FeedFrame, FeedFrame]; result: DeltaDifference | undefined }
  /** Undoes blocks down to `number`, which becomes the head. */
  undoTo: { params: { number: number }; result: BlockRef }
  /** Returns the hash of the local block at `number`. */
  hashAt: { params: { number: number }; result: BlockHash | undefined }
}
type Kind = keyof ExecutorMethods

export type ExecutorRequest = {
  [K in Kind]: { id: number; kind: K; params: ExecutorMethods[K]['params'] }
}[Kind]
export type ExecutorReply =
  | { readonly id: number; readonly result: unknown }
  | {
      readonly id: number
      readonly failed: {
        readonly code: string | undefined
        readonly message: string
        readonly detail: object
      }
    }

type ExecutorHandlers = {
  [K in Kind]: (params: ExecutorMethods[K]['params']) => ExecutorMethods[K]['result']
}

/**
 * The follower's handle to the executor. If the executor throws a Fault, the request rejects with the same
 * Fault.
 */
export interface ExecutorClient {
  request<K extends Kind>(
    kind: K,
    params: ExecutorMethods[K]['params'],
  ): Promise<ExecutorMethods[K]['result']>
  /** Rejects all pending and future requests, because the executor may exit before it replies. */
  close(): void
}

/**
 * Creates the follower's handle to an executor, which sends requests over `mailbox` and matches replies by
 * id.
 */
export function createExecutorClient(mailbox: Mailbox<ExecutorRequest, ExecutorReply>): ExecutorClient {
  const pending = new Map<number, { settle(result: unknown): void; fail(error: unknown): void }>()
  const closed = new Fault('scope/closed', 'the executor client is closed')
  let isClosed = false
  let lastId = 0
  mailbox.onMessage((reply) => {
    const entry = pending.get(reply.id)
    pending.delete(reply.id)
    if ('result' in reply) entry?.settle(reply.result)
    else entry?.fail(deserializeError(reply.failed))
  })
  return {
    request<K extends Kind>(kind: K, params: ExecutorMethods[K]['params']) {
      if (isClosed) return Promise.reject(closed)
      const { promise, resolve, reject } = Promise.withResolvers<ExecutorMethods[K]['result']>()
      pending.set(++lastId, { settle: resolve as (result: unknown) => void, fail: reject })
      mailbox.post({ id: lastId, kind, params } as ExecutorRequest)
      return promise
    },
    close() {
      isClosed = true
      for (const { fail } of pending.values()) fail(closed)
      pending.clear()
    },
  }
}

/** Serves executor requests from `mailbox`, one at a time and in order. */
export function serveExecutor(
  mailbox: Mailbox<ExecutorReply, ExecutorRequest>,
  handlers: ExecutorHandlers,
): void {
  mailbox.onMessage(({ id, kind, params }) => {
    try {
      mailbox.post({ id, result: handlers[kind](params as never) })
    } catch (error) {
      const detail = error instanceof Fault ? error.detail : {}
      mailbox.post({ id, failed: { code: faultCode(error), message: messageOf(error), detail } })
    }
  })
}

function deserializeError(failed: { code: string | undefined; message: string; detail: object }): Error {
  if (failed.code === undefined) return new Error(failed.message) // a bug in the executor stays a bug in the follower
  return new Fault(failed.code, failed.message, failed.detail as Record<string, unknown>)
}
