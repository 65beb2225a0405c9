/**
 * Makes a worker thread of a process under test crash or hang. The process preloads this file in every thread, and each
 * thread watches a directory for a file with its name.
 */
import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { isMainThread, threadName } from 'node:worker_threads'
import { waitFor } from './wait.ts'

const VARIABLE = 'DROVER_TEST_THREAD_FAULTS'
const POLL_MS = 50
const TAKEN_MS = 30_000

/** A crash, or the milliseconds for which the thread blocks. */
type ThreadFault = 'crash' | number

/** Returns the environment of a process whose threads take their faults from `dir`. */
export function withThreadFaults(dir: string): NodeJS.ProcessEnv {
  return { [VARIABLE]: dir, NODE_OPTIONS: `--import=${import.meta.filename}` }
}

/** Resolves when the thread with this name, such as `rpc 0`, has begun the fault. */
export async function injectFault(dir: string, thread: string, fault: ThreadFault): Promise<void> {
  const file = join(dir, thread)
  writeFileSync(`${file}.new`, String(fault))
  renameSync(`${file}.new`, file)
  await waitFor(`thread ${thread} to take its fault`, TAKEN_MS, () => !existsSync(file) || undefined)
}

function takeFault(file: string): void {
  if (!existsSync(file)) return

  const fault = readFileSync(file, 'utf8')
  rmSync(file)
  if (fault === 'crash') throw new Error('an injected crash')
  // Block in native code, where the thread cannot be terminated.
  spawnSync('sleep', [String(Number(fault) / 1_000)])
}

const dir = process.env[VARIABLE]
if (dir !== undefined && !isMainThread) setInterval(takeFault, POLL_MS, join(dir, threadName ?? '')).unref()
