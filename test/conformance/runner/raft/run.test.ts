import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { needs, testData } from '#test/support/prerequisites.ts'
import { judgeRaftFile, raftFiles } from './run.ts'

const quietly = (...commands: string[]): string =>
  ['log-level none', ...commands, 'log-level info'].map((command) => `${command}\n----\nok\n\n`).join('')
const ELECTED = ['add-nodes 2 voters=(1,2) index=5', 'campaign 1', 'stabilize']

test('the Raft state machine passes every file of etcd’s suite', needs('etcd-raft'), () => {
  const dir = testData('etcd-raft')
  assert.ok(raftFiles(dir).length >= 33)
  for (const file of raftFiles(dir))
    assert.deepEqual(judgeRaftFile(readFileSync(join(dir, file), 'utf8')), { kind: 'passed' }, file)
})

test('a script fails on a wrong, missing or extra line, and on an unknown command', () => {
  const kindOf = (end: string): string => judgeRaftFile(`${quietly(...ELECTED)}${end}\n`).kind
  const entry = '1/6 EntryNormal ""'
  assert.equal(kindOf(`raft-log 2\n----\nINFO prose\n${entry}`), 'passed')
  for (const lines of ['2/6 EntryNormal ""', 'ok', `${entry}\n${entry}`])
    assert.equal(kindOf(`raft-log 2\n----\n${lines}`), 'failed')
  assert.equal(kindOf('dance 1\n----\nok'), 'failed')
})

test('a leader probes an unreachable member, and streams again after one heartbeat', () => {
  const status = (flow: string): string =>
    `status 1\n----\n1: StateReplicate match=6 next=7\n2: State${flow} match=6 next=7\n\n`
  const lost = quietly(...ELECTED, 'report-unreachable 1 2') + status('Probe')
  assert.deepEqual(judgeRaftFile(lost + quietly('tick-heartbeat 1', 'stabilize') + status('Replicate')), {
    kind: 'passed',
  })
})
