/**
 * Lets a child process restart while the file of a secret or a certificate is invalid. Its supervisor
 * remembers the last valid contents, and passes them in an environment variable. Nothing is copied to disk,
 * because the files may be on a tmpfs on purpose.
 */
import type { Logger } from '#base/io/logger.ts'
import { readTextFile } from '#base/io/node/disk/text-file.ts'
import { messageOf } from '#base/lib/fault.ts'

/**
 * The name of the environment variable. Its value is a JSON object that maps each path to the file's text.
 */
export const ACCEPTED_CREDENTIALS = 'ACCEPTED_CREDENTIALS'
/**
 * The size above which the variable is omitted, because Linux refuses to start a process with one of 128 KiB.
 */
const VARIABLE_BYTES_MAX = 120 * 1024

export type ReadText = (path: string) => string
/** Strings by name: the texts of files by path, or environment variables. */
type Texts = Record<string, string>

/**
 * For each set of files that this process has loaded, the texts that were last valid, and the function that
 * validates them.
 */
const loaded = new Map<string, { readonly texts: Texts; readonly load: (read: ReadText) => unknown }>()

/**
 * Calls `load` with a function that reads files from disk. If `load` throws, calls it again with the versions
 * that the supervisor has passed, if there are any.
 */
export function loadCredentials<T>(load: (read: ReadText) => T): T {
  const loadWith = (accepted: Texts): T => {
    const texts: Texts = {}
    const value = load((path) => {
      const text = accepted[path] ?? readTextFile(path)
      texts[path] = text
      return text
    })
    loaded.set(Object.keys(texts).join(), { texts, load })
    return value
  }

  try {
    return loadWith({})
  } catch (error) {
    const accepted = process.env[ACCEPTED_CREDENTIALS]
    if (accepted === undefined) throw error

    // Prefer the texts that this process has loaded itself, because they are newer than its supervisor's.
    return loadWith({ ...JSON.parse(accepted), ...loadedTexts() })
  }
}

/**
 * Returns the environment variables with which to start a child. It validates the files that this process has
 * loaded again, and passes the last valid texts of those that now fail. If all are valid, there are no
 * variables.
 *
 * @param isRead selects the paths that the child reads
 */
export function credentialVariables(log: Logger, isRead: (path: string) => boolean = () => true): Texts {
  const accepted: Texts = {}
  for (const { texts, load } of loaded.values())
    try {
      if (Object.keys(texts).every(isRead)) load(readTextFile)
    } catch (error) {
      log.error('a file is rejected; using the last accepted credentials', { error: messageOf(error) })
      Object.assign(accepted, texts)
    }
  return asVariables(accepted)
}

/**
 * Returns a value for the environment variable that holds all credentials that this process has loaded.
 * Returns undefined if there are none, or if they are too large.
 */
export function loadedCredentials(): string | undefined {
  return asVariables(loadedTexts())[ACCEPTED_CREDENTIALS]
}

/** Returns true if the supervisor has passed a version of this file. */
export function hasAcceptedVersion(path: string): boolean {
  return path in JSON.parse(process.env[ACCEPTED_CREDENTIALS] ?? '{}')
}

/** Returns the last valid text of every file that this process has loaded. */
function loadedTexts(): Texts {
  return Object.assign({}, ...[...loaded.values()].map(({ texts }) => texts))
}

/** Encodes the texts as the environment variable. Returns no variable if there are none, or if they are too large. */
function asVariables(accepted: Texts): Texts {
  const json = JSON.stringify(accepted)
  return json === '{}' || Buffer.byteLength(json) > VARIABLE_BYTES_MAX ? {} : { [ACCEPTED_CREDENTIALS]: json }
}
