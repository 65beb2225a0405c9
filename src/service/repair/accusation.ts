/**
 * The marker file with which any thread or process on a replica's machine accuses it of having wrong state
 * (cluster/link/accuse.ts). The file holds the newest reason, and remains until a check of the state root has
 * begun, so accusations survive a restart and do not queue up.
 */
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'

const REASON_LENGTH_MAX = 500

/** Makes the replica with the data directory `dataPath` check its state root, now or at its next start. */
export function recordAccusation(dataPath: string, reason: string): void {
  ifPossible(() => writeFileSync(join(dataPath, 'accused'), reason.slice(0, REASON_LENGTH_MAX)))
}

/** Returns the reason of the pending accusation, or undefined if there is none. */
export function readAccusation(dataPath: string): string | undefined {
  return ifPossible(() => readFileSync(join(dataPath, 'accused'), 'utf8'))
}

/** Removes the pending accusation. */
export function clearAccusation(dataPath: string): void {
  ifPossible(() => rmSync(join(dataPath, 'accused')))
}
