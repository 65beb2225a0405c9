/**
 * Rejects code that branches on the chain it runs on. Only a chain's own folder and the two rule set tables
 * may do that; all other code must go through the block's rule set.
 */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Source } from './folder-cycles.ts'

const EXEMPT =
  /^src\/ethereum\/chain\/(op-stack|bor)\/|^src\/ethereum\/chain\/(fork\/fork-schedule|transaction\/system-types)\.ts$|\.test\.ts$|\/testing\//

const FORBIDDEN: readonly (readonly [pattern: RegExp, what: string])[] = [
  [/from '(#ethereum\/chain|\.)\/(op-stack|bor)\//, "imports a chain's own folder"],
  [/RULE_SET\.|\.ruleSet [!=]==|[!=]== ETHEREUM\b/, 'compares rule sets'],
  [/\btype [!=]== (0x7[ef]|12[67])\b/, "names a chain's own transaction type"],
  [/\bchainId [!=]== [1-9]|\['(optimism|bor)'\]|'(optimism|bor)' in /, 'identifies a chain by its config'],
]

/** Checks all files in src/, and returns a message for each violation. */
export function checkRuleSetBoundaries(): readonly string[] {
  const root = join(import.meta.dirname, '..', '..')
  return globSync('{sim,src}/**/*.ts', { cwd: root }).flatMap((path) =>
    boundaryViolations({ path: path.replaceAll('\\', '/'), text: readFileSync(join(root, path), 'utf8') }),
  )
}

/** Returns a message for each kind of chain-specific check in a file that must not have any. */
export function boundaryViolations({ path, text }: Source): string[] {
  if (EXEMPT.test(path)) return []
  return FORBIDDEN.filter(([pattern]) => pattern.test(text)).map(
    ([, what]) => `${path} ${what}: use the block's rule set instead (src/ethereum/chain/fork/rule-set.ts)`,
  )
}
