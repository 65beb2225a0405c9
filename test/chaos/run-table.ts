/** Runs the faults of a table. They share a rig until one of them fails or needs another, so a failure hides no later fault. */
import { mkdtempSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { inspect } from 'node:util'
import type { Context, FaultTable, Violations } from './chaos.ts'

export interface Outcome {
  /** A fault, `(start)` or `(final checks)`. */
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
    let isKept = options.keepsLogs
    for await (const outcome of runRig(table, queue, { ...options, dir })) {
      isKept ||= outcome.violations.length > 0
      yield outcome
    }
    if (!isKept) rmSync(dir, { recursive: true })
  }
}

/** Starts a rig, and takes faults from the queue for as long as they can run on it. */
async function* runRig(table: FaultTable, queue: string[], options: RunOptions): AsyncGenerator<Outcome> {
  await using ends = new AsyncDisposableStack()
  const starting = table.start(queue[0] as string, { ...options, ends })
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
  const violations = (await run().catch((error: unknown) => [inspect(error)])) ?? []
  return { step, faults, violations, seconds: Math.round((performance.now() - startMs) / 1_000) }
}
