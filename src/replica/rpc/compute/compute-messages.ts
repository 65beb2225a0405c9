/**
 * Messages between answer threads, the queue of heavy calls and the compute threads of one replica. A call
 * travels with the head of its body, so that it is answered in the same view wherever it runs.
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import type { ClientKey } from '#lib/fairness/room.ts'
import type { AnswerItem } from '#rpc/answer.ts'
import { utf8 } from '#lib/bytes.ts'
import type { Call } from '#rpc/envelope.ts'
import type { Need, Supplied } from '#replica/rpc/state-fetch/need.ts'
import type { Cursor, Paging } from '#replica/rpc/view/result-page.ts'

/** A call that was set aside. With `paging` its result may come in pages. */
export type HeavyCall = Call & { readonly paging?: Paging }

/** The outcome of a call that was set aside. */
export type AsideOutcome =
  /** With `next` the item is a page, and more follow. With `spool` the result is in that file. */
  | { readonly kind: 'answered'; readonly item: AnswerItem; readonly next?: Cursor; readonly spool?: string }
  /** It asks for this block, which is announced and not served yet. */
  | { readonly kind: 'tooLow'; readonly number: number }
  /** Its head was reorganised away meanwhile. */
  | { readonly kind: 'notHeld' }
  /** Too many wait already, or it has waited too long. */
  | { readonly kind: 'full' }
  /** The thread that ran it ended, twice. */
  | { readonly kind: 'failed' }

/** From this length on, the compute thread encodes a text as bytes, because it has time to spare. */
const LONG_TEXT_CHARACTERS = 16_384

/** A long text as bytes. They reach the client without a further copy, and an answer thread spends no time on them. */
export function withLongBytes(item: AnswerItem): AnswerItem {
  return item.kind === 'answered' && item.json.length >= LONG_TEXT_CHARACTERS
    ? { kind: 'encoded', parts: [utf8(item.json)] }
    : item
}

/** The memory of an outcome that only this thread reads. It goes to the next thread without a copy. */
export function buffersOf(outcome: AsideOutcome): readonly ArrayBuffer[] {
  if (outcome.kind !== 'answered' || outcome.item.kind !== 'encoded') return []
  const arrays = outcome.item.parts.filter((part) => typeof part !== 'string')
  return [...new Set(arrays.map(({ buffer }) => buffer as ArrayBuffer))]
}

/** From an answer thread to the queue; ids are the thread's own. */
export type ComputeAsk =
  | {
      readonly kind: 'run'
      readonly id: number
      readonly call: HeavyCall
      readonly head: HeadContext
      readonly client: ClientKey
    }
  /** The caller has left. */
  | { readonly kind: 'cancel'; readonly id: number }
export interface ComputeReply {
  readonly id: number
  readonly outcome: AsideOutcome
}

/** From the queue to a compute thread, one at a time; job numbers are the queue's. */
export interface ComputeOrder {
  readonly job: number
  readonly call: HeavyCall
  readonly head: HeadContext
  readonly client?: ClientKey
  /** Present if missing state can be fetched for the call. */
  readonly supplied?: Supplied | undefined
}
export interface ComputeNews {
  readonly job: number
  readonly outcome: Extract<AsideOutcome, { kind: 'answered' | 'tooLow' | 'notHeld' }>
  /** The outcome is used only if this need cannot be met. */
  readonly need?: Need
}

/** Holds the number of the job to cancel. The queue writes it, and a running compute thread reads it. */
export const CANCELLED_BYTES = 4

export interface Cancelled {
  is(job: number): boolean
  set(job: number): void
}

export function createCancelled(buffer: SharedArrayBuffer): Cancelled {
  const cell = new Int32Array(buffer)
  return { is: (job) => Atomics.load(cell, 0) === job, set: (job) => void Atomics.store(cell, 0, job) }
}
