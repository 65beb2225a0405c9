import assert from 'node:assert/strict'
import test from 'node:test'
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import { configAtFork } from '#ethereum/chain/fork/reported-rules.ts'
import { Listing } from '#master/listing/listing.ts'
import { checkMovingCalls, predictTrust, type Traffic } from './moving-calls.ts'

const readsInLastMinute = { bySource: {}, forwarded: [], calls: 12_000, forwardedCalls: 500 }
const TRUSTED: Traffic = { readsInLastMinute }
const PORTABLE: Traffic = { readsInLastMinute, portable: { state: 'on', samples: 1 } }
const FORWARDED: Traffic = { readsInLastMinute, portable: { state: 'off', samples: 0 } }
const PAST_FORK = { pastBlock: 5 }
const NEXT_FORK = { nextTime: 2_000_000_000 }

interface Node {
  /** The unknown forks of its config. */
  readonly forks?: JsonObject
  readonly differs?: boolean
}

/** Returns the text of the finding for a chain that is not in the table. */
function textFor({ forks, differs = false }: Node, traffic?: Traffic): string {
  const json = { ...configAtFork('prague', 7), ...forks }
  const node = { chainId: 7n, genesis: { hash: '0x07', timestamp: 0 }, version: 'Geth', config: json }
  const listing = new Listing({ ...node, ownConfig: json, report: undefined }, [])
  const head = { number: 10, timestamp: 10 }
  const trust = predictTrust({ config: parseChainConfig(json), hasRules: true, differs }, head, traffic)
  return checkMovingCalls({ listing, head, trust }, traffic)?.text ?? 'none'
}

test('checkMovingCalls counts the calls that masters without the table serve as portable calls', () => {
  assert.match(
    textFor({ forks: PAST_FORK }, PORTABLE),
    /11,500 of the 12,000 calls .* would move to the nodes/,
  )
})

test('checkMovingCalls counts the calls that masters without the probe serve under rules that differ', () => {
  for (const node of [{ differs: true }, { differs: true, forks: NEXT_FORK }])
    assert.match(textFor(node, TRUSTED), /--trust-rules-at, .* 11,500 of the 12,000 calls .* would move/)
})

test('checkMovingCalls says that the nodes serve all calls where none would move', () => {
  for (const node of [{ forks: PAST_FORK }, { differs: true }])
    for (const traffic of [undefined, FORWARDED])
      assert.match(textFor(node, traffic), /does not know the chain, so .* the nodes serve every call/)
})

for (const [name, forks] of Object.entries({ 'known rules': {}, 'a fork that the masters trust': PAST_FORK }))
  test(`under ${name}, checkMovingCalls reports only a fork that ends the trust`, () => {
    assert.equal(textFor({ forks }, TRUSTED), 'none')
    assert.match(
      textFor({ forks: { ...forks, ...NEXT_FORK } }, TRUSTED),
      /at the fork nextTime 2000000000, .* 11,500 of the 12,000 calls/,
    )
  })
