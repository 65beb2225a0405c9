/** The directory in which a run keeps its data directories and logs. */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'

/** Creates the directory `kept`, or else a temporary one that is removed at exit. */
export function createRunDir(kept: string | undefined): string {
  if (kept !== undefined) {
    mkdirSync(kept)
    return resolve(kept)
  }
  const dir = mkdtempSync(join(tmpdir(), 'drover-workload-'))
  process.once('exit', () => rmSync(dir, { recursive: true, force: true, maxRetries: 3 }))
  return dir
}
