/**
 * While a secret or a certificate is invalid, a supervisor starts its children with the last accepted one in a variable.
 * Nothing is copied to disk, because the files may be on a tmpfs on purpose.
 */
import { readFileSync } from 'node:fs'
import type { Logger } from '#base/io/logger.ts'
import { messageOf } from '#base/lib/fault.ts'

/** The variable. It holds a JSON object with the text of each path. */
export const ACCEPTED_CREDENTIALS = 'ACCEPTED_CREDENTIALS'
/** Linux starts no process with a variable of 128 KiB. */
const VARIABLE_BYTES_MAX = 120 * 1024

export type ReadText = (path: string) => string
type Texts = Record<string, string>

const readText: ReadText = (path) => readFileSync(path, 'utf8')
/** The last successful load of each set of files. Like the environment, it belongs to the process. */
const loaded = new Map<string, { readonly texts: Texts; readonly load: (read: ReadText) => unknown }>()

/** Calls `load` with the files on disk, and if that throws, with the versions that the supervisor has passed. */
export function loadCredentials<T>(load: (read: ReadText) => T): T {
  const loadWith = (accepted: Texts): T => {
    const texts: Texts = {}
    const value = load((path) => (texts[path] = accepted[path] ?? readText(path)))
    loaded.set(Object.keys(texts).join(), { texts, load })
    return value
  }
  try {
    return loadWith({})
  } catch (error) {
    const accepted = process.env[ACCEPTED_CREDENTIALS]
    if (accepted === undefined) throw error
    // What this process has loaded since is newer.
    return loadWith(Object.assign(JSON.parse(accepted), ...[...loaded.values()].map(({ texts }) => texts)))
  }
}

/**
 * Returns the variables for the start of a child. There are none while the files that this process has loaded are valid.
 *
 * @param isRead selects the paths that the child reads
 */
export function credentialVariables(log: Logger, isRead: (path: string) => boolean = () => true): Texts {
  const accepted: Texts = {}
  for (const { texts, load } of loaded.values())
    try {
      if (Object.keys(texts).every(isRead)) load(readText)
    } catch (error) {
      log.error('a file is rejected; using the last accepted credentials', { error: messageOf(error) })
      Object.assign(accepted, texts)
    }
  return asVariables(accepted)
}

/** Returns a value for the variable with all credentials that this process has loaded, if there are any. */
export function loadedCredentials(): string | undefined {
  return asVariables(Object.assign({}, ...[...loaded.values()].map(({ texts }) => texts)))[
    ACCEPTED_CREDENTIALS
  ]
}

/** Returns true if the variable has a version of this file. */
export function hasAcceptedVersion(path: string): boolean {
  return path in JSON.parse(process.env[ACCEPTED_CREDENTIALS] ?? '{}')
}

function asVariables(accepted: Texts): Texts {
  const json = JSON.stringify(accepted)
  return json === '{}' || Buffer.byteLength(json) > VARIABLE_BYTES_MAX ? {} : { [ACCEPTED_CREDENTIALS]: json }
}
