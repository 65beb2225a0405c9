/** Checks, without running anything, that each documented example is run by a scenario or listed with another test. */
import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { type Example, EXAMPLES, examplesIn, QUOTATIONS, ROOT } from './documented.ts'
import { type Elsewhere, EXAMPLES_ELSEWHERE, OUTPUT_ELSEWHERE } from './elsewhere.ts'
import { commandsOf } from './scenario.ts'
import { LONG_SCENARIOS, SCENARIOS } from './scenarios.ts'

const steps = [...SCENARIOS, ...LONG_SCENARIOS].flatMap((scenario) => scenario.steps)
const run = new Set(steps.flatMap(commandsOf))
const notRun = EXAMPLES.filter(({ command }) => !run.has(command))
const entryFor = ({ source, command }: Example): Elsewhere | undefined =>
  EXAMPLES_ELSEWHERE.find((entry) => entry.command.test(command) && (entry.source?.test(source) ?? true))

test('examplesIn finds the lines of shell blocks and the command lines in prose, but no names', () => {
  const page = [
    'Run `drover check`, `drover compare --file`, `drover status --json` or `drover chekc`.',
    '  ```sh\n  drover key add shop \\\n    --rate 1  # a comment\n\n  ls\n  ```',
    '```yaml\ncluster: prod\n```',
  ]
  assert.deepEqual(examplesIn(page.join('\n')), [
    'drover key add shop --rate 1',
    'ls',
    'drover status --json',
    'drover chekc',
  ])
})

test('every example has a step in scenarios.ts, or a test in elsewhere.ts', () => {
  assert.deepEqual(
    notRun.filter((example) => entryFor(example) === undefined),
    [],
  )
})

test('every step and every entry of elsewhere.ts has an example', () => {
  assert.deepEqual(
    steps.filter((step) => ('run' in step || 'start' in step) && commandsOf(step).length === 0),
    [],
  )
  const used = new Set(notRun.map(entryFor))
  assert.deepEqual(
    EXAMPLES_ELSEWHERE.filter((entry) => !used.has(entry) || !existsSync(join(ROOT, entry.test))),
    [],
  )
})

test('output that is left to another test is quoted by a page, and by that test', () => {
  for (const [text, path] of Object.entries(OUTPUT_ELSEWHERE)) {
    assert.ok(
      QUOTATIONS.some((one) => one.text === text),
      `no page quotes ${text}`,
    )
    assert.ok(readFileSync(join(ROOT, path), 'utf8').includes(text), `${path} lacks ${text}`)
  }
})
