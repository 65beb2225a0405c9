/**
 * The part of the head switch model (model.ts) that covers rules W1 and W2: a gateway's main thread writes its lease
 * to shared memory, and a worker reads it. Each load and each store is a step of its own, so either thread may stall
 * between any two. `seqlock.test.ts` checks that the production code takes these steps.
 */
import type { Holder } from '#gateway/head/leases/holder.ts'
import type { ToCoordinator } from '#gateway/head/leases/messages.ts'

/** Mistakes that the search must find, which shows that it can. */
export const PLANTED_FAULTS = ['repliesBeforeWrite', 'skipsSecondLoad', 'writesCopyInUse'] as const
export type PlantedFault = (typeof PLANTED_FAULTS)[number]

/** The two words of a lease in memory. */
export type Copy = Pick<Holder, 'head' | 'untilMs'>

export interface Reply {
  readonly term: number
  readonly up: ToCoordinator
}

type MainStep = keyof Copy | 'sequence' | Reply

/** A request that a worker is binding. It has the words that were loaded so far. */
interface Read extends Partial<Copy> {
  readonly arrivedMs: number
  /** The highest block that was served before the request arrived. */
  readonly before: number
  readonly next: 'sequence' | keyof Copy | 'sequenceAgain'
  readonly sequence?: number
}

/** It is immutable, so that copies of a model can share it. */
export interface SharedMemory {
  readonly sequence: number
  readonly copies: readonly Copy[]
  /** What the main thread must do before it can handle another message. */
  readonly steps: readonly MainStep[]
  readonly read: Read | undefined
}

export function createMemory({ head, untilMs }: Holder): SharedMemory {
  const copy = { head, untilMs }
  return { sequence: 0, copies: [copy, copy], steps: [], read: undefined }
}

/** Returns the lease that a worker gets if it reads without interruption. */
export function published({ copies, sequence }: SharedMemory): Copy {
  return copies[sequence % 2] as Copy
}

/** Schedules the main thread's steps after it has applied a message: the write, and then the reply (W2). */
export function beginWrite(
  memory: SharedMemory,
  reply: Reply | undefined,
  fault?: PlantedFault,
): SharedMemory {
  const write = ['untilMs', 'head', 'sequence'] as const
  const replies = reply === undefined ? [] : [reply]
  return {
    ...memory,
    steps: fault === 'repliesBeforeWrite' ? [...replies, ...write] : [...write, ...replies],
  }
}

/** Takes the main thread's next step, and returns the reply if that step sends it. */
export function stepMain(memory: SharedMemory, holder: Holder, fault?: PlantedFault): [SharedMemory, Reply?] {
  const [step, ...steps] = memory.steps as [MainStep, ...MainStep[]]
  if (typeof step === 'object') return [{ ...memory, steps }, step]

  const advance = fault === 'writesCopyInUse' ? 2 : 1
  if (step === 'sequence') return [{ ...memory, steps, sequence: memory.sequence + advance }]

  const index = (memory.sequence + advance) % 2
  const copy = { ...(memory.copies[index] as Copy), [step]: holder[step] }
  return [{ ...memory, steps, copies: memory.copies.with(index, copy) }]
}

export function beginRead(memory: SharedMemory, arrivedMs: number, before: number): SharedMemory {
  return { ...memory, read: { arrivedMs, before, next: 'sequence' } }
}

/** Takes the worker's next step (W1). After the last one, it returns the violation if the head is too old. */
export function stepWorker(memory: SharedMemory, fault?: PlantedFault): [SharedMemory, string?] {
  const read = memory.read as Read
  const { arrivedMs, before, head, untilMs = -Infinity } = read
  const copy = memory.copies[(read.sequence ?? 0) % 2] as Copy
  const after = (loaded: Partial<Read>): [SharedMemory] => [{ ...memory, read: { ...read, ...loaded } }]

  if (read.next === 'sequence') return after({ sequence: memory.sequence, next: 'head' })
  if (read.next === 'head') return after({ head: copy.head, next: 'untilMs' })
  if (read.next === 'untilMs') return after({ untilMs: copy.untilMs, next: 'sequenceAgain' })
  if (read.sequence !== memory.sequence && fault !== 'skipsSecondLoad')
    return [beginRead(memory, arrivedMs, before)]

  const done = { ...memory, read: undefined }
  const isStale = head !== undefined && arrivedMs < untilMs && head.head.number < before
  return isStale
    ? [done, `a worker serves block ${head.head.number}, after block ${before} was served`]
    : [done]
}
