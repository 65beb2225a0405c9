import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Block, type Entry, HistoryChecker, type Said, type Violation, VIOLATIONS } from './checker.ts'

const [five, six, sibling] = [
  { number: 5, hash: 'a' },
  { number: 6, hash: 'b' },
  { number: 6, hash: 'c' },
]
const latest = (block: Block): Said => ({ of: 'latest', block })
const balance = (value: string): Said => ({ of: 'balance', value })
const asks = (...said: Said[]): Entry[] => [
  { kind: 'sent', client: 0 },
  { kind: 'answered', client: 0, said },
]
const told = (block: Block): Entry => ({ kind: 'notified', client: 1, block })
const denial = asks({ of: 'byHash', asked: six, block: null })

const CASES: readonly (readonly [string, Violation | undefined, ...(Entry | Entry[])[]])[] = [
  ['a lower head', 'stepsBack', asks(latest(six)), asks(latest(five))],
  [
    'a lower head for an earlier request',
    undefined,
    { kind: 'sent', client: 1 },
    asks(latest(six)),
    { kind: 'answered', client: 1, said: [latest(five)] },
  ],
  ['a head below a notification', 'stepsBack', told(six), asks(latest(five))],
  ['a late notification', undefined, asks(latest(six)), told(five), asks(latest(six))],
  ['a reorg', undefined, asks(latest(six)), asks(latest(sibling)), asks(latest(sibling))],
  [
    'the old branch after the new one',
    'stepsBack',
    asks(latest(six)),
    asks(latest(sibling)),
    asks(latest(six)),
  ],
  [
    'a lower finalized block',
    'stepsBack',
    asks({ of: 'finalized', block: six }),
    asks({ of: 'finalized', block: five }),
  ],
  [
    'null for a shown number',
    'shownButUnknown',
    asks(latest(six)),
    asks({ of: 'byNumber', asked: six, block: null }),
  ],
  ['null for a shown hash', 'shownButUnknown', asks(latest(six)), denial],
  ['null for a removed block', undefined, asks(latest(six)), denial, { kind: 'removed', hash: six.hash }],
  ['a head that a subscription has passed', 'stepsBack', told(six), told(sibling), asks(latest(six))],
  [
    'a subscription that begins in the past',
    'stepsBack',
    asks(latest(five)),
    asks(latest(six)),
    { kind: 'subscribing', client: 1 },
    told(five),
  ],
  [
    'the old branch by number',
    'stepsBack',
    asks(latest(six)),
    asks(latest(sibling)),
    asks({ of: 'byNumber', asked: six, block: six }),
  ],
  [
    'null for a block that is removed only later',
    'shownButUnknown',
    asks(latest(six)),
    denial,
    asks(latest(six)),
    { kind: 'removed', hash: six.hash },
  ],
  [
    'a wrong balance at a number',
    'invented',
    asks(latest(six), balance('0x1')),
    asks({ of: 'balance', asked: six, value: '0x2' }),
  ],
  ['a batch on two branches', 'tornBatches', asks(latest(six), latest(sibling))],
  ['a batch with two states', 'tornBatches', asks(balance('0x1'), balance('0x2'))],
  [
    'a wrong balance',
    'invented',
    asks(latest(six), balance('0x0')),
    { kind: 'truth', hash: six.hash, fact: 'balance', value: '0x1' },
  ],
  ['another block than the asked one', 'invented', asks({ of: 'byNumber', asked: six, block: five })],
]

for (const [name, expected, ...history] of CASES)
  test(`HistoryChecker classifies ${name} as ${expected ?? 'valid'}`, () => {
    const checker = new HistoryChecker()
    for (const entry of history.flat()) checker.take(entry)
    const { counts } = checker.verdict()
    assert.deepEqual(
      VIOLATIONS.filter((kind) => counts[kind] > 0),
      expected ? [expected] : [],
    )
  })
