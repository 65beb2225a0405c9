import assert from 'node:assert/strict'
import test from 'node:test'
import { crc32 } from 'node:zlib'
import fc from 'fast-check'
import type { BlockHash } from '#chain/block/block-ref.ts'
import type { JsonObject } from '#chain/codec/json-fields.ts'
import { parseChainConfig } from '#chain/fork/fork-schedule.ts'
import { withForks } from '#chain/fork/later-forks.ts'
import { presetConfig, presetGenesisHash } from '#chain/fork/presets.ts'
import { configAtFork, precompilesOf, systemContractsOf } from '#chain/fork/reported-rules.ts'
import { type ChainConfig, isActive } from '#chain/fork/rules.ts'
import { opConfig } from '#chain/testing/other-configs.ts'
import { faultCode } from '#lib/fault.ts'
import { silent } from '#io/logger.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { sized } from '#test/support/size.ts'
import { fetchRules, requireAgreement, trackRules } from './chain-config.ts'
import type { ClientChain } from './choose-rules.ts'
import { rememberRefusals } from './rules-evidence.ts'

const CUSTOM = { hash: `0x${'ab'.repeat(32)}` as BlockHash, timestamp: 50 }
const HOODI = { hash: presetGenesisHash('hoodi') as BlockHash, timestamp: 1_742_212_800 }
const HEAD = 1_000
const blobs = (max: number) => ({ target: 1, max, baseFeeUpdateFraction: 5_007_716 })
const NO_METHOD = { error: { code: -32601, message: 'Method not found' } }

/** An execution client whose real config is `config`. A key `moonTime` is a fork that changes only opcodes. */
interface Node {
  config: JsonObject
  now: number
  genesis?: typeof CUSTOM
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
const knownRules = (json: JsonObject, timestamp: number) =>
  parseChainConfig({ ...json, moonTime: undefined }).rulesAt(HEAD, timestamp)

function ethConfig({ config, now, genesis = CUSTOM }: Node): JsonObject {
  const times = timesIn(config)
  const entry = (at: number | undefined) => {
    if (at === undefined) return null
    const rules = knownRules(config, at)
    const passed = times.filter((time) => time > genesis.timestamp && time <= at)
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
      const rules = knownRules(node.config, node.now)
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
      return { result: { number: HEAD, timestamp: node.now, ...fields, requestsHash, blockAccessListHash } }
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
  const tracker = trackRules(clientOf(node), { chain: chainOf(node, file), feed }, silent)
  return async () => {
    const master = await tracker.refresh()
    assert.ok(
      master.forks.every(({ at }) => at > 0),
      'the feed has no fork at 0',
    )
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

test("a replica runs a call only under the client's rules, whatever forks the configs lack or add", async () => {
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
    fc.asyncProperty(drawn, async ({ times, moonTime, now, own, feed, file }) => {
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
          const [got, wanted] = [describe(replica, at), describe(truth, at)]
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
  node.report = () => undefined // while the client restarts, for example
  assert.deepEqual(await at(99, 199, 200, 300), ['prague 9', 'osaka 9', 'osaka 15', 'osaka 21'])
})

test('a fork is unknown if eth_config shows a new address or no change, or if the client names it', async () => {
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

test('a config from the client that is incomplete or in another format falls through to eth_config', async () => {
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

test('a preset comes first, is completed by a newer client, and yields to an override', async () => {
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

test('without eth_config, a fork that only the header or the EVM shows refuses a new feed and forwards calls', async () => {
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
    assert.throws(() => requireAgreement(verdict), { code: 'master/rules-mismatch', message })
    node.own = node.config
    assert.equal(describe((await refresh()).replica, 100), describe(parseChainConfig(node.config), 100))
  }
})

test('no single failed call makes a replica use the incomplete config of a client without eth_config', async () => {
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
  assert.throws(() => requireAgreement(verdict), { message: /at amsterdam .* lacks blockAccessListHash/ })
  assert.equal(describe((await follow(node, config)()).replica, 60), 'forwarded')
})

test('a file is refused if it has a fork that the client lacks, or another deposit contract', async () => {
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

test("a feed that was created with an incomplete config gets the client's rules", async () => {
  const node = { config: { ...PRAGUE, osakaTime: 0 }, now: 60, own: PRAGUE }
  assert.equal(describe((await follow(node, PRAGUE)()).replica, 0), 'osaka 9')
  const { replica, config, mismatch } = await follow(node, { chainId: 7 })()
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

test('rememberRefusals rarely repeats a refused config call until the client reconnects', async () => {
  let [calls, id] = [0, 1]
  let outcome: RpcOutcome = NO_METHOD
  const client = rememberRefusals({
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
