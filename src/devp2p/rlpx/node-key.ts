/** A process's devp2p node key. It is kept on disk because a node identifies trusted peers by key. */
import { randomBytes } from 'node:crypto'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'

const KEY_BYTES = 32

/**
 * Loads the 32-byte private key at `path`, or generates and saves one if the file is missing or incomplete.
 */
export function loadOrCreateNodeKey(path: string): Uint8Array {
  const stored = existsSync(path) ? readFileSync(path) : undefined
  if (stored?.length === KEY_BYTES) return stored
  const key = randomBytes(KEY_BYTES)
  writeFileSync(path, key, { mode: 0o600, flush: true })
  return key
}
