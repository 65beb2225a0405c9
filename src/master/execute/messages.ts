/**
 * The messages between follower and executor: plain values that survive a structured clone between threads. Every request has an id and exactly
 * one reply, and the executor answers in order.
 */
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import type { Block, Level } from '#chain/block/frame.ts'
import type { Told } from '#evm/stateless/derive-by-word.ts'
import type { Proofs } from '#evm/stateless/derive-by-proofs.ts'
import type { MissingState } from '#evm/stateless/guessed-state.ts'
import { assert } from '#lib/assert.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { Hex } from '#lib/bytes.ts'
import type { Mailbox } from '#io/mailbox.ts'
import type { FramePart } from '#feed/records/records.ts'
import type { StoreIdentity } from '#store/identity.ts'
import type { EngineCall } from './engine-payload.ts'
import type { DeltaDifference } from '#chain/delta/delta-difference.ts'

/** A frame ready for the feed: encoded by the executor, so that the follower never holds its parts apart. */
export interface EncodedFrame {
  readonly block: BlockRef
  readonly parent: BlockHash
  readonly bytes: Uint8Array
  readonly deltaHash: Hex
  readonly level: Level
}

/** A frame as it stands on the feed: its bytes, joined, and the facts in its records. */
export type FeedFrame = Omit<FramePart, 'kind' | 'index' | 'count'>

/**
 * A block that does not match its header: `field` is the header's, values are hex or decimal text. Two fields
 * say nothing about the block: `witness` names what its witness lacks, and `fork` a fork that is too old for
 * witnesses.
 */
export interface Refusal {
  readonly block: BlockRef
  readonly field: string
  readonly expected: string
  readonly computed: string
}

export interface ToExecute {
  readonly block: Block
  /** If unset, the senders came with the block, and its execution proves them. */
  readonly senders?: 'recovered'
  readonly source?: 'file' | 'bal' | 'proofs' | 'trace' | 'execute'
  /** For an executor without a store, which has no other state. From sources `bal` and `proofs` it need not be whole. */
  readonly witness?: Proofs
  /** The same from source `trace`, or from a replica (source `execute`). */
  readonly told?: Told
  /** As in {@link LivingStart}, if the client's rules may have changed since. */
  readonly chainConfig?: string
  /**
   * If the local state or the witness does not fit the block, the client is asked for its state. So a refusal
   * is not an error yet.
   */
  readonly mayBeTold?: true
}

export type Executed = { readonly frame: EncodedFrame } | { readonly refusal: Refusal }

/** Where an executor without a store begins, and begins again. */
export interface LivingStart {
  /** `config` of the chain's genesis in geth's format, as JSON text. */
  readonly chainConfig: string
  /** The newest blocks of the cluster's chain in ascending order. The last is the head. */
  readonly chain: readonly BlockRef[]
}

export type PayloadAnswer =
  | ({ readonly kind: 'payload' } & EngineCall)
  | { readonly kind: 'never' | 'later'; readonly why: string }

/** Request kind → its values and its answer. */
interface Exchanges {
  /** Initialises an empty store, or checks that the store is of this chain. `baseHeader` is RLP. */
  open: { ask: { identity: StoreIdentity; baseHeader: Uint8Array; living?: LivingStart }; answer: BlockRef }
  /** `missing`: the block is to be asked for again, with this state too. Only from sources `bal`, `proofs` and `trace`. */
  execute: { ask: ToExecute; answer: Executed | { missing: MissingState } }
  /** Takes a block that another master has proven, on top of the head; `why` it was not taken. */
  apply: { ask: FeedFrame; answer: { why?: string } }
  /**
   * The Engine API's call that gives this block to a client. `later`: the local store must have its parent
   * first.
   */
  payload: { ask: FeedFrame; answer: PayloadAnswer }
  /** The first key in which two frames of one block differ; undefined if one cannot be read. */
  compare: { ask: readonly [FeedFrame, FeedFrame]; answer: DeltaDifference | undefined }
  /** Undoes down to `number`, which becomes the head. */
  undoTo: { ask: { number: number }; answer: BlockRef }
  /** The local chain's block at `number`. */
  hashAt: { ask: { number: number }; answer: BlockHash | undefined }
  /** The client's finalized block. History below it is dropped over time. */
  finalize: { ask: { number: number }; answer: undefined }
}
type Kind = keyof Exchanges

export type ExecutorRequest = { [K in Kind]: { id: number; kind: K; ask: Exchanges[K]['ask'] } }[Kind]
export type ExecutorReply =
  | { readonly id: number; readonly answer: unknown }
  | {
      readonly id: number
      readonly failed: {
        readonly code: string | undefined
        readonly message: string
        readonly detail: object
      }
    }

export type ExecutorHandlers = {
  [K in Kind]: (ask: Exchanges[K]['ask']) => Exchanges[K]['answer']
}

/** The follower's side. A failure of the executor rejects with the same Fault. */
export interface ExecutorDoor {
  ask<K extends Kind>(kind: K, ask: Exchanges[K]['ask']): Promise<Exchanges[K]['answer']>
  /** Rejects all waiting and later requests, because the executor may end before it answers. */
  close(): void
}

/** Executes a block that comes with all that it needs. */
export async function executeWhole(asked: ToExecute, executor: ExecutorDoor): Promise<Executed> {
  const outcome = await executor.ask('execute', asked)
  assert(!('missing' in outcome), 'only a block that comes with proofs is asked for again')
  return outcome
}

export function openExecutorDoor(mailbox: Mailbox<ExecutorRequest, ExecutorReply>): ExecutorDoor {
  const pending = new Map<number, { settle(answer: unknown): void; fail(thrown: unknown): void }>()
  const closed = new Fault('scope/closed', 'the executor is not asked any more')
  let isClosed = false
  let lastId = 0
  mailbox.onMessage((reply) => {
    const asked = pending.get(reply.id)
    pending.delete(reply.id)
    if ('answer' in reply) asked?.settle(reply.answer)
    else asked?.fail(revive(reply.failed))
  })
  return {
    ask<K extends Kind>(kind: K, ask: Exchanges[K]['ask']) {
      if (isClosed) return Promise.reject(closed)
      const { promise, resolve, reject } = Promise.withResolvers<Exchanges[K]['answer']>()
      pending.set(++lastId, { settle: resolve as (answer: unknown) => void, fail: reject })
      mailbox.post({ id: lastId, kind, ask } as ExecutorRequest)
      return promise
    },
    close() {
      isClosed = true
      for (const { fail } of pending.values()) fail(closed)
      pending.clear()
    },
  }
}

/** The executor's side: one request at a time, in order. */
export function serveExecutor(
  mailbox: Mailbox<ExecutorReply, ExecutorRequest>,
  handlers: ExecutorHandlers,
): void {
  mailbox.onMessage(({ id, kind, ask }) => {
    try {
      mailbox.post({ id, answer: handlers[kind](ask as never) })
    } catch (thrown) {
      const detail = thrown instanceof Fault ? thrown.detail : {}
      mailbox.post({ id, failed: { code: faultCode(thrown), message: messageOf(thrown), detail } })
    }
  })
}

function revive(failed: { code: string | undefined; message: string; detail: object }): Error {
  if (failed.code === undefined) return new Error(failed.message) // a bug there is a bug here
  return new Fault(failed.code, failed.message, failed.detail as Record<string, unknown>)
}
