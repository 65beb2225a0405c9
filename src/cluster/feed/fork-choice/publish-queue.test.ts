import assert from 'node:assert/strict'
import { globSync, readFileSync, writeFileSync } from 'node:fs'
import { basename } from 'node:path'
import test from 'node:test'
import { PublishQueue, type PublishContext } from './publish-queue.ts'
import { hashOf, refNamed } from './testing/history.ts'
import { PublishingScenario } from './testing/publishing-scenario.ts'

/**
 * Scenarios are written in testdata/publishing/*.txt: a title, commands (cluster/feed/fork-choice/testing/publishing-scenario.ts),
 * `----`, and the master's actions. UPDATE=1 records them.
 */
for (const file of globSync(`${import.meta.dirname}/testdata/publishing/*.txt`).toSorted()) {
  const [title = '', ...rest] = readFileSync(file, 'utf8').split('\n')
  test(`${basename(file, '.txt')}: ${title.replace(/^# /, '')}`, () => {
    const [input = '', expected = ''] = rest.join('\n').split(/\n?----\n/)
    const scenario = new PublishingScenario()
    for (const line of input.split('\n')) scenario.run(line)
    const output = scenario.output.join('\n')
    if (process.env['UPDATE'] === '1') writeFileSync(file, `${title}\n${input}\n----\n${output}\n`)
    else assert.equal(output, expected.trimEnd())
  })
}

test('PublishQueue catches up with the feed again after a suspension, at any rank', () => {
  for (const rank of [0, 1]) {
    const publishing = new PublishQueue()
    const contextAt = (nowMs: number): PublishContext => ({
      nowMs,
      turn: () => ({ rank }),
      graceMs: 50,
      openSinceMs: 0,
      needs: () => true,
    })
    const kindAt = (nowMs: number): string => publishing.next(contextAt(nowMs)).kind
    publishing.addFrame(
      { block: refNamed('1'), deltaHash: hashOf('d'), level: 'receipts', bytes: new Uint8Array() },
      0,
    )
    // Suspended from the start: `next` was never called since the feed was opened.
    assert.equal(kindAt(1_600), 'catchUp')
    publishing.caughtUp(1_600)
    assert.equal(kindAt(3_200), 'catchUp')
    publishing.caughtUp(3_200)
    assert.equal(kindAt(4_600), 'append')
  }
})

test('PublishQueue holds two minutes of a fast chain, unless its frames are large', () => {
  const capacity = (blockTimeMs: number | undefined, bytes: Uint8Array): number => {
    const queue = new PublishQueue()
    let frames = 0
    for (; !queue.isFull(blockTimeMs); frames++) {
      const block = { number: frames, hash: hashOf(String(frames)) }
      queue.addFrame({ block, deltaHash: hashOf('d'), level: 'receipts', bytes }, 0)
    }
    return frames
  }
  assert.deepEqual(
    [undefined, 12_000, 450, 200].map((ms) => capacity(ms, new Uint8Array(100))),
    [64, 64, 267, 600],
  )
  assert.equal(capacity(200, new Uint8Array(8 << 20)), 32)
})

test('PublishQueue still publishes if every read of the feed takes seconds', () => {
  const publishing = new PublishQueue()
  publishing.addFrame(
    { block: refNamed('1'), deltaHash: hashOf('d'), level: 'receipts', bytes: new Uint8Array() },
    0,
  )
  const steps = [2_000, 4_000, 6_000].map((nowMs) => {
    const { kind } = publishing.next({
      nowMs,
      turn: () => ({ rank: 0 }),
      graceMs: 50,
      openSinceMs: 0,
      needs: () => true,
    })
    if (kind === 'catchUp') publishing.caughtUp(nowMs)
    return kind
  })
  assert.deepEqual(steps, ['catchUp', 'catchUp', 'append'])
})
