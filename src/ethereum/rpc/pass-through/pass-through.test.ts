import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { mayRevealBlock } from '#ethereum/rpc/client/revealed-head.ts'
import { type KnownChain, needOf, withoutTags } from '#ethereum/rpc/methods/need.ts'
import { boundOf } from '#ethereum/rpc/node-load/bounds.ts'
import { forbiddenBecause } from './forbidden.ts'
import { type BlockParam, PASS_THROUGH } from './table.ts'

const hashOf = (number: number) => `0x${number.toString(16).padStart(64, '0')}` as BlockHash
const refOf = (number: number) => ({ number, hash: hashOf(number) })
/** It has stored block 17, which is not served yet, and none before block 5. */
const CHAIN: KnownChain = {
  head: { head: refOf(16), safe: refOf(12), finalized: refOf(8) } as HeadContext,
  numberOf: ({ hash }) => (Number(hash) >= 5 && Number(hash) <= 17 ? Number(hash) : undefined),
}

function pin(method: string, params: unknown, only?: BlockParam) {
  const need = needOf({ method, params }, CHAIN, only && [only])
  const isLater = need.blocks.some(({ number = 0 }) => number > 16)
  return {
    kind: isLater ? 'beyondHead' : 'forward',
    params: withoutTags(params, need),
    isPinned: need.range !== undefined,
  }
}

