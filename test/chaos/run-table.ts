/** Runs the faults of a table. They share a rig until one of them fails or needs another, so a failure hides no later fault. */
import { mkdtempSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { inspect } from 'node:util'
import { sized } from '#test/support/size.ts'
import type { Context, FaultTable, Violations } from './chaos.ts'

/** A fault that hangs must not cost the night its other faults. */
const STEP_MINUTES_MAX = sized(40, 240)

export interface Outcome {
  /** A fault, `(start)`, `(final checks)` or `(stop)`. */
  readonly step: string
  /** The faults that repeat the step. */
  readonly faults: readonly string[]
  readonly violations: readonly string[]
  readonly seconds: number
}

export interface RunOptions extends Omit<Context, 'ends'> {
  /** Also keeps the directories of rigs on which nothing has failed. */
  readonly keepsLogs: boolean
}

/** Yields the outcome of each step. If a rig does not start, that outcome lists all remaining faults. */
export async function* runTable(table: FaultTable, options: RunOptions): AsyncGenerator<Outcome> {
  const queue = [...table.faults]
  while (queue.length > 0) {
    const dir = mkdtempSync(join(options.dir, `${table.name}-`))
    const ends = new AsyncDisposableStack()
    let isKept = options.keepsLogs
    for await (const outcome of runRig(table, queue, { ...options, dir, ends })) {
      isKept ||= outcome.violations.length > 0
      yield outcome
    }
    const stop = await attempt('(stop)', [], () => ends.disposeAsync())
    if (stop.violations.length > 0) yield stop
    else if (!isKept) rmSync(dir, { recursive: true })
  }
}

/** Starts a rig, and takes faults from the queue for as long as they can run on it. */
async function* runRig(table: FaultTable, queue: string[], context: Context): AsyncGenerator<Outcome> {
  const starting = table.start(queue[0] as string, context)
  const start = await attempt('(start)', [], async () => void (await starting))
  if (start.violations.length > 0) return yield { ...start, faults: queue.splice(0) }
  const rig = await starting
  const done: string[] = []
  do {
    const fault = queue.shift() as string
    const outcome = await attempt(fault, [fault], () => rig.inject(fault))
    done.push(fault)
    yield outcome
    if (outcome.violations.length > 0) break
  } while (queue[0] !== undefined && (rig.accepts?.(queue[0]) ?? true))
  if (rig.finish !== undefined) yield await attempt('(final checks)', done, async () => rig.finish?.())
}

async function attempt(
  step: string,
  faults: readonly string[],
  run: () => Promise<Violations>,
): Promise<Outcome> {
  const startMs = performance.now()
  const deadline = sleep(STEP_MINUTES_MAX * 60_000, [`it took over ${STEP_MINUTES_MAX} minutes`], {
    ref: false,
  })
  const violations = (await Promise.race([run().catch((error: unknown) => [inspect(error)]), deadline])) ?? []
  return { step, faults, violations, seconds: Math.round((performance.now() - startMs) / 1_000) }
}
