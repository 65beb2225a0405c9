import assert from 'node:assert/strict'
import test from 'node:test'
import { crc32 } from 'node:zlib'
import * as fc from 'fast-check'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { forksToAnnounce } from '#ethereum/chain/fork/announced-forks.ts'
import { forksIn, withValue } from '#ethereum/chain/fork/fork-keys.ts'
import { nearestConfig, parseChainConfig, withoutUntestedRules } from '#ethereum/chain/fork/fork-schedule.ts'
import { KNOWN_CHAINS } from '#ethereum/chain/fork/known-chains.ts'
import { configText, withForks } from '#ethereum/chain/fork/later-forks.ts'
import { presetConfig, presetGenesisHash } from '#ethereum/chain/fork/presets.ts'
import { configAtFork, precompilesOf, systemContractsOf } from '#ethereum/chain/fork/reported-rules.ts'
import { type ChainConfig, CONFIG_KEY, describeFork, isActive } from '#ethereum/chain/fork/rules.ts'
import type { ChainPoint, RulesRecord } from '#ethereum/chain/fork/trust.ts'
import { borConfig, opConfig } from '#ethereum/chain/testing/other-configs.ts'
import { faultCode } from '#base/lib/fault.ts'
import { silent } from '#base/io/logger.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { Listing } from '#master/listing/listing.ts'
import { createMasterMetrics, MASTER_CONDITIONS } from '#master/metrics.ts'
import { type ForkParts, reportForks } from '#master/status/next-fork.ts'
import { createReportedState } from '#master/testing/reported-state.ts'
import { createConditions } from '#base/telemetry/conditions.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { sized } from '#test/support/size.ts'
import { fetchRules, requireAgreement, trackRules } from './chain-config.ts'
import { type ClientChain, describeRejections } from './choose-rules.ts'
import { reuseConfigResponses } from './rules-evidence.ts'

const CUSTOM = { hash: `0x${'ab'.repeat(32)}` as BlockHash, timestamp: 50 }
const HOODI = { hash: presetGenesisHash('hoodi') as BlockHash, timestamp: 1_742_212_800 }
const HEAD = 1_000
const blobs = (max: number) => ({ target: 1, max, baseFeeUpdateFraction: 5_007_716 })
const NO_RECORDS = { own: undefined, others: [] }
const NO_METHOD = { error: { code: -32601, message: 'Method not found' } }

/** A node whose real config is `config`. A key `moonTime` is a fork that changes only opcodes. */
interface Node {
  config: JsonObject
  now: number
  genesis?: typeof CUSTOM
  /** Its newest blocks, if their numbers matter. */
  blocks?: readonly ChainPoint[]
  /** The block numbers that are part of its fork ID. */
  forkBlocks?: readonly number[]
  /** What it returns from `admin_nodeInfo`. */
  own?: unknown
  /** `eth_config`, as a function of the correct response. */
  report?: (response: JsonObject) => unknown
}

const timesIn = (json: JsonObject): number[] =>
  [
    ...new Set(
      Object.keys(json).flatMap((key) => (key.endsWith('Time') ? ((json[key] as number) ?? []) : [])),
    ),
  ].sort((a, b) => a - b)
const knownRules = (json: JsonObject, timestamp: number, number = HEAD) =>
  nearestConfig(parseChainConfig(json)).rulesAt(number, timestamp)

function ethConfig({ config, now, genesis = CUSTOM, blocks, forkBlocks = [] }: Node): JsonObject {
  const times = timesIn(config)
  const entry = (at: number | undefined) => {
    if (at === undefined) return null
    const rules = knownRules(config, at, blocks?.at(-1)?.number)
    const passed = [...forkBlocks, ...times.filter((time) => time > genesis.timestamp && time <= at)]
    const hashed = genesis.hash.slice(2) + passed.map((time) => time.toString(16).padStart(16, '0')).join('')
    return {
      activationTime: at <= genesis.timestamp ? 0 : at,
      chainId: `0x${rules.chainId.toString(16)}`,
      forkId: `0x${crc32(Buffer.from(hashed, 'hex')).toString(16).padStart(8, '0')}`,
      blobSchedule: { ...rules.blob, baseFeeUpdateFraction: Number(rules.blob?.baseFeeUpdateFraction) },
      precompiles: precompilesOf(rules),
      systemContracts: systemContractsOf(rules),
    }
  }
  const later = times.filter((at) => at > now)
  return {
    current: entry(times.findLast((at) => at <= now)),
    next: entry(later[0]),
    last: entry(later.at(-1)),
  }
}

function clientOf(node: Node) {
  return {
    async request(method: string, params: readonly unknown[]): Promise<RpcOutcome> {
      const rules = knownRules(node.config, node.now, node.blocks?.at(-1)?.number)
      if (method === 'eth_config') {
        const result = node.report ? node.report(ethConfig(node)) : ethConfig(node)
        return result === undefined ? NO_METHOD : { result }
      }
      if (method === 'admin_nodeInfo') return { result: { protocols: { eth: { config: node.own } } } }
      if (method === 'eth_call') {
        if (!JSON.stringify(params).includes('0x60011e')) return { result: '0x00' }
        return isActive(rules, 'osaka')
          ? { result: '0xff' }
          : { error: { code: -32003, message: 'EVM error' } }
      }
      if (method !== 'eth_getBlockByNumber') return NO_METHOD
      const fields = { baseFeePerGas: '0x7', withdrawalsRoot: '0x', excessBlobGas: '0x0' }
      const requestsHash = isActive(rules, 'prague') ? '0x' : undefined
      const blockAccessListHash = isActive(rules, 'amsterdam') ? '0x' : undefined
      const named = node.blocks?.find(({ number }) => number === Number(params[0]))
      const block = named ?? { number: node.blocks?.at(-1)?.number ?? HEAD, timestamp: node.now }
      return { result: { ...block, ...fields, requestsHash, blockAccessListHash } }
    },
  }
}

