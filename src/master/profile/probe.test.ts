import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { WITNESS_METHODS } from '#master/client/fetch-witness.ts'
import { assertIpcMethod } from '#master/client/ipc-allowlist.ts'
import { createCallAdapter } from './adapt-calls.ts'
import { probeClient } from './probe.ts'
import { canStart, oldestAt, stateSourceOf } from './profile.ts'
import { explainNoState } from './remedies.ts'
import { ProfileTracker } from './tracker.ts'

const ROOT_NODE = '0xc20102'
const MAINNET_BLOCKS = 24_000_000
const hex = (number: number): string => `0x${number.toString(16)}`
/** A stand-in for a header's RLP. Blocks are generated on demand, so a chain can be of any length. */
const rlpOf = (number: number): string => `0x${(number + 1).toString(16).padStart(8, '0')}`

/** What a node serves. Windows are in blocks below the head, and -1 means not even the head. */
interface Behaviour {
  head: number
  witness: string | undefined
  stateWindow: number
  proofWindow: number
  oldestBlock: number
  rawReceipts: 'hash' | 'number' | 'none'
  /** `geth` stands for a proxy that restricts a node, but passes its claims on. */
  claims: 'true' | 'geth' | 'none'
  version: string | undefined
  refusal: RpcOutcome | 'HTTP 403'
  syncing: unknown
}

const RETH: Behaviour = {
  head: 1_000,
  witness: 'debug_executionWitness',
  stateWindow: Number.POSITIVE_INFINITY,
  proofWindow: 0,
  oldestBlock: 0,
  rawReceipts: 'hash',
  claims: 'true',
  version: 'reth/v2.5.1',
  refusal: { error: { code: -32601, message: 'Method not found' } },
  syncing: false,
}

function fakeClient(given: Partial<Behaviour>, beforeCall?: (method: string) => void) {
  const is: Behaviour = { ...RETH, ...given }
  const numbers = new Map<unknown, number>()
  const hashOf = (number: number): string => {
    const hash = toHex(keccak256(fromHex(rlpOf(number))))
    numbers.set(hash, number)
    return hash
  }
  const numberOf = (block: unknown): number =>
    block === 'latest'
      ? is.head
      : (numbers.get((block as { blockHash?: string }).blockHash ?? block) ?? Number(block))
  const within = (window: number, number: number): boolean => number >= 0 && is.head - number <= window
  const claim = (window: number) =>
    window < 0
      ? { disabled: true }
      : {
          oldestBlock: hex(Math.max(0, is.head - window)),
          ...(Number.isFinite(window) && { deleteStrategy: { retentionBlocks: hex(window) } }),
        }
  const block = (number: number) =>
    number >= is.oldestBlock && {
      number: hex(number),
      hash: hashOf(number),
      parentHash: hashOf(number - 1),
      stateRoot: toHex(keccak256(fromHex(ROOT_NODE))),
    }
  /** Returns the result of a call, or a falsy value to refuse it. */
  const serve = (method: string, [first, second, third]: readonly unknown[]): unknown => {
    switch (method) {
      case 'web3_clientVersion':
        return is.version
      case 'eth_syncing':
        return is.syncing
      case 'eth_getBlockByNumber':
      case 'eth_getBlockByHash':
        return block(numberOf(first))
      case 'eth_getBlockReceipts':
        return []
      case 'eth_getCode':
        return '0x'
      case 'eth_getBalance':
        return within(is.stateWindow, numberOf(second)) && '0x0'
      case 'eth_getProof':
        return (
          within(Math.min(is.stateWindow, is.proofWindow), numberOf(third)) && { accountProof: [ROOT_NODE] }
        )
      case 'debug_getRawReceipts':
        return is.rawReceipts === (numbers.has(first) ? 'hash' : 'number') && [rlpOf(numberOf(first))]
      case 'eth_capabilities':
        return (
          is.claims !== 'none' && {
            head: { number: hex(is.head) },
            state: claim(is.claims === 'geth' ? 127 : is.stateWindow),
            stateproofs: claim(is.claims === 'geth' ? 127 : Math.min(is.stateWindow, is.proofWindow)),
            blocks: { oldestBlock: hex(is.claims === 'geth' ? 0 : is.oldestBlock) },
          }
        )
      case is.witness: {
        const parent = numberOf(first) - 1
        return within(is.stateWindow, parent) && { state: [ROOT_NODE], codes: [], headers: [rlpOf(parent)] }
      }
      default:
        return undefined
    }
  }
  const calls: string[] = []
  const connection = { id: 1, heads: 'subscription' as const }
  const client: ExecutionClient = {
    async request(method, params) {
      assertIpcMethod(method)
      calls.push(method)
      beforeCall?.(method)
      const result = serve(method, params)
      if (result) return { result }
      if (method === is.witness && is.head === 0)
        return { error: { code: -32001, message: 'block not found' } }
      if (is.refusal === 'HTTP 403') throw new Fault('master/client-lost', 'HTTP status 403')
      return is.refusal
    },
    call: () => assert.fail('a probe judges errors itself'),
    connected: () => true,
    connection: () => ({ ...connection }),
    run: () => assert.fail('it is connected'),
  }
  return { is, client, calls, connection, hashOf, probe: () => probeClient(client, client) }
}

