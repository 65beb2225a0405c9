/** While a role's secrets or certificates are invalid, `drover run` starts it with the last accepted ones in a variable. */
import { readFileSync } from 'node:fs'

/** The variable. It holds a JSON object with the text of each path. */
export const ACCEPTED_CREDENTIALS = 'ACCEPTED_CREDENTIALS'

export type ReadText = (path: string) => string

/** Calls `load` with the files on disk, and if that throws, with their accepted versions if there are any. */
export function loadCredentials<T>(load: (read: ReadText) => T): T {
  const read: ReadText = (path) => readFileSync(path, 'utf8')
  try {
    return load(read)
  } catch (error) {
    const accepted = process.env[ACCEPTED_CREDENTIALS]
    if (accepted === undefined) throw error
    return load((path) => (JSON.parse(accepted) as Record<string, string>)[path] ?? read(path))
  }
}
