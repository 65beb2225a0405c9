/** A process's devp2p node key. It is kept on disk because a node identifies trusted peers by key. */
import { randomBytes } from 'node:crypto'
import { silent } from '#base/io/logger.ts'
import { readCheckedFile, writeCheckedFile } from '#base/io/node/disk/small-file.ts'

const KEY_BYTES = 32

/**
 * Loads the 32-byte private key in `<stem>.checked`, or generates and saves one if the file is missing or damaged.
 */
export function loadOrCreateNodeKey(stem: string, log = silent): Uint8Array {
  const path = `${stem}.checked`
  const stored = readCheckedFile(path, log)
  if (stored?.length === 2 * KEY_BYTES) return Buffer.from(stored, 'hex')

  const key = randomBytes(KEY_BYTES)
  writeCheckedFile(path, key.toString('hex'), 0o600)
  return key
}
