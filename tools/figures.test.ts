import assert from 'node:assert/strict'
import test from 'node:test'
import { excessWords, figuresWithoutCommit } from './figures.ts'

const count = (page: string) => figuresWithoutCommit(`# Benchmarks\n\n${page}\n`).length

test('figuresWithoutCommit requires a commit in each section that has a figure', () => {
  for (const figure of [
    'It took 12 ms.',
    'The ratio is 0.48.',
    '| errors | 3 |',
    '15,600 writes',
    '53 % of it',
  ]) {
    assert.equal(count(`## Reads\n\n${figure}`), 1, figure)
    assert.equal(count(`## Reads\n\nAt commit\n6255e976:\n\n${figure}`), 0, figure)
    assert.equal(count(`## Reads\n\nAt commit 6255e976.\n\n### Writes\n\n${figure}`), 1, figure)
  }
})

test('figuresWithoutCommit ignores versions and commands', () => {
  assert.equal(count('## Method\n\nIt needs geth 1.17.8.\n\n```sh\nbench --delay 10ms\n```'), 0)
})

test('figuresWithoutCommit requires a link from each figure of the summary', () => {
  assert.equal(count('* A read takes [12 ms](#reads).\n* A write takes 20 ms.'), 1)
})

test('excessWords allows 900 words', () => {
  assert.deepEqual(excessWords('word\n'.repeat(900)), [])
  assert.match(excessWords('word '.repeat(901)).join(), /901 words/)
})