function chainOf(node: Node, file?: JsonObject): ClientChain {
  const given = file && ({ source: '--chain', config: parseChainConfig(file) } as const)
  return {
    chainId: BigInt(node.config['chainId'] as number),
    genesis: node.genesis ?? CUSTOM,
    isDev: false,
    given,
  }
}

/** Starts a master on a feed with the config `first`. Each call returns its rules, and those of a replica. */
function follow(node: Node, first: JsonObject, file?: JsonObject) {
  const config = parseChainConfig(first)
  const feed = { source: 'feed', config, base: { number: 10, timestamp: node.now } } as const
  const tracker = trackRules(
    clientOf(node),
    { chain: chainOf(node, file), feed, records: () => NO_RECORDS },
    silent,
  )
  return async () => {
    const master = await tracker.refresh()
    return { ...master, replica: withForks(config, master.forks) }
  }
}

/** Returns the fork and the blob limit at a timestamp, or `forwarded`. */
function describe(config: ChainConfig, timestamp: number): string {
  try {
    const { fork, blob } = config.rulesAt(HEAD, timestamp)
    return `${fork} ${blob?.max}`
  } catch (error) {
    if (faultCode(error) !== 'chain/unknown-fork') throw error
    return 'forwarded'
  }
}

const KEYS = ['pragueTime', 'osakaTime', 'bpo1Time', 'bpo2Time', 'amsterdamTime']
const SCHEDULE = { bpo1: blobs(15), bpo2: blobs(21) }
const CANCUN = { ...configAtFork('cancun', 7), blobSchedule: SCHEDULE }
const PRAGUE = { ...CANCUN, pragueTime: 0 }
const configOf = (times: readonly number[]): JsonObject => ({
  ...CANCUN,
  ...Object.fromEntries(times.toSorted((a, b) => a - b).map((at, i) => [KEYS[i], at])),
})

test("a replica runs a call only under the node's rules, whatever forks the configs lack or add", async () => {
  const times = fc.array(fc.constantFrom(0, 0, 100, 200, 300, 400, 500), { maxLength: KEYS.length })
  const edit = fc.record({
    dropped: fc.nat(KEYS.length),
    added: fc.array(fc.constantFrom(0, 100, 250, 400, 600), { maxLength: 2 }),
    max: fc.constantFrom(15, 15, 16),
  })
  const drawn = fc.record({
    times,
    moonTime: fc.constantFrom(undefined, undefined, 600),
    now: fc.constantFrom<number>(60, 100, 260, 450, 550),
    own: fc.oneof(fc.constantFrom('complete', 'absent', 'no Merge'), edit),
    feed: edit,
    file: fc.option(edit, { nil: undefined, freq: 2 }),
  })
  await fc.assert(
    fc.property(drawn, async ({ times, moonTime, now, own, feed, file }) => {
      const edited = ({ dropped, added, max }: typeof feed): JsonObject => ({
        ...configOf([...times.toSorted((a, b) => a - b).slice(0, dropped), ...added].slice(0, KEYS.length)),
        blobSchedule: { ...SCHEDULE, bpo1: blobs(max) },
      })
      const config = { ...configOf(times), moonTime }
      // eth_config cannot tell a fork that changes only opcodes from a blob fork that changes nothing.
      const isAmbiguous = (json: JsonObject): boolean =>
        timesIn(json).includes(600) && knownRules(json, 600).blob?.max === knownRules(config, 600).blob?.max
      fc.pre(
        !moonTime || ![own, feed, file].some((one) => typeof one === 'object' && isAmbiguous(edited(one))),
      )
      const forms = {
        complete: config,
        absent: undefined,
        'no Merge': { ...config, terminalTotalDifficulty: null },
      }
      const node = {
        config,
        now,
        own: typeof own === 'string' ? forms[own as keyof typeof forms] : edited(own),
      }
      const refresh = follow(node, edited(feed), file && edited(file))
      const truth = parseChainConfig(config)
      for (const later of [now, now + 30]) {
        node.now = later
        const { replica, mismatch, config: chosen } = await refresh()
        const isExplained =
          own !== 'complete' && (mismatch !== undefined || describe(chosen, later) === 'forwarded')
        for (const at of [later, 99, 100, 200, 249, 250, 300, 399, 400, 500, 600, 700].filter(
          (at) => at >= later,
        )) {
          const got = describe(replica, at)
          const wanted = describe(truth, at)
          if (got === 'forwarded' && (at > later || isExplained)) continue
          if (got !== 'forwarded' || at === later) assert.equal(got, wanted, `at ${at}`)
        }
      }
    }),
    { numRuns: sized(30, 5_000) },
  )
})

test('forks are learned from eth_config one after the other, and the time between next and last is forwarded', async () => {
  const node: Node = { config: configOf([0, 100, 200, 300]), now: 60 }
  const refresh = follow(node, PRAGUE)
  const at = async (...times: number[]) => {
    const { replica } = await refresh()
    return times.map((time) => describe(replica, time))
  }
  assert.deepEqual(await at(99, 100, 200), ['prague 9', 'osaka 9', 'forwarded'])
  node.now = 100
  assert.deepEqual(await at(99, 199, 200, 300), ['prague 9', 'osaka 9', 'osaka 15', 'osaka 21'])
  node.now = 300
  node.report = () => undefined // while the node restarts, for example
  assert.deepEqual(await at(99, 199, 200, 300), ['prague 9', 'osaka 9', 'osaka 15', 'osaka 21'])
})

