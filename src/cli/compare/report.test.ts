import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import test from 'node:test'
import * as fc from 'fast-check'
import type { Verdict } from '#ethereum/rpc/compare/judge.ts'
import { type CallSource, formatSources, parseSources } from '#ethereum/rpc/compare/sources.ts'
import { FORWARD_REASONS } from '#ethereum/rpc/methods/forward-reasons.ts'
import { Coverage } from './coverage.ts'
import { Offload } from './forecast.ts'
import { coresAt, type Reading, watchMembers } from './member-cost.ts'
import { outcomeOf, sourcesIn } from './outcome.ts'
import { renderRun, verdictOf } from './report.ts'
import type { Run } from './run.ts'
import { Report } from './tally.ts'

const SAME: Verdict = { kind: 'same' }
const DIFFERENT: Verdict = { kind: 'different', path: 'result', client: 1, gateway: 2 }
const REPLICA: CallSource = { source: 'replica' }
const NODE: CallSource = { source: 'node', reason: 'old_state' }
const CACHED_NODE: CallSource = { source: 'cache', reason: 'no_rules' }
const FETCHED: CallSource = { source: 'node', reason: 'fetched' }

type Calls = readonly [count: number, method: string, verdict: Verdict, from?: CallSource | undefined]

function runOf(...groups: readonly Calls[]): Run {
  const report = new Report(new Coverage('no request used it'))
  const offload = new Offload()
  for (const [count, method, verdict, from] of groups)
    for (let i = 0; i < count; i++) {
      const call = { method, params: [] }
      report.record(call, outcomeOf(verdict, from), { calls: [call], isBatch: false })
      offload.record(call, verdict, from)
    }

  const cores = { kind: 'measured', rate: 2_000, gateways: 0.25, replicas: 1.5 } as const
  const node = { kind: 'measured', rate: 2_000, cores: 4, process: 'geth' } as const
  const forecast = { ...offload.summary(), cores, node }
  return {
    requests: 9,
    firstBlock: 7,
    summary: report.summary(),
    forecast,
    notes: [],
    abortReason: undefined,
  }
}

test('verdictOf passes a run only if Drover itself answered a call, and none differs', () => {
  const cases: [CallSource | undefined, boolean][] = [
    [REPLICA, true],
    [{ source: 'cache' }, true],
    [FETCHED, true],
    [{ source: 'replica', reason: 'dev_node' }, true],
    [NODE, false],
    [CACHED_NODE, false],
    [{ source: 'upstream', reason: 'old_block' }, false],
    [undefined, false],
  ]
  for (const [from, ok] of cases) {
    for (const verdict of [SAME, { kind: 'known', reason: 'dialect' } as const])
      assert.equal(verdictOf(runOf([50, 'eth_call', verdict, from])).ok, ok, JSON.stringify(from))

    const withDifference = runOf([1, 'eth_call', SAME, REPLICA], [1, 'eth_call', DIFFERENT, from])
    assert.equal(verdictOf(withDifference).text, 'Failed. Drover differs from the node in 1 call.')
  }
})

test('renderRun leads with the verdict, accounts for every call, and forecasts', () => {
  const run = runOf(
    [1_500, 'eth_call', SAME, REPLICA],
    [100, 'eth_getBalance', SAME, FETCHED],
    [20, 'web3_clientVersion', { kind: 'known', reason: 'client-version' }, REPLICA],
    [200, 'eth_call', SAME, NODE],
    [40, 'eth_call', SAME, CACHED_NODE],
    [60, 'eth_sendRawTransaction', { kind: 'skipped', reason: 'not sent: a write' }],
    [80, 'eth_getFilterChanges', { kind: 'skipped', reason: 'not sent: a filter' }],
  )
  assert.equal(
    renderRun(run, 'brief'),
    `Passed. Drover itself answered 1,620 of 2,000 calls, with no unexpected difference.

2,000 calls in 9 requests, from block 7 on:
  1,600 same: Drover answered as the node did
      0 different
      0 refused
     20 known: explained in docs/reference/differences-from-geth.md
         20 client-version (web3_clientVersion)
    240 forwarded: not compared, because the node answered for Drover
        200 ${FORWARD_REASONS.old_state} (eth_call)
         40 ${FORWARD_REASONS.no_rules} (eth_call)
    140 skipped: not compared
         80 not sent: a filter (eth_getFilterChanges)
         60 not sent: a write (eth_sendRawTransaction)

Forecast: 80.0 % of these calls need no node. The rest stay on it:
   10.0 % ${FORWARD_REASONS.old_state} (eth_call)
    5.0 % ${FORWARD_REASONS.fetched} (eth_getBalance)
    3.0 % ${FORWARD_REASONS.transaction} (eth_sendRawTransaction)
    2.0 % ${FORWARD_REASONS.no_rules} (eth_call)
At 2,000 requests a second, replicas need about 1.50 cores in all, and gateways 0.25.
To serve 2,000 requests a second itself, the node (geth) needs about 4.00 cores.

Add --summary for the counts and latency of each method, and those not compared.`,
  )

  const full = renderRun(run, 'full')
  assert.match(full, /^eth_call +1500 +– +– +– +240 +– +13\.8 %/m)
  assert.match(full, /^not compared: no request used it$/m)
})

