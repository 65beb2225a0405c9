/** The location of a master's local store, for the thread that writes it and the one that reads it. */
import { join } from 'node:path'

/** Returns the directory of the local store. */
export function localStorePath({ dataPath }: { readonly dataPath: string }): string {
  return join(dataPath, 'local-store')
}