test('a fork is unknown if eth_config shows a new address or no change, or if the node names it', async () => {
  const falcon = (response: JsonObject) => {
    const next = response['next'] as { precompiles: object }
    const changed = { ...next, precompiles: { ...next.precompiles, FALCON: `0x${'12'.repeat(20)}` } }
    return { ...response, next: changed, last: changed }
  }
  const osaka = { ...PRAGUE, osakaTime: 900 }
  const cases: [Omit<Node, 'now'>, string][] = [
    [{ config: osaka, own: osaka, report: falcon }, 'unnamedTime'],
    [{ config: { ...PRAGUE, moonTime: 900 }, own: PRAGUE }, 'unnamedTime'],
    [{ config: osaka, own: { ...osaka, moonTime: 900 } }, 'moonTime'],
    [{ config: osaka, own: { ...osaka, moonTime: 900, terminalTotalDifficulty: null } }, 'moonTime'],
  ]
  for (const [node, key] of cases) {
    const { config, replica } = await follow({ ...node, now: 60 }, PRAGUE)()
    for (const one of [config, replica]) assert.deepEqual(one.unknownForks, [{ key, at: 900 }])
  }
})

test('a config from the node that is incomplete or in another format falls through to eth_config', async () => {
  const config = configOf([0, 0, 200])
  const forms = [
    PRAGUE,
    { chainId: 7 },
    { chainId: 1, daoForkSupport: true },
    { ...config, terminalTotalDifficulty: undefined },
    { ...config, terminalTotalDifficulty: undefined, clique: { period: 2 } },
    { ...config, blobSchedule: 'none' },
    { eip1559Transition: 0 },
    'mainnet',
  ]
  for (const own of forms) {
    const node = { config, now: 260, own }
    const verdict = await fetchRules(clientOf(node), chainOf(node))
    requireAgreement(verdict)
    assert.deepEqual(
      [verdict.source, describe(verdict.config, 260)],
      ['eth_config', 'osaka 15'],
      JSON.stringify(own),
    )
  }
})

test('a preset comes first, is completed by a newer node, and yields to an override', async () => {
  const hoodi = presetConfig('hoodi')
  const amsterdam = hoodi['amsterdamTime'] as number
  const outcome = async (changes: JsonObject, now: number, own?: JsonObject) => {
    const node = { config: { ...hoodi, ...changes }, genesis: HOODI, now, own }
    const { source } = await fetchRules(clientOf(node), chainOf(node))
    const { replica, missingAtClient, mismatch } = await follow(node, hoodi)()
    return [
      source,
      describe(replica, amsterdam + 100),
      ...missingAtClient.map(({ key }) => key),
      ...(mismatch ? ['mismatch'] : []),
    ]
  }
  const restated = { ...hoodi, mergeBlock: 0, eip7951Time: hoodi['osakaTime'] }
  assert.deepEqual(await outcome({}, amsterdam, restated), ['preset', 'amsterdam 21'])
  const newer = {
    bpo3Time: amsterdam + 10,
    blobSchedule: { ...(hoodi['blobSchedule'] as object), bpo3: blobs(32) },
  }
  for (const now of [amsterdam, amsterdam + 20])
    assert.deepEqual(await outcome(newer, now), ['preset', 'amsterdam 32'])
  assert.deepEqual(await outcome({ amsterdamTime: undefined }, amsterdam - 1), [
    'preset',
    'osaka 21',
    'amsterdamTime',
  ])
  const moved = { osakaTime: (hoodi['osakaTime'] as number) + 1 }
  assert.deepEqual(await outcome(moved, amsterdam, { ...hoodi, ...moved }), ['preset', 'amsterdam 21'])
  assert.deepEqual(await outcome(moved, amsterdam), ['preset', 'forwarded', 'mismatch'])
})

test('a geth on mainnet that does not schedule Amsterdam raises fork/client-outdated', async () => {
  const genesis = { hash: presetGenesisHash('mainnet') as BlockHash, timestamp: 0 }
  const raisedBy = async (amsterdamTime: number | undefined) => {
    const config = { ...presetConfig('mainnet'), terminalTotalDifficulty: 5.875e22, amsterdamTime }
    const now = 1_800_000_000
    const numbers = Object.entries(config).flatMap(([key, at]) => (key.endsWith('Block') ? Number(at) : []))
    const blocks = [{ number: 26_000_000, timestamp: now }]
    const node = { config, own: config, genesis, now, blocks, forkBlocks: [...new Set(numbers)] }
    const feed = { source: 'feed', config: parseChainConfig(config), base: blocks[0] as ChainPoint } as const
    const rules = trackRules(
      clientOf(node),
      { chain: chainOf(node), feed, records: () => NO_RECORDS },
      silent,
    )
    await rules.refresh()
    const metrics = createMasterMetrics(createMeterRegistry())
    const conditions = createConditions(MASTER_CONDITIONS, { log: silent, gauge: { set() {} } })
    const reported = createReportedState(conditions)
    const portable = { unservedFork: () => undefined }
    reportForks({ rules, portable, reported, conditions, deps: { metrics } } as unknown as ForkParts)
    assert.ok(!conditions.has('fork/no-rules'))
    return conditions.has('fork/client-outdated')
  }
  assert.equal(await raisedBy(undefined), true)
  assert.equal(await raisedBy(1_800_974_423), false)
})