test('renderRun stays short and its reasons add up, however many there are', () => {
  const nameOf = (i: number): string => 'x'.repeat(i + 1)
  const skipped = Array.from(
    { length: 300 },
    (_, i): Calls => [2, 'eth_call', { kind: 'skipped', reason: nameOf(i) }],
  )
  const different = Array.from({ length: 50 }, (_, i): Calls => [1, nameOf(i), DIFFERENT, REPLICA])
  const run = runOf(...skipped, ...different)

  for (const detail of ['brief', 'full'] as const) {
    const [, rows = ''] = /600 skipped.*\n((?: +\d+ .*\n)+)/.exec(renderRun(run, detail)) ?? []
    const counts = rows.match(/\d+/g)?.map(Number) ?? []
    assert.equal(
      counts.reduce((sum, count) => sum + count, 0),
      600,
    )
  }
  assert.ok(renderRun(run, 'brief').split('\n').length < 60)
})

test("Offload weighs forwarded calls by the node's time for them", () => {
  const offload = new Offload()
  const sent = [
    [REPLICA, 5],
    [CACHED_NODE, 4],
    [NODE, 3],
  ] as const
  for (const [from, ms] of sent) offload.record({ method: 'eth_call', params: [] }, SAME, from, ms)
  assert.equal(offload.forwardedShare(), 0.25)
})

test('coresAt scales only the CPU time that the replay has added, and only if it has measured all of it', () => {
  const reportsOf = (cpuSeconds: Readonly<Record<string, number>>, atSeconds = 20): Reading => ({
    atSeconds,
    reports: Object.entries(cpuSeconds).map(([name, seconds]) => ({
      name,
      address: name,
      role: name.split(' ')[0] as 'gateway' | 'replica' | 'master',
      counters: { cpuSeconds: seconds, memoryBytes: 1 },
      conditions: [],
      peers: [],
      members: [],
    })),
    unheard: [],
  })
  const replay = { requests: 1_000, rate: 500 }
  const start = reportsOf({ gateway: 10, 'replica a': 20, 'replica b': 30, master: 1 }, 0)
  const end = reportsOf({ gateway: 11, 'replica a': 22, 'replica b': 34, master: 99 }, 8)
  const later = reportsOf({ gateway: 11, 'replica a': 23, 'replica b': 35, master: 99 }, 12)
  assert.deepEqual(coresAt(replay, { start, end, later }), {
    kind: 'measured',
    rate: 500,
    gateways: 0.5,
    replicas: 1.5,
  })

  const unusable = [
    reportsOf({ gateway: 11, 'replica a': 22 }),
    reportsOf({ gateway: 11, 'replica a': 22, 'replica c': 34 }),
    reportsOf({ gateway: 11, 'replica a': 52, 'replica b': 1 }),
  ]
  for (const reports of unusable)
    assert.equal(coresAt(replay, { start, end, later: reports }).kind, 'unknown')
})

test('watchMembers measures neither a short replay, nor a gateway that serves no reports', async () => {
  await using server = createServer((_, response) => response.writeHead(404).end()).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const measure = await watchMembers(`http://127.0.0.1:${(server.address() as AddressInfo).port}`)

  assert.match(JSON.stringify(await measure({ requests: 10, rate: 500 })), /unknown.*replay at least 500/)
  assert.match(JSON.stringify(await measure({ requests: 1_000, rate: 500 })), /unknown.*admin port/)
})

test('parseSources returns what formatSources has listed, and a truncated header misattributes no call', async () => {
  const sources = fc.array(fc.constantFrom(REPLICA, NODE, CACHED_NODE), { maxLength: 2_000, size: 'max' })
  await fc.assert(
    fc.property(sources, (given) => {
      const header = formatSources(given)
      const parsed = parseSources(header, given.length)
      assert.ok(header.length <= 1_500)
      assert.deepEqual(given.length > 300 ? parsed.map((one, i) => one ?? given[i]) : parsed, given)
    }),
  )
})

test('sourcesIn judges by the whole request beside an older gateway, and not at all without its headers', () => {
  const kindsOf = (headers: Record<string, string>) =>
    sourcesIn(headers, 2).map((from) => outcomeOf(SAME, from).kind)
  const explained = { 'x-drover-explain': 'sent to r1' }
  const forwarded = { ...explained, 'x-drover-forwarded': '1' }

  assert.deepEqual(kindsOf({}), ['skipped', 'skipped'])
  assert.deepEqual(kindsOf(explained), ['same', 'same'])
  assert.deepEqual(kindsOf(forwarded), ['forwarded', 'forwarded'])
  assert.deepEqual(kindsOf({ ...forwarded, 'x-drover-sources': 'replica=1; node:new=0' }), [
    'forwarded',
    'same',
  ])
})
