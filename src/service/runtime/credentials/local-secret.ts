/**
 * The *local secret*, which a process uses if no cluster secret is set. It is a private file in the user's home
 * directory, so that one user's commands work together, and no other user of the machine can join them.
 */
import { randomBytes, randomUUID } from 'node:crypto'
import { existsSync, linkSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { dirname, join } from 'node:path'
import { getEnvironmentData, setEnvironmentData } from 'node:worker_threads'
import { makeDirectory } from '#base/io/node/disk/make-directory.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'

const SECRET_BYTES = 32
const GROUP_OR_OTHERS = 0o077
/** The key under which a thread passes the secret to those that it starts, so that a process has only one. */
const SHARED_KEY = 'drover.localSecret'

/** Returns the path of this user's local secret. */
export function localSecretPath(): string {
  return join(homedir(), '.local', 'state', 'drover', 'secret')
}

/** Returns this user's local secret, which it creates if there is none. @throws Fault options/secret */
export function loadLocalSecret(): string {
  const loaded = getEnvironmentData(SHARED_KEY)
  if (typeof loaded === 'string') return loaded

  try {
    const secret = readOrCreateSecret(localSecretPath())
    setEnvironmentData(SHARED_KEY, secret)
    return secret
  } catch (cause) {
    const message = `no secret is set, and none can be kept in the home directory: ${messageOf(cause)}; set --secret-file or DROVER_SECRET`
    throw new Fault('options/secret', message, {}, { cause })
  }
}

/** Reads a generated secret, or generates it. @throws if another user could know it, or as the system calls do */
export function readOrCreateSecret(path: string): string {
  if (!existsSync(path)) createSecret(path)

  // Windows has no user IDs or modes, and keeps a home directory private.
  const user = process.geteuid?.()
  const { uid, mode } = statSync(path)
  if (user !== undefined && (uid !== user || (mode & GROUP_OR_OTHERS) !== 0))
    throw new Error(`another user has access to ${path}, so delete it`)

  const secret = readFileSync(path, 'utf8').trim()
  if (secret.length < 2 * SECRET_BYTES) throw new Error(`${path} is damaged, so delete it`)
  return secret
}

/** Creates the file by a link, which is atomic and replaces nothing. Of processes that start together, one wins. */
function createSecret(path: string): void {
  const unfinished = `${path}.${randomUUID()}`
  makeDirectory(dirname(path), 0o700)
  try {
    writeFileSync(unfinished, `${randomBytes(SECRET_BYTES).toString('hex')}\n`, { mode: 0o600, flush: true })
    linkSync(unfinished, path)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error
  } finally {
    rmSync(unfinished, { force: true })
  }
}