test('without eth_config, a fork that only the header or the EVM shows makes replicas forward calls', async () => {
  const cases = [
    [CANCUN, 'pragueTime', /has requestsHash/],
    [PRAGUE, 'osakaTime', /EVM has Osaka's CLZ/],
    [{ ...PRAGUE, osakaTime: 0 }, 'amsterdamTime', /has blockAccessListHash/],
  ] as const
  for (const [own, key, message] of cases) {
    const node = { config: { ...own, [key]: 100 }, now: 60, own: own as JsonObject, report: () => undefined }
    const refresh = follow(node, own)
    assert.notEqual(describe((await refresh()).replica, 60), 'forwarded')
    node.now = 100
    assert.equal(describe((await refresh()).replica, 100), 'forwarded')
    const verdict = await fetchRules(clientOf(node), chainOf(node))
    requireAgreement(verdict)
    assert.match(describeRejections(verdict), message)
    node.own = node.config
    assert.equal(describe((await refresh()).replica, 100), describe(parseChainConfig(node.config), 100))
  }
})

test('no single failed call makes a replica use the incomplete config of a node without eth_config', async () => {
  const config = { ...PRAGUE, osakaTime: 0 }
  const node = { config, now: 60, own: PRAGUE, report: () => undefined }
  const failures = ['internal error', 'header not found', 'request timed out']
  for (const failure of [
    { result: null },
    ...failures.map((message) => ({ error: { code: -32000, message } })),
  ])
    for (let failAt = 1; failAt <= 6; failAt++) {
      let calls = 0
      const request = async (method: string, params: readonly unknown[]) =>
        ++calls === failAt ? failure : clientOf(node).request(method, params)
      const chosen = await fetchRules({ request }, chainOf(node, config)).then(
        (verdict) => describe(verdict.config, 60),
        faultCode,
      )
      assert.match(chosen ?? '', /^(osaka 9|master\/client-error)$/, JSON.stringify([failure, failAt]))
    }
})

test('a mismatch that eth_config has shown lasts while that method fails', async () => {
  const hoodi = presetConfig('hoodi')
  const osaka = hoodi['osakaTime'] as number
  const node: Node = { config: { ...hoodi, osakaTime: osaka + 1 }, genesis: HOODI, now: 1_770_000_000 }
  const refresh = follow(node, hoodi)
  assert.equal(describe((await refresh()).replica, node.now), 'forwarded')
  node.report = () => undefined
  assert.notEqual((await refresh()).mismatch, undefined)
  Object.assign(node, { config: hoodi, report: undefined })
  assert.equal(describe((await refresh()).replica, node.now), 'osaka 21')
})

test('eth_config confirms no fork whose header field the latest block lacks, as with geth --dev', async () => {
  const config = { ...PRAGUE, osakaTime: 0 }
  const node = {
    config,
    now: 60,
    report: () => ethConfig({ config: { ...config, amsterdamTime: 0 }, now: 60 }),
  }
  const verdict = await fetchRules(clientOf(node), chainOf(node))
  assert.match(describeRejections(verdict), /at amsterdam .* lacks blockAccessListHash/)
  assert.equal(describe((await follow(node, config)()).replica, 60), 'forwarded')
})

test('a file is refused if it has a fork that the node lacks, or another deposit contract', async () => {
  const node = { config: { ...PRAGUE, depositContractAddress: `0x${'11'.repeat(20)}` }, now: 60 }
  const check = async (file: JsonObject) =>
    requireAgreement(await fetchRules(clientOf({ ...node, own: node.config }), chainOf(node, file)))
  await check(PRAGUE)
  await assert.rejects(check({ ...PRAGUE, osakaTime: 0 }), {
    message: /--chain: it is at osaka, but eth_config is at prague/,
  })
  await assert.rejects(check({ ...PRAGUE, depositContractAddress: `0x${'22'.repeat(20)}` }), {
    message: /deposit contract/,
  })
})

test("a feed that was created with an incomplete config gets the node's rules", async () => {
  const node = { config: { ...PRAGUE, osakaTime: 0 }, now: 60, own: PRAGUE }
  assert.equal(describe((await follow(node, PRAGUE)()).replica, 0), 'osaka 9')
  for (const first of [{ chainId: 7 }, { chainId: 7, noRules: 'the node had no config' }])
    assert.equal(describe((await follow(node, first)()).replica, 60), 'osaka 9')
  const large = { ...node.config, comment: 'x'.repeat(10_000) }
  const { replica, config, mismatch } = await follow(node, { chainId: 7 }, large)()
  assert.deepEqual([describe(config, 60), describe(replica, 60)], ['osaka 9', 'forwarded'])
  assert.match(mismatch ?? '', /feed was created with other rules/)
})

test('on the OP Stack, a fork that only eth_config shows is unknown', async () => {
  const own = opConfig(10)
  const node = { config: { ...PRAGUE, chainId: 10, osakaTime: 900 }, now: 60, own }
  const { config } = await fetchRules(clientOf(node), chainOf(node))
  assert.deepEqual(
    [config.json['optimism'], config.unknownForks],
    [own['optimism'], [{ key: 'unnamedTime', at: 900 }]],
  )
})

/** A cluster whose masters come and go. They share only the feed: its config and their last heartbeats. */
function cluster(node: Node, first = node.config, records = new Map<string, RulesRecord>()) {
  const feed = {
    source: 'feed',
    config: parseChainConfig(first),
    base: { number: 10, timestamp: node.now },
  } as const
  let number = 10
  return (id: string, trustRulesAt?: number, file?: JsonObject) => {
    const others = () => [...records].flatMap(([master, record]) => (master === id ? [] : record))
    const subject = { chain: chainOf(node, file), feed, trustRulesAt }
    const tracker = trackRules(
      clientOf(node),
      { ...subject, records: () => ({ own: records.get(id), others: others() }) },
      silent,
    )
    /** Follows a block at `timestamp`. Returns whether a replica runs calls there, or else the master's reason. */
    const next = async (timestamp: number, outcome: 'matched' | 'failed' = 'matched'): Promise<string> => {
      const block = { number: ++number, timestamp }
      node.blocks = [...(node.blocks ?? []), block]
      node.now = timestamp
      await tracker.refresh()
      if (tracker.rulesFor(block).kind !== 'none') tracker.report(block, outcome)
      records.set(id, tracker.record() ?? assert.fail())
      const rules = tracker.rulesFor(block)
      if (rules.kind !== 'trusted') return rules.reason
      const replica = withoutUntestedRules(withForks(feed.config, tracker.now().forks))
      const [ours, theirs] = [replica, parseChainConfig(JSON.parse(rules.chainConfig))].map(
        (config) => config.rulesAt(block.number, timestamp).fork,
      )
      assert.equal(ours, theirs)
      return 'trusted'
    }
    const undo = (blocks: number): void => void (number -= blocks)
    return { next, undo, matched: () => tracker.untrusted()?.matched, head: () => number }
  }
}

const T = 1_700_000_000
const UNKNOWN_KEYS = [
  (at: number) => ({ moonTime: at }),
  (at: number) => ({ base: { moon: at } }),
  (at: number) => ({ a: { b: { moonTimestamp: at } } }),
]

test('an unknown fork ends the trust until the operator declares it, and a failure withdraws that', async () => {
  const forms = [...UNKNOWN_KEYS.map((key) => key(T + 10)), { moonBlock: 12 }, undefined]
  for (const key of forms) {
    // Without a key, only eth_config shows the fork.
    const node: Node = { config: { ...PRAGUE, ...(key ?? { moonTime: T + 10 }) }, now: T }
    node.own = { ...PRAGUE, ...key }
    const start = cluster(node, PRAGUE)
    assert.equal(await start('m1').next(T + 1), 'trusted')
    for (const [i, id] of ['m1', 'm1', 'm2'].entries())
      assert.match(await start(id).next(T + 10 + i), /does not know the fork .*(moon|unnamed)/)
    const counting = start('m1')
    await counting.next(T + 13)
    assert.equal(counting.matched(), 3)

    const at = counting.head()
    assert.equal(await start('m1', at).next(T + 14), 'trusted')
    assert.match(await start('m1').next(T + 15), /does not know/, 'the setting leaves no evidence behind')
    await start('m1', at).next(T + 16, 'failed')
    for (const id of ['m1', 'm3']) assert.notEqual(await start(id, at).next(T + 17), 'trusted')
    assert.equal(await start('m1', counting.head()).next(T + 18), 'trusted')
  }
})

test('a reorg that undoes an unknown fork restores the trust, unless a block had failed before that fork', async () => {
  for (const outcome of ['matched', 'failed'] as const) {
    const config = { ...PRAGUE, moonTime: T + 10 }
    const master = cluster({ config, own: config, now: T })('m1')
    await master.next(T + 1)
    await master.next(T + 2, outcome)
    await master.next(T + 10, 'failed')
    master.undo(1)
    for (const timestamp of [T + 3, T + 4])
      assert.match(await master.next(timestamp), outcome === 'matched' ? /^trusted/ : /failed execution/)
    assert.match(await master.next(T + 10), /does not know/)
  }
})

test('a setting far ahead of the chain covers no fork, and one at the block of a fork covers it without a gap', async () => {
  for (const key of [{ moonTime: T + 2 }, { moonBlock: 12 }]) {
    const own = { ...PRAGUE, ...key }
    for (const [at, expected] of [
      [1e9, /does not know the fork moon/],
      [12, /^trusted/],
    ] as const) {
      const master = cluster({ config: PRAGUE, own, now: T, report: () => undefined }, own)('m1', at)
      assert.equal(await master.next(T + 1), 'trusted')
      assert.match(await master.next(T + 2), expected)
    }
  }
  assert.match(await cluster(opNode(KARST), KARST)('m1', 1e9).next(T + 1), /never run against a real node/)
})

test('blocks that another release has proven under other rules make no fork harmless', async () => {
  const own = { ...PRAGUE, moonTime: 100 }
  for (const [rules, expected] of [
    ['moon 6 9 5007716', /does not know the fork moonTime/],
    ['prague 6 9 5007716', /^trusted/],
  ] as const) {
    const record = { proven: { number: 10, timestamp: 150, rules }, doubted: [], matched: 0 }
    const node = { config: PRAGUE, own, now: 150, report: () => undefined }
    assert.match(await cluster(node, own, new Map([['m1', record]]))('m1').next(151), expected)
  }
})

test('a failure outlasts another config for the same rules, but not other blob parameters', async () => {
  const config = { ...PRAGUE, osakaTime: 100 }
  const node: Node = { config, now: 150 }
  const start = cluster(node, PRAGUE)
  assert.match(await start('m1').next(151, 'failed'), /failed execution/)
  Object.assign(node, { own: { ...config, osakaTime: 120 }, report: () => undefined })
  assert.match(await start('m1').next(152), /failed execution/)
  node.own = { ...config, blobSchedule: { osaka: blobs(9) } }
  assert.equal(await start('m1').next(153), 'trusted')
})

test("replicas get the node's forks and parameters on the OP Stack and Polygon, whichever the feed's config lacks", () => {
  const burnt = `0x${'de'.repeat(20)}`
  const account = `0x${'01'.repeat(20)}`
  const polygon = borConfig(137, {
    burntContract: { 0: burnt },
    blockAlloc: { 5: { [account]: { code: `0x${'00'.repeat(20_000)}` } } },
  })
  const edits = (json: JsonObject, section: string) =>
    [
      ...forksIn(json).flatMap(({ key }) => (/^(bor\.|jovian|granite)/.test(key) ? key : [])),
      ...Object.keys(json[section] as object).flatMap((key) =>
        /^(eip1559DenominatorCanyon|sprint|burnt)/.test(key) ? `${section}.${key}` : [],
      ),
    ].map((path) => withValue(json, path, undefined))
  for (const [json, section] of [
    [polygon, 'bor'],
    [JOVIAN, 'optimism'],
  ] as const) {
    const config = parseChainConfig(json)
    const announce = (first: JsonObject) => {
      const feed = { config: parseChainConfig(first), base: { number: 10, timestamp: T } }
      return { feed, forks: forksToAnnounce(config, feed, { named: [], activated: new Set() }) }
    }
    assert.ok(announce(json).forks.every(({ key }) => key !== CONFIG_KEY))
    for (const first of [...edits(json, section), { chainId: json['chainId'], noRules: 'no config' }]) {
      const { feed, forks } = announce(first)
      const replica = withForks(feed.config, forks)
      assert.deepEqual(replica.unknownForks, [])
      const needed = ({ json }: ChainConfig) => [
        forksIn(json).map(describeFork).sort(),
        withValue(json, `${section}.blockAlloc`, undefined)[section],
      ]
      assert.deepEqual(needed(replica), needed(config))
    }
  }
})

test('a key that turns up below a proven block is harmless, also after a restart', async () => {
  const keys = [...UNKNOWN_KEYS.flatMap((key) => [key(0), key(T)]), { moonBlock: 3 }, { eip170Block: 3 }]
  for (const key of keys) {
    const node: Node = { config: PRAGUE, own: PRAGUE, now: T }
    const start = cluster(node)
    const master = start('m1')
    await master.next(T + 1)
    node.own = { ...PRAGUE, ...key }
    for (const one of [master, start('m1'), start('m2')])
      assert.equal(await one.next(T + 2), 'trusted', JSON.stringify(key))
    const fresh = cluster({ ...node, blocks: [] }, node.own as JsonObject)
    assert.match(await fresh('m1').next(T + 3), /does not know/, JSON.stringify(key))
  }
})

test('an unknown fork is harmless once a known one has followed it, but not after new blob limits', async () => {
  const config = { ...PRAGUE, osakaTime: 100, moonTime: 200, bpo1Time: 300, amsterdamTime: 400 }
  const master = cluster({ config, own: config, now: 250 })('m1')
  for (const timestamp of [251, 300]) assert.match(await master.next(timestamp), /moonTime 200/)
  assert.equal(await master.next(400), 'trusted')
})

test('a key by block number is harmless on a new feed if a known fork by time has followed that block', async () => {
  const config = { ...PRAGUE, osakaTime: 100 }
  for (const [timestamp, expected] of [
    [99, /^trusted/],
    [100, /moonBlock 3/],
  ] as const) {
    const node = { config, own: { ...config, moonBlock: 3 }, now: 150, blocks: [{ number: 3, timestamp }] }
    assert.match(await cluster(node, node.own)('m1').next(151), expected)
  }
})

test('a release that knows a fork resumes by itself, also on a feed that began with that fork unnamed', async () => {
  const config = { ...PRAGUE, osakaTime: 100 }
  const record = { doubted: [{ key: 'unnamedTime', at: 100 }], matched: 0 }
  const failed = { number: 10, timestamp: 150, rules: 'prague 6 9 5007716' }
  for (const own of [config, undefined])
    for (const first of [PRAGUE, { ...PRAGUE, unnamedTime: 100 }]) {
      const start = cluster({ config, own, now: 150 }, first, new Map([['m1', { ...record, failed }]]))
      assert.equal(await start('m1').next(151), 'trusted')
    }
  const unchanged = cluster(
    { config: PRAGUE, now: 150 },
    PRAGUE,
    new Map([['m1', { doubted: [], matched: 0, failed }]]),
  )
  assert.match(await unchanged('m1').next(151), /block 10 failed execution/)
})

test('a trusted fork hides no later one, and a fork that the node stops naming still counts', async () => {
  const node: Node = { config: { ...PRAGUE, moonTime: 100, sunTime: 200 }, now: 60 }
  const start = cluster(node, PRAGUE)
  assert.match(await start('m1').next(100), /unnamedTime 100/)
  const trusting = start('m1', 11)
  assert.equal(await trusting.next(101), 'trusted')
  assert.match(await trusting.next(200), /unnamedTime 200/)
  node.report = () => undefined
  assert.match(await start('m1', 11).next(201), /unnamedTime 200/)
})

test('a failed block ends the trust until other rules apply to it, and no setting accepts it in advance', async () => {
  const node: Node = { config: PRAGUE, own: PRAGUE, now: 60, report: () => undefined }
  const start = cluster(node)
  assert.match(await start('m1', 999).next(100, 'failed'), /block 11 failed execution, although/)
  for (const master of [start('m1', 999), start('m2'), start('m3', 10)])
    assert.match(await master.next(101), /block 11/)
  node.own = node.config = { ...PRAGUE, osakaTime: 100 }
  assert.equal(await start('m1').next(102), 'trusted')
})

test('every config that gives no rules is followed without them, with the reason', async () => {
  const cases: [unknown, RegExp][] = [
    [{ ...PRAGUE, arbitrum: { EnableArbOS: true } }, /Arbitrum/],
    [{ ...PRAGUE, parlia: {} }, /BNB Smart Chain/],
    [{ ...PRAGUE, aura: {} }, /aura/],
    [{ chainId: 7, londonBlock: 0, clique: { period: 2 } }, /clique/],
    [{ ...PRAGUE, optimism: {} }, /cannot be read.*config.optimism/],
    [{ ...PRAGUE, cancunTime: 'soon' }, /cannot be read.*cancunTime/],
    [CANCUN, /no config agrees.*requestsHash/],
    [undefined, /does not report its chain config/],
  ]
  for (const [own, reason] of cases) {
    const node: Node = { config: PRAGUE, own, now: 60, report: () => undefined }
    const verdict = await fetchRules(clientOf(node), chainOf(node))
    requireAgreement(verdict)
    const start = cluster(node, JSON.parse(configText(verdict.config.json)))
    assert.match(await start('m1', 999).next(61), reason)
    node.own = PRAGUE
    assert.equal(await start('m1').next(62), 'trusted', 'a better config needs no new feed')
  }
})

const JOVIAN = opConfig(10)
const KARST = { ...JOVIAN, karstTime: T, osakaTime: T }
/** An OP Stack node with Osaka's EVM that serves no `eth_config`. */
const opNode = (own: JsonObject): Node => ({
  config: { ...PRAGUE, chainId: 10, osakaTime: T },
  own,
  now: T,
  report: () => undefined,
})

test('Karst needs the operator, in each form in which op-reth reports it', async () => {
  const forms = [
    KARST,
    { ...KARST, shanghaiTime: undefined, cancunTime: undefined, pragueTime: undefined, osakaTime: undefined },
    { ...KARST, optimism: { eip1559Elasticity: 6, eip1559Denominator: 50, eip1559DenominatorCanyon: null } },
    // OP Mainnet's forks by number, scaled down.
    {
      ...KARST,
      berlinBlock: 2,
      londonBlock: 5,
      grayGlacierBlock: 5,
      mergeNetsplitBlock: 5,
      bedrockBlock: 5,
      deltaTime: 0,
    },
  ]
  for (const own of forms) {
    const start = cluster(opNode(own), own)
    assert.match(await start('m1').next(T + 1), /karstTime \d+ have never run against a real node/)
    assert.equal(await start('m1', 11).next(T + 2), 'trusted')
  }
})

test("Lagoon and Base's forks are named, and no evidence or setting for another fork makes them harmless", async () => {
  for (const [key, name] of [
    [{ lagoonTime: T + 2 }, /lagoonTime/],
    [{ base: { beryl: T + 2 } }, /base.berylTime/],
    [{ base: { azul: T - 9 } }, /base.azulTime/], // a known fork follows it
  ] as const) {
    const node = opNode(KARST)
    const start = cluster(node, KARST)
    const master = start('m1', 11)
    assert.equal(await master.next(T + 1), 'trusted')
    assert.equal(await master.next(T + 2), 'trusted')
    node.own = { ...KARST, ...key }
    for (const one of [start('m1', 1e9), start('m2')]) assert.match(await one.next(T + 3), name)
    if (!/azul/.test(name.source)) assert.match(await master.next(T + 3), name)
    assert.equal(
      await start('m1', master.head()).next(T + 4),
      'trusted',
      'the operator names a block after it',
    )
  }
})

test('--chain FILE completes the config of an op-reth that names no OP Stack fork after Regolith', async () => {
  const times = { shanghaiTime: 1, cancunTime: 2, pragueTime: 3, osakaTime: T }
  const own = { ...opConfig(10, [0]), ...times }
  const node = opNode(own)
  const start = cluster(node, own)
  assert.match(await start('m1').next(T + 1), /it omits forks, because block 11 has withdrawalsRoot/)
  const file = opConfig(10, [0, 1, 2, 2, 2, 2, 3, 3, T])
  assert.match(await start('m1', undefined, file).next(T + 2), /karstTime \d+ have never run/)
  assert.equal(await start('m1', 12, file).next(T + 3), 'trusted')
})

test('Base gets no OP Stack rules, whether or not its node names its forks', async () => {
  const bedrock = opConfig(10, [0])
  for (const [own, reason] of [
    [{ ...JOVIAN, osakaTime: T, base: { azul: T } }, /does not know the fork (osaka|base.azul)Time/],
    [{ ...JOVIAN, osakaTime: T }, /does not know the fork osakaTime/],
    // On its built-in chains, reth reports the genesis file, and adds Ethereum's forks in admin_nodeInfo.
    [{ ...bedrock, shanghaiTime: 1, cancunTime: 2, pragueTime: 3 }, /it omits forks/],
    [bedrock, /it is at merge in block 11, but that block has withdrawalsRoot/],
    [JOVIAN, /CLZ/],
  ] as const)
    assert.match(await cluster(opNode(own), own)('m1', 1e9).next(T + 1), reason)
})

/** Returns the verdict on a node that reports `own` as its config, and has this latest header. */
function verdictOn(own: JsonObject, header: JsonObject, genesis = CUSTOM) {
  const results: JsonObject = { debug_chainConfig: own, eth_getBlockByNumber: header }
  const request = async (method: string) => (results[method] ? { result: results[method] } : NO_METHOD)
  return fetchRules({ request }, { chainId: BigInt(own['chainId'] as number), genesis, isDev: false })
}

const LONDON_HEADER = { number: 2e8, timestamp: T, gasUsed: '0x1', extraData: '0x', baseFeePerGas: '0x7' }
const ECOTONE_HEADER = { ...LONDON_HEADER, withdrawalsRoot: '0x', excessBlobGas: '0x0' }
const HOLOCENE_HEADER = { ...ECOTONE_HEADER, extraData: '0x00000000fa00000006' }
const JOVIAN_HEADER = {
  ...ECOTONE_HEADER,
  requestsHash: '0x',
  extraData: `0x01000000fa00000006${'00'.repeat(8)}`,
}
/** By the number of forks from Regolith on. Fjord and Granite leave the header as it is. */
const OP_HEADERS = [
  [1, LONDON_HEADER],
  [2, { ...LONDON_HEADER, withdrawalsRoot: '0x' }],
  [3, ECOTONE_HEADER],
  [6, HOLOCENE_HEADER],
  [7, { ...HOLOCENE_HEADER, requestsHash: '0x' }],
  [8, JOVIAN_HEADER],
] as const

test('an OP Stack config is confirmed only by the header of its own fork', async () => {
  for (const [named] of OP_HEADERS)
    for (const [actual, header] of OP_HEADERS) {
      const { confirmedBy } = await verdictOn(opConfig(10, Array(named).fill(0)), header)
      assert.equal(confirmedBy, named === actual ? 'latest block' : 'nothing', `${named} forks of ${actual}`)
    }
})

test('an unknown fork explains a new header, but not the field of a known fork that the config omits', async () => {
  const moon = { moonTime: 1 }
  const changed = { ...JOVIAN_HEADER, extraData: '0x02', blockAccessListHash: '0x' }
  for (const [own, header, expected] of [
    [{ ...JOVIAN, ...moon }, changed, 'latest block'],
    [{ ...opConfig(10, [0, 0, 0]), ...moon }, JOVIAN_HEADER, 'nothing'],
    [{ ...PRAGUE, ...moon }, JOVIAN_HEADER, 'latest block'],
    [{ ...PRAGUE, ...moon }, changed, 'nothing'],
    [borConfig(137), LONDON_HEADER, 'latest block'],
    [borConfig(137), { ...LONDON_HEADER, baseFeePerGas: undefined }, 'nothing'],
  ] as const)
    assert.equal((await verdictOn(own, header)).confirmedBy, expected, configText(own))
})

const BASE_FORKS = ['base.azulTime', 'base.berylTime', 'base.cobaltTime', 'base.denimTime', 'osakaTime']

test('Base and OP Mainnet get their presets, whichever forks their nodes name', async () => {
  for (const [name, unknown] of [
    ['base', BASE_FORKS],
    ['base-sepolia', BASE_FORKS],
    ['op-mainnet', ['lagoonTime']],
  ] as const) {
    const preset = presetConfig(name)
    const without = (keys: RegExp) =>
      Object.fromEntries(Object.entries(preset).filter(([key]) => !keys.test(key)))
    const genesis = { hash: presetGenesisHash(name) as BlockHash, timestamp: 0 }
    // As in debug_chainConfig and admin_nodeInfo on a built-in chain, and as a release before the last fork has it.
    for (const own of [
      without(/^(?!regolith).*Time$|^base$/),
      without(/^(?!regolith|shanghai|cancun|prague).*Time$|^base$/),
      without(/^(base|osakaTime|karstTime|lagoonTime)$/),
    ]) {
      const header = { ...JOVIAN_HEADER, timestamp: 1_799_000_000 }
      const { source, confirmedBy, config } = await verdictOn(own, header, genesis)
      assert.deepEqual([source, confirmedBy], ['preset', 'latest block'])
      assert.deepEqual(config.unknownForks.map(({ key }) => key).sort(), unknown)
      assert.equal(config.rulesAt(header.number, 1_764_691_201).fork, 'prague')
    }
  }
})

test("Base's node, which names no fork of its own, is listed from Denim until the next fork of its eth_config", async () => {
  const everestTime = 1_810_000_000
  for (const name of ['base', 'base-sepolia']) {
    const preset = presetConfig(name)
    const { denim } = preset['base'] as { denim: number }
    const chainId = BigInt(preset['chainId'] as number)
    const genesis = { hash: presetGenesisHash(name) as BlockHash, timestamp: 0 }
    const entryAt = (activationTime: number) => ({
      activationTime,
      chainId: String(chainId),
      precompiles: {},
    })
    const results: JsonObject = {
      debug_chainConfig: opConfig(Number(chainId), [0]),
      eth_config: { current: entryAt(denim), next: entryAt(everestTime) },
      eth_getBlockByNumber: { ...JOVIAN_HEADER, timestamp: denim + 1 },
    }
    const request = async (method: string) => (results[method] ? { result: results[method] } : NO_METHOD)

    // A release whose preset lacks Denim has recorded it without a name.
    const reached = [{ key: 'unnamedTime', at: denim }]
    const { config, evidence } = await fetchRules({ request }, { chainId, genesis, isDev: false, reached })
    const node = { ...evidence, chainId, genesis, version: 'reth/v1.8.0/base/v1.8.0', config: config.json }
    const objectionAt = (timestamp: number) =>
      new Listing(node, KNOWN_CHAINS).objection({ number: JOVIAN_HEADER.number, timestamp })

    assert.match(objectionAt(denim - 1) ?? '', /only from its fork base.denimTime on/)
    assert.equal(objectionAt(denim), undefined)
    assert.equal(objectionAt(everestTime - 1), undefined)
    assert.match(objectionAt(everestTime) ?? '', /does not know the fork unnamedTime/)
  }
})

test('Base needs no remedy and announces no further fork, and an incomplete config needs a file', async () => {
  const base = { ...JOVIAN, osakaTime: T, base: { azul: T, beryl: T + 9 } }
  const incomplete = { ...opConfig(10, [0]), shanghaiTime: 1, cancunTime: 2, pragueTime: 3 }
  for (const [own, reason, remedy] of [
    [base, /runs without rules from its fork base.azulTime/, /^$/],
    [incomplete, /it omits forks/, /^the node does not report all its forks.*--chain FILE\)$/],
  ] as const) {
    const node = opNode(own)
    const feed = {
      source: 'feed',
      config: parseChainConfig(own),
      base: { number: 10, timestamp: T },
    } as const
    const tracker = trackRules(
      clientOf(node),
      { chain: chainOf(node), feed, records: () => NO_RECORDS },
      silent,
    )
    await tracker.refresh()
    assert.match(String(tracker.untrusted()?.reason), reason)
    assert.match(String(tracker.untrusted()?.remedy), remedy)
    assert.deepEqual(tracker.ahead(), [])
  }
})

