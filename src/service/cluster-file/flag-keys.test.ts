import assert from 'node:assert/strict'
import test from 'node:test'
import { CONDITIONS } from '#base/telemetry/condition-table.ts'
import { describeKeys } from './flag-keys.ts'

test('describeKeys gives the keys of the flags in remedies, but not of those for a command or a node', () => {
  const remedies = ['set --state-from or --min-free-disk', 'set --state-from, or pass --client ipc:PATH.']
  assert.deepEqual(describeKeys(remedies)?.split('\n').slice(1), [
    '  --state-from is master.stateFrom or replica.stateFrom',
    '  --min-free-disk is minFreeDisk',
    '  --client is master.client',
    '',
  ])
  assert.equal(
    describeKeys(['run drover status --members, or start geth with --ws --state.scheme path']),
    undefined,
  )
})

test("every flag in a condition's remedy has a key, unless it is a command's or is derived from the file", () => {
  const flags = Object.values(CONDITIONS).flatMap(({ remedy }) => remedy.match(/--[\w-]+/g) ?? [])
  const without = new Set(flags.filter((flag) => describeKeys([flag]) === undefined))
  assert.deepEqual([...without].toSorted(), ['--control', '--force', '--release', '--status'])
})
