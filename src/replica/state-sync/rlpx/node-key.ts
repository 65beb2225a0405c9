/** The private key of a peer. It outlives the process, because a client trusts a peer by its key. */
import { randomBytes } from 'node:crypto'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'

const KEY_BYTES = 32

/** Reads the key, or creates it where the file is absent or was not written to its end. */
export function nodeKeyIn(path: string): Uint8Array {
  const stored = existsSync(path) ? readFileSync(path) : undefined
  if (stored?.length === KEY_BYTES) return stored
  const key = randomBytes(KEY_BYTES)
  writeFileSync(path, key, { mode: 0o600, flush: true })
  return key
}
