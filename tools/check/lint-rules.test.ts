import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import plugin from './lint-rules.ts'

const OXLINT = join(import.meta.dirname, '..', '..', 'node_modules', 'oxlint', 'bin', 'oxlint')

/** Each rule's examples, of one line each. */
const EXAMPLES: Record<keyof typeof plugin.rules, Record<'rejected' | 'accepted', readonly string[]>> = {
  'await-property': {
    rejected: ['fc.assert(property)'],
    accepted: ['await fc.assert(property)', 'test(() => fc.assert(property))', 'console.assert(true)'],
  },
  'no-tuple-declaration': {
    rejected: ['{ const [a, b] = [1, 2] }', '{ const [a, b] = [1, 2] as const }'],
    accepted: ['{ const [a, b] = pair }', '{ const [a, b] = [1, ...rest] }', '{ const [, b] = [1, 2] }'],
  },
}

for (const [rule, { rejected, accepted }] of Object.entries(EXAMPLES))
  test(`oxlint reports exactly the lines that break ${rule}`, () => {
    assert.deepEqual(reportedLines(rule, [...accepted, ...rejected]), rejected)
  })

/** Lints the lines as one file, with only this rule of the plugin. */
function reportedLines(rule: string, lines: readonly string[]): (string | undefined)[] {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-'))
  const config = {
    jsPlugins: [join(import.meta.dirname, 'lint-rules.ts')],
    categories: { correctness: 'off' },
    rules: { [`drover/${rule}`]: 'error' },
  }
  writeFileSync(join(dir.path, '.oxlintrc.json'), JSON.stringify(config))
  writeFileSync(join(dir.path, 'examples.ts'), lines.join(';\n'))

  const { stdout } = spawnSync(process.execPath, [OXLINT, '--format=unix'], {
    cwd: dir.path,
    encoding: 'utf8',
  })
  return [...stdout.matchAll(/^examples\.ts:(\d+):/gm)].map(([, line]) => lines[Number(line) - 1])
}
