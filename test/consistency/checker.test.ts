import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  type Block,
  type Entry,
  HistoryChecker,
  type Observation,
  type Violation,
  VIOLATIONS,
} from './checker.ts'

const five = { number: 5, hash: 'a' }
const six = { number: 6, hash: 'b' }
const sibling = { number: 6, hash: 'c' }
const latest = (block: Block): Observation => ({ of: 'latest', block })
const balance = (value: string): Observation => ({ of: 'balance', value })
const exchange = (...observations: Observation[]): Entry[] => [
  { kind: 'sent', client: 0 },
  { kind: 'answered', client: 0, observations },
]
const notified = (block: Block): Entry => ({ kind: 'notified', client: 1, block })
const denial = exchange({ of: 'byHash', requested: six, block: null })
const transaction = { hash: 't', sender: 's', nonce: 0 }
const send = (error: string | null): Observation => ({ of: 'send', transaction, error })
const receipt = (includedIn: Block | null): Observation => ({ of: 'receipt', transaction, includedIn })
const nonce = (of: 'latestNonce' | 'pendingNonce', nonce: number): Observation => ({ of, sender: 's', nonce })
const tooLow = send('nonce too low')
const included: Entry = { kind: 'included', hash: transaction.hash, block: six.hash }

const CASES: readonly (readonly [string, Violation | undefined, ...(Entry | Entry[])[]])[] = [
  ['a lower head', 'stepsBack', exchange(latest(six)), exchange(latest(five))],
  [
    'a lower head for an earlier request',
    undefined,
    { kind: 'sent', client: 1 },
    exchange(latest(six)),
    { kind: 'answered', client: 1, observations: [latest(five)] },
  ],
  ['a head below a notification', 'stepsBack', notified(six), exchange(latest(five))],
  ['a late notification', undefined, exchange(latest(six)), notified(five), exchange(latest(six))],
  ['a reorg', undefined, exchange(latest(six)), exchange(latest(sibling)), exchange(latest(sibling))],
  [
    'the old branch after the new one',
    'stepsBack',
    exchange(latest(six)),
    exchange(latest(sibling)),
    exchange(latest(six)),
  ],
  [
    'a lower finalized block',
    'stepsBack',
    exchange({ of: 'finalized', block: six }),
    exchange({ of: 'finalized', block: five }),
  ],
  [
    'null for a shown number',
    'shownButUnknown',
    exchange(latest(six)),
    exchange({ of: 'byNumber', requested: six, block: null }),
  ],
  ['null for a shown hash', 'shownButUnknown', exchange(latest(six)), denial],
  ['null for a removed block', undefined, exchange(latest(six)), denial, { kind: 'removed', hash: six.hash }],
  [
    'a head that a subscription has passed',
    'stepsBack',
    notified(six),
    notified(sibling),
    exchange(latest(six)),
  ],
  [
    'a subscription that begins in the past',
    'stepsBack',
    exchange(latest(five)),
    exchange(latest(six)),
    { kind: 'subscribing', client: 1 },
    notified(five),
  ],
  [
    'the old branch by number',
    'stepsBack',
    exchange(latest(six)),
    exchange(latest(sibling)),
    exchange({ of: 'byNumber', requested: six, block: six }),
  ],
  [
    'null for a block that is removed only later',
    'shownButUnknown',
    exchange(latest(six)),
    denial,
    exchange(latest(six)),
    { kind: 'removed', hash: six.hash },
  ],
  [
    'a wrong balance at a number',
    'invented',
    exchange(latest(six), balance('0x1')),
    exchange({ of: 'balance', requested: six, value: '0x2' }),
  ],
  ['a batch on two branches', 'tornBatches', exchange(latest(six), latest(sibling))],
  ['a batch with two states', 'tornBatches', exchange(balance('0x1'), balance('0x2'))],
  [
    'a wrong balance',
    'invented',
    exchange(latest(six), balance('0x0')),
    { kind: 'truth', hash: six.hash, fact: 'balance', value: '0x1' },
  ],
  [
    'no receipt after `nonce too low`',
    'revealedButDenied',
    exchange(tooLow),
    exchange(receipt(null)),
    included,
  ],
  [
    'no receipt after `nonce too low` in one batch',
    'revealedButDenied',
    exchange(tooLow, receipt(null)),
    included,
  ],
  ['no receipt before `nonce too low` in one batch', undefined, exchange(receipt(null), tooLow), included],
  ['no receipt of a replaced transaction', undefined, exchange(tooLow), exchange(receipt(null))],
  ['no receipt after a hash', undefined, exchange(send(null)), exchange(receipt(null)), included],
  ['no receipt after a receipt', 'revealedButDenied', exchange(receipt(six)), exchange(receipt(null))],
  ['a receipt in another block', 'invented', exchange(receipt(five)), included],
  ['a head below a receipt', 'revealedButDenied', exchange(receipt(six)), exchange(latest(five))],
  [
    'an old nonce after `nonce too low`',
    'revealedButDenied',
    exchange(tooLow),
    exchange(nonce('latestNonce', 0)),
  ],
  [
    'an old nonce for an earlier request',
    undefined,
    { kind: 'sent', client: 1 },
    exchange(tooLow),
    { kind: 'answered', client: 1, observations: [nonce('latestNonce', 0)] },
  ],
  [
    'a pending nonce below the latest',
    'revealedButDenied',
    exchange(nonce('latestNonce', 2), nonce('pendingNonce', 1)),
  ],
  [
    'a pending nonce without a sent transaction',
    'revealedButDenied',
    exchange(send(null), nonce('pendingNonce', 0)),
  ],
  [
    "a head below the pending block's parent",
    'revealedButDenied',
    exchange({ of: 'revealed', by: 'pending', number: 6 }),
    exchange(latest(five)),
  ],
  [
    'a head below the one in an error',
    'revealedButDenied',
    exchange({ of: 'error', message: 'request beyond head block: requested 9, head 6' }),
    exchange(latest(five)),
  ],
  ['another block than the asked one', 'invented', exchange({ of: 'byNumber', requested: six, block: five })],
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