const behaviours = fc.record({
  head: fc.oneof(fc.integer({ min: 2, max: 400 }), fc.constant(MAINNET_BLOCKS)),
  witness: fc.constantFrom(...WITNESS_METHODS, undefined),
  stateWindow: fc.constantFrom(20, 127, 512, 10_064, Number.POSITIVE_INFINITY),
  proofWindow: fc.oneof(fc.constantFrom(-1, 0, 1, 15, 16), fc.nat(200)),
  rawReceipts: fc.constantFrom('hash', 'number', 'none'),
  claims: fc.constantFrom('true', 'none'),
  version: fc.constantFrom('Geth/v1', 'besu/v26', undefined),
  refusal: fc.oneof(
    fc.integer({ min: -33_000, max: 5 }).map((code) => ({ error: { code, message: 'no' } })),
    fc.constantFrom<Behaviour['refusal']>({ result: null }, { result: {} }, { result: true }, 'HTTP 403'),
  ),
})

test('probeClient finds what a drawn node serves, in whatever way it refuses the rest', async () => {
  const check = fc.property(behaviours, async (drawn) => {
    const { is, probe, calls } = fakeClient(drawn)
    const profile = await probe()
    const { head } = is
    const proofWindow = Math.min(is.proofWindow, is.stateWindow)
    assert.equal('method' in profile.witness ? profile.witness.method : undefined, is.witness)
    assert.equal(
      oldestAt(profile.stateproofs, head),
      proofWindow < 0 ? Infinity : Math.max(0, head - proofWindow),
    )
    const missed = oldestAt(profile.state, head) - Math.max(0, head - is.stateWindow)
    assert(missed >= 0 && missed <= Math.min(head, is.stateWindow) / 256, `${missed} states are missed`)
    assert.deepEqual([profile.version, profile.rawReceipts], [is.version, is.rawReceipts])
    assert.deepEqual([profile.isDev, profile.notReadyReason], [false, undefined])
    const withoutWitness = proofWindow > 0 ? 'proofs' : undefined
    assert.equal(stateSourceOf(profile), is.witness ? 'witness' : withoutWitness)
    if (head > 16) assert.equal(canStart(profile), is.witness !== undefined || proofWindow >= 16)
    assert(calls.length < 150, `${calls.length} calls`)
  })
  await fc.assert(check, { numRuns: 150 })
})

test('probeClient costs a node that states its ranges one witness and few other calls', async () => {
  const { probe, calls } = fakeClient({ head: MAINNET_BLOCKS, proofWindow: 256 })
  await probe()
  assert.equal(calls.filter((method) => method.startsWith('debug_executionWitness')).length, 1)
  assert(calls.length <= 25, `${calls.length} calls`)
})

test('probeClient measures a range that the node overstates', async () => {
  const given = { witness: undefined, claims: 'geth', stateWindow: 127, oldestBlock: 800 } as const
  const narrow = await fakeClient({ ...given, proofWindow: 4 }).probe()
  assert.deepEqual([oldestAt(narrow.stateproofs, 1_010), oldestAt(narrow.blocks, 1_010)], [1_006, 800])
  assert.equal(canStart(narrow), false)
  const restarted = await fakeClient({ ...given, stateWindow: 1, proofWindow: 1 }).probe()
  assert.deepEqual([oldestAt(restarted.stateproofs, 1_010), canStart(restarted)], [999, true])
})

test('probeClient tells pruned receipts from a short index', async () => {
  const oldestOf = async (oldReceipts: readonly object[]) => {
    const { client } = fakeClient({})
    const request: ExecutionClient['request'] = async (method, params) => {
      const outcome = await client.request(method, params)
      const extended = (more: object) => ({ result: { ...(outcome as { result: object }).result, ...more } })
      if (method === 'eth_capabilities') return extended({ logs: { oldestBlock: hex(900) } })
      if (method === 'eth_getBlockByNumber') return extended({ transactions: ['0x01', '0x02'] })
      return method === 'eth_getBlockReceipts' ? { result: oldReceipts } : outcome
    }
    return oldestAt((await probeClient({ ...client, request }, client)).storedReceipts, 1_010)
  }
  assert.deepEqual([await oldestOf([{}, {}]), await oldestOf([{}])], [0, 910])
})

