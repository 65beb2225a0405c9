import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ClusterStatus, Level, Service } from '#cluster/status/contract.ts'
import type { Hex } from '#test/e2e/geth/devnet.ts'
import type { Stack } from '#test/chaos/chaos.ts'
import { EventChecker } from './event-checker.ts'
import {
  contradictionIn,
  exceptionsOf,
  type Failure,
  type Impairment,
  judge,
  type Observations,
  type Truth,
} from './judge.ts'

const failure = (kind: Failure['kind'], fromMs = 10): Failure[] => [
  { kind, text: '', fromMs, toMs: fromMs + 1 },
]

test('judge excuses only the failures that an exception covers', () => {
  const exceptions = [{ exception: 'a gateway is cut off from its group', fromMs: 5, toMs: 20 }] as const
  const cases: [Partial<Observations>, string][] = [
    [{ nodes: failure('error'), exceptions }, 'served'],
    [{ drover: failure('timeout') }, 'worse'],
    [{ drover: failure('error'), nodes: failure('wrong') }, 'worse'],
    [{ drover: failure('error'), nodes: failure('timeout') }, 'both failed'],
    [{ drover: failure('error'), exceptions }, 'exception'],
    [{ drover: failure('error', 1), exceptions }, 'worse'],
    [{ drover: failure('error', 21), exceptions }, 'worse'],
    [{ bystander: failure('error'), exceptions }, 'worse'],
    [{ drover: failure('wrong'), nodes: failure('error'), exceptions }, 'worse'],
  ]
  for (const [seen, expected] of cases) {
    const { outcome } = judge({ drover: [], nodes: [], bystander: [], exceptions: [], ...seen })
    assert.equal(outcome, expected, JSON.stringify(seen))
  }
})

test('exceptionsOf finds only the exceptions of P9', () => {
  const twoGateways: Impairment[] = ['node1 gateway down', 'node2 gateway down']
  const cases: [Stack, Impairment[], RegExp][] = [
    ['built-in', ['node1 replica down', 'node2 replica down', 'node1 feed down'], /^$/],
    ['kafka', ['node1 master down', 'node1 node down'], /^$/],
    ['kafka', ['node1 master down', 'node2 node down'], /^no reachable/],
    ['kafka', ['control store down', 'node1 gateway down'], /^$/],
    ['kafka', ['control store down', 'node1 gateway dead'], /^a voter/],
    ['kafka', [...twoGateways, 'node1 gateway dead'], /^$/],
    ['built-in', twoGateways, /^$/],
    ['built-in', [...twoGateways, 'node1 gateway dead'], /^a voter/],
  ]
  for (const [stack, impairments, expected] of cases)
    assert.match(exceptionsOf(impairments, stack).join(), expected)
})

test('contradictionIn objects to false health and to a false outage', () => {
  const contradicts = (
    [level, effect, service]: [Level, string, Service],
    truth: Partial<Truth>,
  ): boolean => {
    const status = {
      verdict: { level, title: '', effect },
      gateways: [{ service }],
    } as unknown as ClusterStatus
    return contradictionIn(status, { callers: 'served', unready: [], ...truth }) !== undefined
  }
  assert.ok(!contradicts(['ok', '', 'serving'], {}))
  assert.ok(contradicts(['ok', '', 'serving'], { callers: 'failing' }))
  assert.ok(contradicts(['ok', '', 'serving'], { unready: ['node1-replica'] }))
  assert.ok(contradicts(['warning', 'Requests to them fail.', 'serving'], {}))
  assert.ok(contradicts(['critical', '', 'serving'], {}))
  assert.ok(contradicts(['warning', '', 'refusing'], {}))
  assert.ok(!contradicts(['critical', '', 'refusing'], { callers: 'failing' }))
})

test('EventChecker finds skipped and repeated events, and logs that were not removed', () => {
  const differences = (heads: Hex[], logs: string[]): string => {
    const events = new EventChecker('subscriber')
    events.begin(0)
    for (const hash of heads) events.takeHead(hash)
    for (const log of logs)
      events.takeLog({
        blockNumber: '0x1',
        logIndex: '0x0',
        blockHash: log.slice(-3),
        removed: log.startsWith('-'),
      })
    const blocks = [{ number: 1, hash: '0xa', payload: { transactions: ['0x'] } }] as const
    return events.compare({ blocks, height: 1, builtAtMs: new Map([['0xa', 1]]), wasHead: () => true }).join()
  }
  assert.equal(differences(['0xb', '0xa'], ['0xb', '-0xb', '0xa']), '')
  assert.match(differences([], ['0xa']), /missed the head/)
  assert.match(differences(['0xa'], []), /missed log/)
  assert.match(differences(['0xa', '0xa'], ['0xa', '0xa']), /head 0xa twice.*0xa twice/)
  assert.match(differences(['0xa'], ['0xb', '0xa']), /missed the removal/)
})
