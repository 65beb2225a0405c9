/** The release of this package, as `0.1.0`. */
import { readFileSync } from 'node:fs'

export function ownRelease(): string {
  const text = readFileSync(new URL('../../../package.json', import.meta.url), 'utf8')
  return (JSON.parse(text) as { version: string }).version
}
