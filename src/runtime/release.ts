/** Reads Drover's own version. */
import { readFileSync } from 'node:fs'

/** Returns the version in the installed package.json, such as `0.1.0`. */
export function ownRelease(): string {
  const text = readFileSync(new URL('../../package.json', import.meta.url), 'utf8')
  return (JSON.parse(text) as { version: string }).version
}