test('every method of geth, reth, Base and BSC is listed, needs its exact name, or is refused', () => {
  const text = readFileSync(new URL('./testdata/client-methods.txt', import.meta.url), 'utf8')
  const sections = [...text.matchAll(/^\[([\w-]+)\]\n([^[]+)/gm)]
  assert.equal(sections.length, 3)

  const sectionOf = (method: string): string => {
    if (methodOf(method)) return 'listed'
    return forbiddenBecause(method) ? 'refused' : 'by-name'
  }
  for (const [, expected, names = ''] of sections)
    for (const method of names.trim().split(/\s+/)) assert.equal(sectionOf(method), expected, method)
})

test("of the methods of Base's node, only those that execute no transactions are bounded", () => {
  const own = [...PASS_THROUGH].filter(([, { clients }]) => clients === 'base-reth').map(([method]) => method)
  const bounded = own.filter((method) => boundOf({ method, params: [hashOf(1)] }, 0).kind === 'bounded')
  assert.deepEqual(bounded, ['debug_proofsSyncStatus', 'base_transactionStatus'])
})

test('the dangerous methods of other execution clients are refused too, and the signing methods that Drover answers', () => {
  const methods = `eth_sign eth_signTransaction eth_sendTransaction eth_resend eth_signTypedData_v4 personal_unlockAccount payer_signTransaction
    engine_forkchoiceUpdatedV3 debug_resetHead debug_deleteChainSlice debug_insertReceipts debug_migrateReceipts
    debug_resyncWorldState debug_replayBlock debug_getConfigValue parity_setEngineSigner admin_changeLogLevel clique_propose
    qbft_proposeValidatorVote perm_addNodesToAllowlist bor_getVoteOnHash eth_getVoteOnHash eth_setChainConfig admin_setMaxPeers
    admin_pauseBlockProcessing admin_logsRemoveCache admin_generateLogBloomCache miner_changeTargetGasLimit db_putString
    plugins_reloadPluginConfig parity_setEngineSignerSecret parity_clearEngineSigner anvil_setBalance evm_revert DEBUG_SETHEAD`
  for (const method of methods.split(/\s+/)) assert.notEqual(forbiddenBecause(method), undefined, method)
})

test('the diagnostics of other execution clients can be named', () => {
  for (const method of [
    'admin_dataDir',
    'admin_getMaxPeers',
    'admin_isStateRootAvailable',
    'perm_getNodesAllowlist',
  ])
    assert.equal(forbiddenBecause(method), undefined, method)
})

test('needOf resolves every block parameter of every method', () => {
  for (const [name, method] of PASS_THROUGH)
    for (const param of method.blocks) {
      const pinOne = (value: unknown) => pin(name, paramsWith(param, value), param)
      const forwarded = (value: unknown, isPinned = method.readsHead !== true) => ({
        kind: 'forward',
        params: paramsWith(param, value),
        isPinned,
      })
      assert.deepEqual(pinOne(hashOf(9)), forwarded(hashOf(9)), name)
      assert.deepEqual(pinOne(hashOf(99)), forwarded(hashOf(99), false), name)
      assert.equal(pinOne(hashOf(17)).kind, 'beyondHead', name)
      if (param.isHashOnly) assert.deepEqual(pinOne('latest'), forwarded('latest', false), name)
      if (param.by === 'transaction' || param.isHashOnly) continue
      for (const [tag, number] of Object.entries({
        latest: '0x10',
        safe: '0xc',
        finalized: '0x8',
        earliest: 'earliest',
      }))
        assert.deepEqual(pinOne(tag), forwarded(param.ignoresTags ? '0x10' : number), name)
      for (const served of ['0x10', 16]) assert.deepEqual(pinOne(served), forwarded(served), name)
      for (const later of ['0x11', 17]) assert.equal(pinOne(later).kind, 'beyondHead', name)
      for (const other of ['pending', 'Latest', '17', -1])
        assert.deepEqual(pinOne(other), forwarded(other, false), name)
      if (param.fallback) assert.deepEqual(pin(name, undefined, param), forwarded('0x10'), name)
    }
})

test('needOf keeps the other fields of a context, and does not trust an ambiguous one', () => {
  const pinned = (...params: unknown[]) => ({ kind: 'forward', params, isPinned: true })
  assert.deepEqual(
    pin('debug_traceCallMany', [[], { BlockNumber: 'latest', transactionIndex: 1 }]),
    pinned([], { blockNumber: '0x10', transactionIndex: 1 }),
  )
  assert.deepEqual(
    pin('eth_getAccount', ['0x', { blockNumber: 'safe' }]),
    pinned('0x', { blockNumber: '0xc' }),
  )
  assert.deepEqual(pin('erigon_getLogs', [{ blockHash: hashOf(9) }]), pinned({ blockHash: hashOf(9) }))
  const listing = ['0x', 1, null, 'latest']
  assert.deepEqual(pin('parity_listStorageKeys', listing), { ...pinned(...listing), isPinned: false })
  assert.deepEqual(pin('eth_callBundle', [[], 'latest']), pinned([], '0x10'))
  for (const context of [
    { blockNumber: '0x1', BlockNumber: '0x11' },
    { blockNumber: '0x1', BlockNumber: null },
    { blockHash: hashOf(9) },
    ['latest'],
  ])
    assert.deepEqual(pin('debug_traceCallMany', [[], context]), { ...pinned([], context), isPinned: false })
})

test('an old hash in a call that also reads later blocks does not exempt it from the hold', async () => {
  const mayReveal = (method: string, ...params: unknown[]) =>
    mayRevealBlock({ method, params, from: 17 }, { result: {} }, async (lookup) => ({
      result: lookup === 'eth_getBlockByHash' ? { number: '0x1' } : null,
    }))
  assert.equal(await mayReveal('ots_getBlockDetailsByHash', hashOf(1)), false)
  assert.equal(await mayReveal('reth_getBlockExecutionOutcome', hashOf(1), '0x20'), true)
  assert.equal(await mayReveal('debug_traceCallMany', [], { blockHash: hashOf(1) }), true)
  assert.equal(await mayReveal('debug_codeByHash', hashOf(1), 'pending'), true)
  assert.equal(await mayReveal('l2_outputsSince', hashOf(1)), true)
})

function paramsWith({ index, field }: BlockParam, value: unknown): unknown[] {
  return [...Array(index).fill(null), field === undefined ? value : { [field]: value }]
}

test('needOf follows geth in reading every tag of debug_getAccessibleState as the head', () => {
  assert.deepEqual(pin('debug_getAccessibleState', ['safe', 'earliest']), {
    kind: 'forward',
    params: ['0x10', '0x10'],
    isPinned: true,
  })
})
