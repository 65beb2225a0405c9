/**
 * Replays the recordings on which the table of known chains rests: of Base's node at Denim, BSC 1.8.3 at Jenner,
 * bor 2.13.2 at Salvador, and op-reth 2.12.0 at Karst and Lagoon. A change to the probe needs new ones
 * (docs/internals/testing.md#other-execution-clients).
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { withValue } from '#ethereum/chain/fork/fork-keys.ts'
import { Listing } from '#master/listing/listing.ts'
import { fetchRulesEvidence } from '#master/rules/rules-evidence.ts'
import { DEVNET_CHAIN_ID } from '#test/e2e/geth/devnet.ts'
import { runGuard } from '#test/e2e/portable/guard-run.ts'
import { readRecording, RECORDED_CHAINS, type RecordedNode, replayOf } from '#test/e2e/portable/recording.ts'
import { shippedEntry } from '#test/support/known-chain.ts'

/** The fork of each recording, and one that follows, as its node's config would have it. */
const FORKS = {
  base: ['base.denimTime', 'base.everest'],
  bsc: ['jennerTime', 'hookeTime'],
  bor: ['bor.salvadorBlock', 'bor.hampiBlock'],
  'op-reth-karst': ['karstTime', 'laterTime'],
  'op-reth-lagoon': ['lagoonTime', 'laterTime'],
} as const
/** A call is forwarded if it needs a check that the recording lacks, so a replay may serve a few less. */
const SERVED_SHARE_MIN = 0.95

for (const name of Object.keys(RECORDED_CHAINS) as RecordedNode[]) {
  const entry = shippedEntry(...(RECORDED_CHAINS[name] as readonly [string, string?]))
  const [recordedFork, next] = FORKS[name]
  const recording = readRecording(name)
  const request = replayOf(recording)

  test(`the entry of ${entry.name} lists the recorded ${name}, but not at ${next}`, async () => {
    const chainId = BigInt(DEVNET_CHAIN_ID)
    const { head, report, ownConfig = {} } = await fetchRulesEvidence({ request }, chainId)
    const { result: version } = (await request('web3_clientVersion', [])) as { result: string }
    const genesis = { hash: entry.genesisHash, timestamp: head.timestamp }
    const node = { chainId, genesis, version, report, ownConfig, config: {} }
    const table = [{ ...entry, chainId: String(chainId) }]

    assert.equal(new Listing(node, table).objection(head), undefined)
    const forks = entry.forks.filter((fork) => fork !== recordedFork)
    const withoutRecorded = [{ ...entry, chainId: String(chainId), forks }]
    assert.match(new Listing(node, withoutRecorded).objection(head) ?? '', /does not know the fork/)

    const later = { ...node, ownConfig: withValue(ownConfig, next, 0) }
    assert.match(new Listing(later, table).objection(head) ?? '', new RegExp(`fork ${next}`))
  })

  test(`no adversarial call or estimate that the guard serves differs from that of ${name}`, async () => {
    const node = { request, alloc: recording.alloc, refusedAccounts: entry.refusedAccounts, isRecorded: true }
    const { counts, differences } = await runGuard(node, recording.calls)

    assert.deepEqual(differences, [])
    for (const method of ['call', 'estimate']) {
      const [now = 0, recorded = Number.NaN] = [counts, recording.counts].map((all) => all[method]?.calls)
      assert.ok(now >= SERVED_SHARE_MIN * recorded, `${method}: ${now} are served, and ${recorded} were`)
    }
  })
}