test('reuseConfigResponses rarely repeats a refused config call until the node reconnects', async () => {
  let calls = 0
  let id = 1
  let outcome: RpcOutcome = NO_METHOD
  const client = reuseConfigResponses({
    async request() {
      calls++
      return outcome
    },
    connection: () => ({ id, heads: 'polling' }),
  })
  for (let block = 0; block < 100; block++)
    assert.equal(await client.request('admin_nodeInfo', []), NO_METHOD)
  assert.equal(calls, 4)
  outcome = { result: {} }
  id++
  assert.equal(await client.request('admin_nodeInfo', []), outcome)
})

test('a large admin_nodeInfo is rarely fetched again until the node reconnects, and a small one always', async () => {
  for (const [characters, expected] of [
    [100, 101],
    [100_000, 5],
  ] as const) {
    let calls = 0
    let id = 1
    const client = reuseConfigResponses({
      request: async () => ({ result: { id, call: ++calls, code: '0'.repeat(characters) } }),
      connection: () => ({ id, heads: 'subscription' }),
    })
    for (let block = 0; block < 100; block++) await client.request('admin_nodeInfo', [])
    id++
    assert.partialDeepStrictEqual(await client.request('admin_nodeInfo', []), {
      result: { id, call: expected },
    })
  }
})
