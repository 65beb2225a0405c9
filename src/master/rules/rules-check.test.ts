/** How a chain without a preset earns and loses trusted rules, beside a node that is Drover's own EVM. */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { nearestConfig, parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { withForks } from '#ethereum/chain/fork/later-forks.ts'
import { presetGenesisHash } from '#ethereum/chain/fork/presets.ts'
import { configAtFork, systemContractsOf } from '#ethereum/chain/fork/reported-rules.ts'
import { DIFFERENCE_KEY, PRECOMPILES_KEY } from '#ethereum/chain/fork/rules.ts'
import type { FeedRecords, RulesRecord } from '#ethereum/chain/fork/trust.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { headerFromFields } from '#ethereum/chain/header/header-rlp.ts'
import { borConfig, opConfig } from '#ethereum/chain/testing/other-configs.ts'
import { evmVersionOf } from '#ethereum/evm/environment.ts'
import { blockProbe } from '#ethereum/evm/portable/probe.ts'
import { precompilesOf } from '#ethereum/evm/precompiles.ts'
import { blockJson } from '#ethereum/rpc/encode/block-bytes.ts'
import { silent } from '#base/io/logger.ts'
import { Fault } from '#base/lib/fault.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { answerProbe, isProbeRequest } from '#master/testing/answer-probe.ts'
import { trackRules } from './chain-config.ts'
import { RulesCheck } from './rules-check.ts'
import { fetchRulesEvidence } from './rules-evidence.ts'

const PRAGUE = configAtFork('prague', 7)
const EXTRA = `0x${'800'.padStart(40, '0')}`
/** The ticks of ten minutes. */
const REPEAT_TICKS = 120
const refusal = (message: string, code = -32000): RpcOutcome => ({ error: { code, message } })
const NO_METHOD = refusal('Method not found', -32601)

/** Changes the node's response to a request of the probe. */
type Change = (request: { readonly method: string; readonly call: unknown }, result: string) => RpcOutcome
const UNCHANGED: Change = (_, result) => ({ result })
const PADS: Change = ({ method }, result) => ({
  result: method === 'eth_estimateGas' ? `0x${(Number(result) + 8_000).toString(16)}` : result,
})
const CHARGES_L1_FEE: Change = ({ call }, result) =>
  call === blockProbe().estimates.exactFee.call ? refusal('insufficient funds for l1 fee') : { result }

function createNode(json: JsonObject = PRAGUE) {
  const { header: genesis } = parseGenesis(
    JSON.stringify({ config: json, gasLimit: '0x1c9c380', difficulty: '0x0', alloc: {} }),
  )
  const headerAt = (number: number): Header =>
    headerFromFields({ ...genesis, number, timestamp: 10 * number })

  const node = {
    genesis,
    json,
    /** What `admin_nodeInfo` adds to the config. */
    extraConfig: {} as JsonObject,
    /** The config whose rules its EVM really has. */
    evm: json,
    /** What `eth_config` lists besides the precompiles of the rules, if the node has that method. */
    extraPrecompiles: undefined as string[] | undefined,
    change: UNCHANGED,
    head: headerAt(1),
    connectionId: 1,
    probeRequests: 0,
    mine: () => (node.head = headerAt(node.head.number + 1)),
    connection: () => ({ id: node.connectionId, heads: 'subscription' }) as const,

    async request(method: string, params: readonly unknown[]): Promise<RpcOutcome> {
      const header = node.head
      const rules = parseChainConfig(node.evm).rulesAt(header.number, header.timestamp)
      if (isProbeRequest(method, params)) {
        node.probeRequests++
        return node.change({ method, call: params[0] }, answerProbe(method, params, { header, rules }))
      }

      if (method === 'admin_nodeInfo')
        return { result: { protocols: { eth: { config: { ...json, ...node.extraConfig } } } } }
      if (method === 'eth_getBlockByNumber') {
        const block = {
          header: params[0] === 'latest' ? header : headerAt(Number(params[0])),
          transactions: [],
          senders: [],
          ommers: [],
          size: 0,
        }
        return { result: blockJson(block, 'hashes') }
      }
      if (method !== 'eth_config' || node.extraPrecompiles === undefined) return NO_METHOD

      const precompiles = Object.fromEntries(
        [...precompilesOf(evmVersionOf(rules)), ...node.extraPrecompiles].entries(),
      )
      return {
        result: {
          current: {
            activationTime: 0,
            chainId: '0x7',
            precompiles,
            systemContracts: systemContractsOf(rules),
          },
        },
      }
    },
  }
  return node
}
type Node = ReturnType<typeof createNode>

interface MasterOptions extends Partial<FeedRecords> {
  readonly trustRulesAt?: number
  readonly genesisHash?: BlockHash
  readonly isDev?: boolean
}

function chainOf({ genesis }: Node, { genesisHash = genesis.hash, isDev = false }: MasterOptions) {
  return { chainId: 7n, genesis: { ...genesis, hash: genesisHash }, isDev }
}

async function startMaster(node: Node, options: MasterOptions = {}) {
  const { trustRulesAt, own, others = [] } = options
  const chain = chainOf(node, options)
  const feed = { source: 'feed', config: parseChainConfig(node.json), base: node.genesis } as const
  const check = new RulesCheck(node, chain)
  const tracker = trackRules(
    node,
    { chain, feed, trustRulesAt, check, records: () => ({ own, others }) },
    silent,
  )
  await tracker.refresh()

  return {
    tracker,
    /** Returns `trusted`, or why the rules of the node's head are not. */
    trust: (): string => tracker.untrusted()?.reason ?? 'trusted',
    announced: (): string[] => tracker.announcedForks().map(({ key, at }) => `${key} ${at}`),
    record: () => tracker.record() as RulesRecord,
    async prove(): Promise<void> {
      node.mine()
      await tracker.refresh()
      tracker.report(node.head, 'matched')
    },
    async tick(times = 1): Promise<void> {
      for (let i = 0; i < times; i++) {
        await tracker.refresh()
        await tracker.probe()
      }
    },
  }
}

test('a stock node has trusted rules from the first refresh, for one probe in ten minutes', async () => {
  const node = Object.assign(createNode(), { extraPrecompiles: [] })
  const master = await startMaster(node)
  assert.deepEqual([master.trust(), master.announced()], ['trusted', []])

  for (let i = 0; i < 5; i++) await master.prove()
  await master.tick(REPEAT_TICKS - 1)
  assert.equal(node.probeRequests, 8)
  await master.tick()
  assert.equal(node.probeRequests, 16)
})

const DIFFERENCES: Record<string, [Partial<Node>, RegExp]> = {
  'an empty section': [{ extraConfig: { mychain: {} } }, /does not know the section config\.mychain$/],
  'a section of parameters': [{ extraConfig: { mychain: { minFee: '0x1' } } }, /section config\.mychain$/],
  'padded estimates': [
    { change: PADS },
    /differs from the rules in the estimate transfer, the estimate refund/,
  ],
  'an L1 fee': [{ change: CHARGES_L1_FEE }, /in the estimate exactFee \(insufficient funds for l1 fee\)$/],
  'another fork': [
    { evm: configAtFork('cancun', 7) },
    /differs from the rules in delegation, the precompile 0xb/,
  ],
  'no state overrides': [{ change: () => ({ result: '0x' }) }, /ignores state overrides/],
}

for (const [name, [differences, reason]] of Object.entries(DIFFERENCES))
  test(`a node with ${name} has no trusted rules, at any block`, async () => {
    const node = Object.assign(createNode(), differences)
    const master = await startMaster(node)
    await master.prove()
    assert.match(master.trust(), reason)
    assert.equal(master.tracker.rulesFor(node.head).kind, 'untrusted')

    const replica = withForks(parseChainConfig(PRAGUE), master.tracker.announcedForks())
    assert.throws(() => replica.rulesAt(0, 0), /no trusted rules/)
  })

test('neither the sections of stock nodes nor one with only timestamps end the trust', async () => {
  const extraConfig = { ethash: {}, discovery: { dns: 'enrtree://a' }, parlia: null, upgrades: { moon: 4e9 } }
  const master = await startMaster(Object.assign(createNode(), { extraConfig }))
  assert.equal(master.trust(), 'trusted')
  assert.deepEqual(master.tracker.ahead(), [{ key: 'upgrades.moonTime', at: 4e9, isTrusted: false }])
})

test('the precompiles are announced as unconfirmed unless eth_config lists exactly those of the rules', async () => {
  const master = await startMaster(createNode())
  assert.deepEqual([master.trust(), master.announced()], ['trusted', [`${PRECOMPILES_KEY} 0`]])

  const replica = withForks(parseChainConfig(PRAGUE), master.tracker.announcedForks())
  assert.deepEqual([replica.rulesAt(1, 10).fork, replica.json[PRECOMPILES_KEY]], ['prague', 0])
})

for (const [family, json] of Object.entries({ 'OP Stack': opConfig(7), Polygon: borConfig(7) }))
  test(`eth_config confirms the precompiles of a chain of ${family}, or reveals one more`, async () => {
    const findingsWith = async (extraPrecompiles: string[] | undefined, options: MasterOptions = {}) => {
      const node = Object.assign(createNode(json), { extraPrecompiles })
      const check = new RulesCheck(node, chainOf(node, options))
      await check.update(await fetchRulesEvidence(node, 7n), parseChainConfig(json))
      const { differences, problem, hasConfirmedPrecompiles } = check.findings()
      return [differences, problem, hasConfirmedPrecompiles]
    }
    assert.deepEqual(await findingsWith([]), [[], undefined, true])
    assert.deepEqual(await findingsWith(undefined), [[], undefined, false])
    assert.deepEqual(await findingsWith([EXTRA]), [
      [`the rules lack the node's precompile ${EXTRA}`],
      undefined,
      false,
    ])

    const preset = { genesisHash: presetGenesisHash('op-mainnet') as BlockHash }
    assert.deepEqual(await findingsWith(undefined, preset), [[], undefined, true])
    assert.deepEqual(await findingsWith([EXTRA], preset), [[], undefined, false])
  })

test('a dev node is not probed, and keeps all its calls', async () => {
  const node = Object.assign(createNode(), { change: PADS, extraConfig: { mychain: {} } })
  const master = await startMaster(node, { isDev: true })
  assert.deepEqual([master.trust(), master.announced(), node.probeRequests], ['trusted', [], 0])
})

const PASSING: Record<string, Change> = {
  'a timeout': () => {
    throw new Fault('master/client-timeout', 'eth_call timed out')
  },
  'a restart': () => {
    throw new Fault('master/client-lost', 'no connection to the node')
  },
  'pruned state': () => refusal(`historical state ${'ab'.repeat(32)} is not available`),
  'a reorg': ({ method }, result) =>
    method === 'eth_call' ? { result } : refusal('header for hash not found'),
  'errors in unknown words': () => refusal('Internal error', -32603),
}

for (const [name, change] of Object.entries(PASSING))
  test(`a probe that fails by ${name} only delays the trust, and does not end it`, async () => {
    const node = Object.assign(createNode(), { change, extraPrecompiles: [] })
    const master = await startMaster(node)
    assert.match(master.trust(), /has not answered the probe/)
    assert.deepEqual(master.announced(), [])

    node.change = UNCHANGED
    await master.prove()
    assert.equal(master.trust(), 'trusted')

    Object.assign(node, { change, connectionId: 2 })
    await master.tick(20)
    assert.equal(master.trust(), 'trusted')
    assert.equal(node.probeRequests, 8 * (2 + 5), 'the pause between two probes doubles')
  })

test('a refusal ends the trust only if it recurs, and the trust returns once the probe agrees', async () => {
  const node = createNode()
  const master = await startMaster(node)

  Object.assign(node, { change: CHARGES_L1_FEE, connectionId: 2 })
  await master.tick()
  assert.equal(master.trust(), 'trusted')
  await master.tick()
  assert.match(master.trust(), /exactFee/)

  node.change = UNCHANGED
  await master.tick(2)
  assert.equal(master.trust(), 'trusted')
})

for (const [name, connectionId, ticks] of [
  ['a new version of the node', 2, 1],
  ['a fork that no config names', 1, REPEAT_TICKS],
] as const)
  test(`the probe finds ${name}, and blocks up to its last agreement keep their rules`, async () => {
    const node = createNode()
    const master = await startMaster(node)
    await master.prove()

    Object.assign(node, { evm: configAtFork('osaka', 7), connectionId })
    await master.tick(ticks)
    assert.match(master.trust(), /differs from the rules in CLZ/)
    assert.deepEqual(master.announced(), [`${DIFFERENCE_KEY} 11`])
  })

test('a probe after a fork leaves the rules of the blocks before it, which a slow master has yet to prove', async () => {
  const node = Object.assign(createNode(), { extraConfig: { moonBlock: 4 }, extraPrecompiles: [] })
  const master = await startMaster(node)
  const blocks = [node.mine(), node.mine(), node.mine()]

  node.change = PADS
  await master.tick()
  assert.deepEqual(
    blocks.map((block) => master.tracker.rulesFor(block).kind),
    ['trusted', 'trusted', 'untrusted'],
  )
  assert.deepEqual(master.announced(), ['moonBlock 4'])
})

test('a precompile that eth_config lists after a fork is no difference before it', async () => {
  const node = Object.assign(createNode(), { extraPrecompiles: [] })
  const config = nearestConfig(parseChainConfig({ ...PRAGUE, moonBlock: 2 }))
  const check = new RulesCheck(node, chainOf(node, {}))
  await check.update(await fetchRulesEvidence(node, 7n), config)
  const blocks = [node.head, node.mine()]

  Object.assign(node, { extraPrecompiles: [EXTRA] })
  await check.update(await fetchRulesEvidence(node, 7n), config)
  assert.deepEqual(
    blocks.map((block) => check.findingsAt(block).differences),
    [[], [`the rules lack the node's precompile ${EXTRA}`]],
  )
})

test('a probe that agrees after a fork earns no trust for the blocks before it', async () => {
  const node = Object.assign(createNode({ ...PRAGUE, osakaTime: 30 }), { change: PADS })
  const master = await startMaster(node)
  const blocks = [node.mine(), node.mine()]

  node.change = UNCHANGED
  await master.tick()
  assert.deepEqual(
    blocks.map((block) => master.tracker.rulesFor(block).kind),
    ['untrusted', 'trusted'],
  )
})

test('after a reorg to before a fork, new probes apply to the head again', async () => {
  const node = Object.assign(createNode(), { extraConfig: { moonBlock: 2 } })
  const master = await startMaster(node)
  const { head } = node
  node.mine()
  await master.tick()

  Object.assign(node, { head, change: PADS })
  await master.tick()
  assert.match(master.trust(), /differs from the rules in the estimate/)
})

test('a difference is not announced while another master trusts its rules', async () => {
  const node = Object.assign(createNode(), { change: PADS, extraPrecompiles: [] })
  const other = { doubted: [], matched: 0 }

  const outvoted = await startMaster(node, { others: [other] })
  assert.deepEqual([outvoted.record().isUntrusted, outvoted.announced()], [true, []])
  const shared = await startMaster(node, { others: [{ ...other, isUntrusted: true }] })
  assert.deepEqual(shared.announced(), [`${DIFFERENCE_KEY} 0`])
})

test('--trust-rules-at accepts the differences up to its block, and no later one, across restarts', async () => {
  const node = Object.assign(createNode(), { extraConfig: { mychain: {} } })
  const first = await startMaster(node, { trustRulesAt: 0 })
  await first.prove()
  assert.equal(first.trust(), 'trusted')

  node.change = PADS
  node.mine()
  const second = await startMaster(node, { trustRulesAt: 0, own: first.record() })
  assert.match(second.trust(), /^the node differs from the rules in the estimate/)
  assert.match(second.tracker.untrusted()?.remedy ?? '', /--trust-rules-at 3$/)

  node.mine()
  assert.match((await startMaster(node, { trustRulesAt: 2, own: second.record() })).trust(), /differs/)
  assert.equal((await startMaster(node, { trustRulesAt: 3, own: second.record() })).trust(), 'trusted')
  assert.equal((await startMaster(node, { trustRulesAt: 3, others: [second.record()] })).trust(), 'trusted')
})

test('a block that has failed and is not proven yet is announced at once, and outlives a restart', async () => {
  const node = createNode()
  const first = await startMaster(node)
  let heartbeats = 0
  first.tracker.onChange(() => heartbeats++)
  first.tracker.setSuspect(node.head)
  first.tracker.setSuspect(node.head)
  assert.equal(heartbeats, 1)

  const own = first.record()
  const second = await startMaster(node, { own })
  assert.equal(second.tracker.suspect()?.hash, node.head.hash)
  second.tracker.setSuspect(undefined)
  assert.equal(second.tracker.suspect(), undefined)

  // The config has been corrected, so the failure says nothing about these rules.
  const corrected = await startMaster(createNode(configAtFork('osaka', 7)), { own })
  assert.equal(corrected.tracker.suspect(), undefined)
})
