/**
 * Keeps a request that crashes the native addon from keeping a machine down by being retried. The addon
 * records the crash in a file (`crates/native/src/crashes.rs`), and a process that starts soon afterwards runs the
 * EVM and its precompiles in WebAssembly, where a fault ends only the call.
 */
import { statSync } from 'node:fs'
import { resolve } from 'node:path'
import { getEnvironmentData, setEnvironmentData } from 'node:worker_threads'
import type { Logger } from '#base/io/logger.ts'
import type { Meter } from '#base/io/meter.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import { createConditions } from '#base/telemetry/conditions.ts'
import type { ReportPart } from '#cluster/status/reports/member-report.ts'

/** Part of the native addon. */
export interface CrashRecorder {
  recordCrashes(path: string): void
}

/** The file that records a crash, and the time of a recent one. */
interface CrashRecord {
  readonly path: string
  readonly crashedAt: string | undefined
}

const FILE = 'addon-crash'
/** How long a crash counts. It does not count forever, because it may have had another cause than the addon. */
const RECENT_MS = 24 * 3_600_000
/** The key of the `CrashRecord` in the environment data, which a worker inherits from the thread that starts it. */
const KEY = 'drover.crashRecord'

const ownRecord = (): CrashRecord | undefined => getEnvironmentData(KEY) as CrashRecord | undefined
let isRecording = false

/**
 * Looks for a recent crash. Call it before the process creates its runtime or starts a thread.
 *
 * @param directory where the record is kept. It must outlast the process.
 */
export function loadCrashRecord(directory: string): void {
  const path = resolve(directory, FILE)
  const time = ifPossible(() => statSync(path).mtime)
  const isRecent = time !== undefined && Date.now() - time.getTime() < RECENT_MS
  setEnvironmentData(KEY, {
    path,
    crashedAt: isRecent ? time.toISOString() : undefined,
  } satisfies CrashRecord)
}

/** Returns true if this process must run the EVM in WebAssembly. */
export function hasAddonCrashed(): boolean {
  return ownRecord()?.crashedAt !== undefined
}

/** Makes the addon record a crash. A thread calls it before its first native run, and may call it again. */
export function recordCrashes(addon: CrashRecorder): void {
  const record = isRecording ? undefined : ownRecord()
  if (record === undefined) return

  addon.recordCrashes(record.path)
  isRecording = true
}

/** Logs and exports whether this process avoids the addon, and returns that as a part of its status report. */
export function reportAddonCrash({
  log,
  meter,
}: {
  readonly log: Logger
  readonly meter: Meter
}): ReportPart {
  const gauge = meter.gauge(
    'drover_evm_sandboxed',
    'EVM in WebAssembly after a crash: 1 while this process avoids the native addon.',
  )
  const conditions = createConditions(['evm/sandboxed'], { log, gauge: { set: (value) => gauge.set(value) } })
  conditions.set('evm/sandboxed', hasAddonCrashed(), { ...ownRecord() })
  return () => ({ conditions: conditions.all() })
}
