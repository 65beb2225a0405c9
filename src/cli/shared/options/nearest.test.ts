import assert from 'node:assert/strict'
import test from 'node:test'
import { nearestCommand } from './nearest.ts'

const NAMES = ['replica', 'master', 'feed', 'feed serve', 'feed show', 'config show', 'drain']

test('a mistyped command is known, whatever follows it', () => {
  for (const [typed, meant] of [
    ['repilca', 'replica'],
    ['repilca --id r1 --feed 127.0.0.1:8650', 'replica'],
    ['feed srve --datadir x', 'feed serve'],
    ['mastr http://127.0.0.1:8640', 'master'],
    ['confg show replica', 'config show'],
    ['xyzzy', undefined],
    ['--id r1', undefined],
  ] as const)
    assert.equal(nearestCommand(typed.split(' '), NAMES), meant, typed)
})
