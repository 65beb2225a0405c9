/** Everything that only one of two nodes can serve, with each way in which that node can go away. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { type ClientSummary, writeMasterResponse } from '#cluster/link/codec/master-status.ts'
import type { ErrorKind } from '#ethereum/rpc/dialect/error-table.ts'
import type { ForwardItem } from '#ethereum/rpc/server/response.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { gatewayLimits } from './limits.ts'
import { openHarness, rpc } from './testing/harness.ts'
import type { StubMaster } from './testing/stub-master.ts'
import { block, type StubReplica } from './testing/stub-replica.ts'

type Stage = Awaited<ReturnType<typeof openHarness>>

interface Case {
  readonly call: ReturnType<typeof rpc>
  /** How the replica passes the call on. */
  readonly item?: Pick<ForwardItem, 'reason' | 'blocks'>
  /** The error of the node that stays. */
  readonly errorKind: ErrorKind
  /** The profiles of the node that stays, and of the one that can serve the call. */
  readonly lesser?: Partial<ClientSummary>
  readonly better?: Partial<ClientSummary>
  /** Set if the nodes differ in a way that only their responses show. */
  readonly isLearned?: true
}

const DEPARTED_MS = gatewayLimits.departedNodeTimeMaxMs.value
const FINAL = -32099
const ALL = { blocks: 0, receipts: 0, logs: 0, tx: 0, state: 0, stateproofs: 0 }
const SIDE_BLOCK = block(104, 1).hash
const keeping = (oldest: ClientSummary['oldest']) => ({ oldest: { ...ALL, ...oldest } })
const NO_PROOFS = { oldest: { blocks: 0, state: 0 } }
const DROPS = { sideChains: 'dropped' } as const

/** The served head is block 105. The better node was last seen at block 100. */
const CASES: Record<string, Case> = {
  'a refused trace on a side chain': {
    call: rpc('debug_traceCall', [{}, SIDE_BLOCK, { tracer: 'callTracer' }]),
    item: { reason: 'missing_state', blocks: [undefined] },
    errorKind: 'unbounded',
    lesser: DROPS,
  },
  'a refused trace whose state needs proofs': {
    call: rpc('debug_traceCall', [{}, '0x68', { tracer: 'callTracer' }]),
    item: { reason: 'missing_state', blocks: [block(104)] },
    errorKind: 'unbounded',
    lesser: NO_PROOFS,
  },
  'an unsupported trace whose state needs proofs': {
    call: rpc('debug_traceBlockByNumber', ['0x68', { tracer: 'callTracer' }]),
    item: { reason: 'missing_state', blocks: [block(104)] },
    errorKind: 'unsupported',
    lesser: NO_PROOFS,
  },
  'a trace of a removed block': {
    call: rpc('debug_traceBlockByHash', [SIDE_BLOCK, { tracer: 'callTracer' }]),
    item: { reason: 'missing_state', blocks: [undefined] },
    errorKind: 'unknownBlock',
    lesser: DROPS,
  },
  'the state of a deep side chain': {
    call: rpc('eth_call', [{}, { blockHash: SIDE_BLOCK }]),
    item: { reason: 'old_state', blocks: [undefined] },
    errorKind: 'unknownBlock',
    lesser: DROPS,
  },
  'old state': {
    call: rpc('eth_call', [{}, '0x14']),
    item: { reason: 'old_state', blocks: [block(20)] },
    errorKind: 'prunedState',
    lesser: keeping({ state: 90 }),
  },
  'state that the lesser node has pruned since': {
    call: rpc('eth_call', [{}, '0x66']),
    item: { reason: 'old_state', blocks: [block(102)] },
    errorKind: 'prunedState',
    lesser: keeping({ state: 104 }),
  },
  'pruned history': {
    call: rpc('eth_getBlockByNumber', ['0x14', false]),
    item: { reason: 'old_block', blocks: [] },
    errorKind: 'prunedHistory',
    lesser: keeping({ blocks: 90 }),
  },
  'a proof below the head': {
    call: rpc('eth_getProof', [`0x${'11'.repeat(20)}`, [], '0x67']),
    item: { reason: 'no_trie', blocks: [block(103)] },
    errorKind: 'prunedState',
    lesser: keeping({ stateproofs: 105 }),
    better: keeping({ stateproofs: 50 }),
  },
  'a read that only one node offers': {
    call: rpc('debug_getRawBlock', ['0x14']),
    item: { reason: 'old_block', blocks: [] },
    errorKind: 'unsupported',
    isLearned: true,
  },
  'a namespace that only one node offers': {
    call: rpc('own_method'),
    errorKind: 'unsupported',
    isLearned: true,
  },
  'a pool that only one node shows': {
    call: rpc('txpool_status'),
    errorKind: 'unsupported',
    isLearned: true,
  },
}