test('probeClient notices pruning that has only begun to approach its claimed window', async () => {
  const { client } = fakeClient({})
  const request: ExecutionClient['request'] = async (method, params) => {
    const isReceipts = method === 'eth_getBlockReceipts'
    const outcome = await client.request(isReceipts ? 'eth_getBlockByHash' : method, params)
    const { result } = outcome as { result: { number: string } }
    const logs = { oldestBlock: hex(100), deleteStrategy: { retentionBlocks: hex(100) } }
    if (method === 'eth_capabilities') return { result: { ...result, logs, receipts: logs } }
    if (!method.startsWith('eth_getBlock')) return outcome
    if (isReceipts) return { result: Number(result.number) < 100 ? [] : [{}] }
    return { result: { ...result, transactions: Number(result.number) < 50 ? [] : ['0x01'] } }
  }
  const { storedReceipts } = await probeClient({ ...client, request }, client)
  assert.equal(oldestAt(storedReceipts, 1_000), 900)
})

test('probeClient finds pruned receipts behind empty first blocks, if the node has no claims', async () => {
  const { client } = fakeClient({ claims: 'none' })
  const request: ExecutionClient['request'] = async (method, params) => {
    const isReceipts = method === 'eth_getBlockReceipts'
    const outcome = await client.request(isReceipts ? 'eth_getBlockByHash' : method, params)
    if (!method.startsWith('eth_getBlock')) return outcome
    const { result } = outcome as { result: { number: string } }
    const number = Number(result.number)
    if (isReceipts) return { result: number < 900 ? [] : [{}] }
    return { result: { ...result, transactions: number < 50 ? [] : ['0x01'] } }
  }
  const { storedReceipts } = await probeClient({ ...client, request }, client)
  assert.deepEqual([oldestAt(storedReceipts, 1_000), oldestAt(storedReceipts, 1_010)], [900, 910])
})

test('probeClient leaves open at block 0 only what a later block can change', async () => {
  const withWitness = await fakeClient({ head: 0, witness: WITNESS_METHODS[1] }).probe()
  assert.deepEqual([withWitness.witness.kind, canStart(withWitness)], ['unknown', true])
  assert.equal(canStart(await fakeClient({ head: 0, witness: undefined }).probe()), false)
  assert.equal(canStart(await fakeClient({ head: 0, witness: undefined, proofWindow: 256 }).probe()), true)
  assert.equal(canStart(await fakeClient({ head: 0, witness: undefined, claims: 'none' }).probe()), true)
  assert.equal(canStart(await fakeClient({ head: 1, witness: undefined, claims: 'none' }).probe()), false)
})

test('probeClient tells a syncing node from one that only reports progress', async () => {
  const reasonOf = async (syncing: object) => (await fakeClient({ head: 0, syncing }).probe()).notReadyReason
  assert.match((await reasonOf({ highestBlock: '0x400' })) ?? '', /syncing, at block 0 of 1024/)
  assert.match((await reasonOf({ highestBlock: '0x0', stages: [{ block: '0x400' }] })) ?? '', /of 1024/)
  assert.equal(await reasonOf({ highestBlock: '0x0', stages: [null, { block: '0x0' }] }), undefined)
})

test('probeClient waits for a node that has its head block, but no state yet', async () => {
  const reasonOf = async (message: string) => {
    const refusal = { error: { code: -32000, message } }
    return (await fakeClient({ stateWindow: -1, claims: 'none', refusal }).probe()).notReadyReason
  }
  for (const message of ['World state unavailable', 'Initial sync is still in progress'])
    assert.match((await reasonOf(message)) ?? '', /does not have the state of its newest blocks yet/)
  assert.equal(await reasonOf('forbidden'), undefined)
})

test('probeClient repeats a call at the head that reached a node without that block', async () => {
  const { client } = fakeClient({})
  let witnesses = 0
  const request: ExecutionClient['request'] = async (method, params) =>
    method === RETH.witness && ++witnesses === 1
      ? { error: { code: -32001, message: 'block not found: hash 0x01' } }
      : client.request(method, params)
  assert.equal((await probeClient(client, { ...client, request })).witness.kind, 'offered')
})

test('probeClient repeats a call at the head if the head has moved meanwhile', async () => {
  let isMoved = false
  const { is, probe } = fakeClient({}, (method) => {
    if (method === 'eth_getProof' && !isMoved) is.head++
    isMoved ||= method === 'eth_getProof'
  })
  assert.equal((await probe()).stateproofs.kind, 'offered')
})

