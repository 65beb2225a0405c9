import assert from 'node:assert/strict'
import test from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { checkFlashblocks } from './flashblocks.ts'

const HEAD = { number: '0xd', transactions: ['0x01'] }
const NEXT = { number: '0xe', transactions: ['0x02'] }
const EARLY = { blockNumber: '0xe' }

/** `pending` has the node's responses in turn, and the last one from then on. Its head is block 13 by default. */
const CASES = [
  { name: 'a receipt before its block', pending: [NEXT], receipt: EARLY, isFound: true },
  {
    name: 'the same after a gap between flashblocks',
    pending: [HEAD, HEAD, NEXT],
    receipt: EARLY,
    isFound: true,
  },
  { name: "a pending block from the node's pool", pending: [NEXT], receipt: null },
  { name: 'an empty pending block', pending: [{ ...NEXT, transactions: [] }], receipt: EARLY },
  { name: 'the latest block in its place', pending: [HEAD], receipt: { blockNumber: '0xd' } },
  { name: 'a block that arrives during the check', pending: [NEXT], receipt: EARLY, head: '0xe' },
  { name: 'no pending block', pending: [null], receipt: null },
  { name: 'an error for the pending block', pending: [undefined], receipt: null },
]

for (const { name, pending, receipt, head = '0xd', isFound = false } of CASES)
  test(`checkFlashblocks ${isFound ? 'names --preconfirmations' : 'finds nothing'} for ${name}`, async () => {
    const clock = createVirtualClock()
    let reads = 0
    const request = async (method: string): Promise<RpcOutcome> => {
      if (method === 'eth_blockNumber') return { result: head }
      if (method === 'eth_getTransactionReceipt') return { result: receipt }
      const result = pending[Math.min(reads++, pending.length - 1)]
      return result === undefined ? { error: { code: -32000, message: 'not available' } } : { result }
    }

    const findings = checkFlashblocks({ request }, clock)
    await clock.advance(1_000)
    assert.deepEqual(
      (await findings).map(({ text }) => text.includes('--preconfirmations')),
      isFound ? [true] : [],
    )
  })
