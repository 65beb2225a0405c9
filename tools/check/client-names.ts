/**
 * Rejects code that branches on an execution client's name. Behaviour must follow from the node's profile; only
 * the table of remedies may look at the name.
 */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Source } from './folder-cycles.ts'

/** `base/io/` knows no node, and its versions are those of protocols. */
const EXEMPT = /^src\/master\/profile\/remedies\.ts$|^src\/base\/io\/|\.test\.ts$|\/testing\//
const NAMES = 'geth|reth|nethermind|erigon|besu|bor|anvil|hardhat\\w*'

const FORBIDDEN = [
  // The start of a version, such as `Geth/`, in a string or a regular expression.
  new RegExp(`['"\`^(|](op-)?(${NAMES})\\)?(\\\\/|/v?['"\`\\d])`, 'i'),
  // Any inspection of a version.
  /\b(version|clientVersion|clientId)\??\.(startsWith|includes|match|search|toLowerCase)\(/,
  /\.(test|exec)\([\w.()?]*\b(version|clientVersion)\b/,
]

/** Checks all files in src/, and returns a message for each violation. */
export function checkClientNames(): readonly string[] {
  const root = join(import.meta.dirname, '..', '..')
  return globSync('{sim,src}/**/*.ts', { cwd: root }).flatMap((path) =>
    nameViolations({ path: path.replaceAll('\\', '/'), text: readFileSync(join(root, path), 'utf8') }),
  )
}

/** Returns a message for each line of code that tests for an execution client's name. */
export function nameViolations({ path, text }: Source): string[] {
  if (EXEMPT.test(path)) return []
  return text
    .split('\n')
    .flatMap((line, at) =>
      /^\s*(\/\/|\/?\*)/.test(line) || !FORBIDDEN.some((pattern) => pattern.test(line))
        ? []
        : `${path}:${at + 1} tests for an execution client's name: probe its behaviour instead (src/master/profile/probe.ts)`,
    )
}
