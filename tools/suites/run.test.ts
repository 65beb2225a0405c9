import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { waitFor } from '#test/support/wait.ts'
import { lineOf, runSuites, type Suite } from './run.ts'

const suite = (name: string, script = '', estimatedSeconds = 0): Suite => ({
  name,
  args: ['-e', `${script};`],
  estimatedSeconds,
})

function setUp(t: TestContext) {
  const dir = mkdtempSync(join(tmpdir(), 'drover-suites-'))
  t.after(() => rmSync(dir, { recursive: true }))
  /** Returns the names of the suites that started, in order. */
  const run = async (
    suites: Suite[],
    { budgetSeconds = Infinity, commit = 'abc', signal = t.signal } = {},
  ) => {
    const lines: string[] = []
    await runSuites(suites, {
      dir,
      commit,
      budgetSeconds,
      signal,
      print: (line) => lines.push(line),
    })
    return lines.flatMap((line) => /^running (\S+),/.exec(line)?.[1] ?? [])
  }
  return { dir, run, line: (name: string) => lineOf(dir, name).replace(/ \(.* s\)/, '') }
}

test('runSuites saves each verdict with its log, and flags a pass after a failure', async (t) => {
  const { dir, run, line } = setUp(t)
  await run([
    suite('test/good', 'console.log("3 passed\\n{}")'),
    suite('bad', 'console.error("why"); process.exit(1)'),
    suite('lacking', 'console.log("chaos lacking: not run, no geth"); process.exitCode = 3'),
    suite('skipped', 'console.log("0 passed, 0 failed, 1 skipped")'),
  ])
  assert.deepEqual(['test/good', 'bad', 'lacking', 'skipped', 'new'].map(line), [
    'test/good: passed: 3 passed',
    'bad: FAILED: why',
    'lacking: not run: chaos lacking: not run, no geth',
    'skipped: not run: 0 passed, 0 failed, 1 skipped',
    'new: pending',
  ])
  await run([suite('bad', 'console.log("fine")')])
  assert.equal(line('bad'), 'bad: passed after 1 failed run: fine')
  assert.equal(readFileSync(join(dir, 'bad.1.log'), 'utf8'), 'why\n')
})

test('runSuites starts with failed and new suites, then the least recently passed, across commits', async (t) => {
  const { run } = setUp(t)
  await run([suite('older'), suite('newer'), suite('failed')])
  await run([suite('failed', 'process.exit(1)')])
  const all = ['newer', 'older', 'failed', 'new'].map((name) => suite(name))
  assert.deepEqual(await run(all, { commit: 'def' }), ['failed', 'new', 'older', 'newer'])
})

test('runSuites skips a suite that does not fit, and prefers a measured duration to the estimate', async (t) => {
  const { run } = setUp(t)
  const suites = [suite('long', '', 7_200), suite('short')]
  assert.deepEqual(await run(suites, { budgetSeconds: 3_600 }), ['short'])
  await run(suites)
  assert.deepEqual(await run(suites, { budgetSeconds: 3_600 }), ['long', 'short'])
})

test('runSuites stops a suite at the end of the budget, and does not retry it with the same budget', async (t) => {
  const { run, line } = setUp(t)
  const endless = [suite('endless', 'setInterval(() => {}, 1_000)')]
  await run(endless, { budgetSeconds: 1 })
  assert.equal(line('endless'), 'endless: stopped: ')
  assert.deepEqual(await run(endless, { budgetSeconds: 1 }), [])
})

for (const [output, outcome] of [
  ['FAILED src/lib/a.test.ts: carry', 'FAILED'],
  ['SURVIVED  a vote is not synced', 'FAILED'],
  ['seed 7 failed. Replay it', 'FAILED'],
  ['--node default --setup default: 5000 requests, 10 differences', 'FAILED'],
  ['  12:00:00 kafka bridge: FAILED; 3 reads', 'FAILED'],
  ['  12:00:00 kafka feed-paused: worse; 3 reads', 'FAILED'],
  ['--node default --setup default: 5000 requests, 0 differences', 'stopped'],
])
  test(`runSuites counts a suite that is interrupted after "${output}" as ${outcome}`, async (t) => {
    const { dir, run, line } = setUp(t)
    const interrupt = new AbortController()
    const script = `process.on('SIGINT', () => process.exit(console.log('FAILED by the signal')))
      setInterval(() => {}, 1_000)
      console.log('${output}')`
    const running = run([suite('long', script)], { signal: interrupt.signal })
    await waitFor('its output', 30_000, () => readFileSync(join(dir, 'long.1.log'), 'utf8') || undefined)
    interrupt.abort()
    await running
    assert.equal(line('long').split(': ')[1], outcome)
  })