const DEPARTURES: Record<string, (master: StubMaster, stage: Stage) => unknown> = {
  'is unreachable': (master) => report(master, { state: 'unreachable' }),
  'is under maintenance': (master) => report(master, { state: 'maintenance' }),
  'has a stopped master': (master) => master.port.close(),
  'has a master that has not probed it since a restart': (master) =>
    report(master, { state: 'unreachable', number: 0, profile: undefined }),
  'has a master that has left the directory': (_, { directory }) =>
    directory.set({ replica: ['r0:1'], master: ['m0:1'] }),
}

for (const [name, given] of Object.entries(CASES)) {
  test(`${name} is to be retried while the node that can serve it is away`, async () => {
    for (const [how, depart] of Object.entries(DEPARTURES)) {
      await using stage = await open(given, { isBetter: true })
      await depart(stage.masters[1] as StubMaster, stage)
      await stage.clock.advance(6_000)
      const { json, ms } = await stage.post(given.call)
      assert.deepEqual([json.error?.code, ms < 1_000], [-32005, true], how)
    }
  })

  test(`${name} fails for good if the node that is away could not serve it either`, async () => {
    for (const [how, depart] of Object.entries(DEPARTURES)) {
      await using stage = await open(given, { isBetter: false })
      await depart(stage.masters[1] as StubMaster, stage)
      await stage.clock.advance(1_000)
      assert.equal((await stage.post(given.call)).json.error?.code, FINAL, how)
    }
  })
}

for (const [how, depart] of Object.entries(DEPARTURES))
  test(`a node that ${how} counts for a limited time, but its history for as long as it is listed`, async () => {
    const isListed = how !== 'has a master that has left the directory'
    const codesAfterLimit = {
      'a refused trace on a side chain': FINAL,
      'a trace of a removed block': FINAL,
      'a namespace that only one node offers': FINAL,
      'pruned history': isListed ? -32005 : FINAL,
      'old state': isListed ? -32005 : FINAL,
    }
    for (const [name, code] of Object.entries(codesAfterLimit)) {
      const given = CASES[name] as Case
      await using stage = await open(given, { isBetter: true })
      await depart(stage.masters[1] as StubMaster, stage)
      await stage.clock.advance(DEPARTED_MS - 5_000)
      assert.equal((await stage.post(given.call)).json.error?.code, -32005, name)
      await stage.clock.advance(10_000)
      assert.equal((await stage.post(given.call)).json.error?.code, code, name)
    }
  })

test('a null that a listed node may contradict is not returned, however long that node is away', async () => {
  const call = rpc('eth_getTransactionReceipt', [block(1).hash])
  const item = { reason: 'old_block', blocks: [] } as const
  await using stage = await open(
    { call, item, errorKind: 'unknownBlock', lesser: keeping({ tx: 90 }) },
    { isBetter: true },
  )
  const [lesser, better] = stage.masters as [StubMaster, StubMaster]
  delete lesser.forward
  lesser.respond = () => ({ result: null })
  await better.port.close()
  await stage.clock.advance(DEPARTED_MS + 5_000)
  assert.equal((await stage.post(call)).json.error?.code, -32005)
})

/** Starts a cluster whose second node can serve the call if it `isBetter`, and is otherwise like the first. */
async function open(given: Case, { isBetter }: { readonly isBetter: boolean }): Promise<Stage> {
  const stage = await openHarness({
    replicas: [{ respond: () => undefined, chainFrom: 50 }],
    masters: [() => undefined, () => ({ result: { pending: '0x0', queued: '0x0' } })],
    forwardMethods: ['own_method', 'txpool_status'],
    timeoutMs: 30_000,
  })

  const { item = { reason: 'pass_through', blocks: [] } } = given
  const error =
    item.reason === 'missing_state' ? retryError('not_synced') : { code: FINAL, message: 'not here' }
  const otherwise = JSON.stringify({ jsonrpc: '2.0', id: 1, error })
  const replica = stage.replicas[0] as StubReplica
  replica.respond = (_, { head }) => ({
    batch: false,
    items: [{ kind: 'forward', ...item, otherwise }],
    block: head.head,
  })

  const [first, second] = stage.masters as [StubMaster, StubMaster]
  const json = JSON.stringify({ code: FINAL, message: 'not at this node' })
  const failure = writeMasterResponse({ kind: 'error', json, errorKind: given.errorKind })
  first.forward = async () => ({ batch: false, items: [{ kind: 'responded', json: failure }] })
  if (!isBetter) second.forward = first.forward

  const profile = {
    version: '',
    source: 'witness',
    sideChains: 'kept',
    oldest: ALL,
    oldestReceipts: 0,
  } as const
  report(first, { number: 105, profile: { ...profile, ...given.lesser } })
  report(second, { number: 105, profile: { ...profile, ...(isBetter ? given.better : given.lesser) } })
  await stage.clock.advance(1_000)
  if (given.isLearned) assert.equal('result' in (await stage.post(given.call)).json, isBetter)

  if (isBetter) report(second, { number: 100 })
  await stage.clock.advance(10)
  return stage
}

function report(master: StubMaster, client: Partial<StubMaster['client']>): void {
  master.client = { ...master.client, ...client }
  master.changed()
}
