import assert from 'node:assert/strict'
import test from 'node:test'
import { Listing, type TrustAtHead } from '#master/listing/listing.ts'
import { checkMovingCalls, type Traffic } from './moving-calls.ts'

const FORK = { key: 'nextTime', at: 2_000_000_000 }
const UNTRUSTED = { isTrusted: false, untrustedAhead: [] }
const readsInLastMinute = { bySource: {}, forwarded: [], calls: 12_000, forwardedCalls: 500 }

/** Returns the text of the finding for a chain that is not in the table. */
async function textFor(trust: TrustAtHead, traffic?: Traffic): Promise<string | undefined> {
  const node = { chainId: 7n, genesis: { hash: '0x07', timestamp: 0 }, version: 'Geth', config: {} }
  const listing = new Listing({ ...node, ownConfig: {}, report: undefined }, [])
  const head = { number: 1, timestamp: 1 }
  return (await checkMovingCalls({ listing, head, trust }, async () => traffic))?.text
}

test('checkMovingCalls counts the calls that masters without the table serve as portable calls', async () => {
  const traffic = { portable: { state: 'on', samples: 1 }, readsInLastMinute } as const
  assert.match(
    (await textFor(UNTRUSTED, traffic)) ?? '',
    /11,500 of the 12,000 calls .* would move to the nodes/,
  )
})

test('checkMovingCalls says that the nodes serve all calls where none would move', async () => {
  for (const traffic of [undefined, { portable: { state: 'off', samples: 0 }, readsInLastMinute } as const])
    assert.match(
      (await textFor(UNTRUSTED, traffic)) ?? '',
      /does not know the chain, so .* the nodes serve every call/,
    )
})

test('under trusted rules, checkMovingCalls reports only a fork that ends them', async () => {
  assert.equal(await textFor({ isTrusted: true, untrustedAhead: [] }, { readsInLastMinute }), undefined)
  assert.match(
    (await textFor({ isTrusted: true, untrustedAhead: [FORK] }, { readsInLastMinute })) ?? '',
    /at the fork nextTime 2000000000, .* 11,500 of the 12,000 calls/,
  )
})
