import assert from 'node:assert/strict'
import test from 'node:test'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import { opConfig } from '#ethereum/chain/testing/other-configs.ts'
import { describeUntrustedForks } from './untrusted-forks.ts'

function describeAt(timestamp: number, forks: object): string {
  const found = describeUntrustedForks(parseChainConfig({ ...opConfig(10), ...forks }), {
    number: 1,
    timestamp,
  })
  return found === undefined ? '' : `${found.text} → ${found.remedy}`
}

test('describeUntrustedForks names active and upcoming forks, and suggests trust only where it can be right', () => {
  const karst = { karstTime: 10, osakaTime: 10 }
  assert.equal(describeAt(20, {}), '')
  assert.match(describeAt(5, karst), /^the node schedules karstTime 10.* → upgrade drover before/)
  assert.match(
    describeAt(20, { ...karst, lagoonTime: 30 }),
    /^the rules of karstTime 10 have never run.* schedules lagoonTime 30.* → .*--untrusted-rules/,
  )
  assert.match(
    describeAt(40, { ...karst, lagoonTime: 30 }),
    /know lagoonTime 30.* → .*which changes execution.*FILE\)$/,
  )
  assert.match(
    describeAt(40, { moonTime: 10, sunTime: 30 }),
    /know moonTime 10, sunTime 30.*--untrusted-rules/,
  )
})
