/** Refuses code that asks which chain it is on. Only a chain's own folder and the two tables of rule sets may know. */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Source } from './folder-cycles.ts'

const OWN =
  /^src\/chain\/(op-stack|bor)\/|^src\/chain\/(fork\/fork-schedule|transaction\/system-types)\.ts$|\.test\.ts$|\/testing\//

const TELLS: readonly (readonly [pattern: RegExp, what: string])[] = [
  [/from '(#chain|\.)\/(op-stack|bor)\//, "imports a chain's own folder"],
  [/RULE_SET\.|\.ruleSet [!=]==|[!=]== ETHEREUM\b/, 'compares rule sets'],
  [/\btype [!=]== (0x7[ef]|12[67])\b/, "names a chain's own transaction type"],
  [/\bchainId [!=]== [1-9]|\['(optimism|bor)'\]|'(optimism|bor)' in /, 'tells chains by their config'],
]

export function checkRuleSetBorders(): readonly string[] {
  const root = join(import.meta.dirname, '..')
  return globSync('src/**/*.ts', { cwd: root }).flatMap((path) =>
    crossedBorders({ path: path.replaceAll('\\', '/'), text: readFileSync(join(root, path), 'utf8') }),
  )
}

export function crossedBorders({ path, text }: Source): string[] {
  if (OWN.test(path)) return []
  return TELLS.filter(([pattern]) => pattern.test(text)).map(
    ([, what]) => `${path} ${what}: ask the block's rule set instead (src/chain/fork/rule-set.ts)`,
  )
}