test('explainNoState names the flag of each execution client, and both likely flags for one without a name', async () => {
  const flags = [
    ['reth/v2.5.1', /--http\.api eth,net,web3,debug.*--rpc\.eth-proof-window 256$/],
    ['op-reth/v1', /--rpc\.eth-proof-window 256$/],
    ['Nethermind/v1.36', /--JsonRpc\.EnabledModules/],
    [
      'erigon/3.9.1',
      /--witness\.cache\.head-capture --witness\.cache\.blocks 96.*--prune\.include-commitment-history/,
    ],
    ['besu/v26.8', /--bonsai-historical-block-limit/],
    [undefined, /--prune\.include-commitment-history.*--rpc\.eth-proof-window/],
  ] as const
  for (const [version, flag] of flags)
    assert.match(explainNoState(await fakeClient({ version, witness: undefined }).probe()).remedy, flag)
})

async function tracked(given: Partial<Behaviour>, beforeCall?: (method: string) => void) {
  const fake = fakeClient(given, beforeCall)
  const clock = createVirtualClock()
  const opening = ProfileTracker.open(fake.client, { heavy: fake.client, clock, log: silent })
  await clock.advance(2_000)
  const tracker = await opening
  void tracker.run(() => {}, new AbortController().signal)
  const probes = (): number => fake.calls.filter((method) => method === 'eth_capabilities').length
  return { ...fake, clock, tracker, probes }
}

test('ProfileTracker does not take a single refusal for a permanent one', async () => {
  let probes = 0
  const fake = fakeClient({ witness: undefined }, (method) => {
    if (method === 'eth_capabilities' && ++probes === 2) fake.is.witness = RETH.witness
  })
  const clock = createVirtualClock()
  const opening = ProfileTracker.open(fake.client, { heavy: fake.client, clock, log: silent })
  await clock.advance(2_000)
  assert.equal(stateSourceOf((await opening).now()), 'witness')
})

test("probeClient finds each name of the witness method, including bor's", async () => {
  for (const method of ['debug_executionWitnessByBlockHash', 'debug_executionWitnessByHash'])
    assert.deepEqual((await fakeClient({ witness: method }).probe()).witness, { kind: 'offered', method })
})

test('ProfileTracker returns to witnesses by itself, and follows a node that reconnects with other flags', async () => {
  const { is, clock, connection, tracker } = await tracked({ witness: undefined, proofWindow: 256 })
  assert.equal(stateSourceOf(tracker.now()), 'proofs')
  is.witness = RETH.witness
  await clock.advance(6_000)
  assert.equal(stateSourceOf(tracker.now()), 'witness')
  is.witness = undefined
  connection.id++
  await clock.advance(1_000)
  assert.equal(stateSourceOf(tracker.now()), 'proofs')
})

test('ProfileTracker notices soon that a restarted node has its recent states again', async () => {
  const { is, clock, connection, tracker } = await tracked({ stateWindow: 128 })
  is.stateWindow = 20
  connection.id++
  await clock.advance(10_000)
  is.stateWindow = 128
  await clock.advance(30_000)
  assert.partialDeepStrictEqual(tracker.now().state, { window: 128 })
})

test('ProfileTracker backs off while the node refuses, and notices when it stops', async () => {
  const { is, clock, tracker, probes } = await tracked({})
  is.witness = undefined
  tracker.doubt()
  await clock.advance(120_000)
  assert.equal(tracker.isSufficient(), false)
  assert(probes() <= 12, `${probes()} probes`)
  is.witness = RETH.witness
  await clock.advance(31_000)
  assert.equal(tracker.isSufficient(), true)
})

test("createCallAdapter uses the node's name for a witness, and a number where it takes no hash", async () => {
  const requestAdapted = createCallAdapter()
  const { client, probe, hashOf } = fakeClient({ witness: WITNESS_METHODS[1], rawReceipts: 'number' })
  const profile = await probe()
  const send = (method: string, hash: string) => requestAdapted(client.request, profile, [method, [hash]])
  assert('result' in (await send('debug_executionWitness', hashOf(900))))
  assert.deepEqual(await send('debug_getRawReceipts', hashOf(900)), { result: [rlpOf(900)] })
  const sideBlock: ExecutionClient['request'] = (method, params) =>
    client.request(method, method === 'eth_getBlockByHash' ? [hashOf(900)] : params)
  assert('error' in (await requestAdapted(sideBlock, profile, ['debug_getRawReceipts', [hashOf(5)]])))
})

test('canStart requires 16 blocks and their state below the head, even with witnesses', async () => {
  for (const [given, problem] of [
    [{ stateWindow: 15 }, /keeps state only for the head and 15 blocks/],
    [{ stateWindow: 5, claims: 'none' }, /keeps state only for the head and 5 blocks/],
    [{ oldestBlock: 990 }, /keeps blocks only for the head and 10 blocks/],
  ] as const) {
    const profile = await fakeClient(given).probe()
    assert.equal(canStart(profile), false)
    assert.match(explainNoState(profile).problem, problem)
  }
  assert.equal(canStart(await fakeClient({ stateWindow: 16, oldestBlock: 984 }).probe()), true)
})
