import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as turn } from 'node:timers/promises'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { trieNodes } from '#ethereum/chain/proof/testing/trie-nodes.ts'
import { ACCOUNT_BYTES, Lookup } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, fromHex, type Hex, toHex, utf8 } from '#base/lib/bytes.ts'
import { silent } from '#base/io/logger.ts'
import { openBaseStore } from '#store/base-state/base.ts'
import { makeAddress } from '#store/testing/frame-builder.ts'
import { baseView } from '#store/testing/base-view.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import type { MissingKey } from './missing-keys.ts'
import { type ExecutionClientRpc, createStateFetcher } from './state-fetcher.ts'

const FIRST = `0x${'01'.repeat(32)}` as BlockHash
const BLOCK = `0x${'02'.repeat(32)}` as BlockHash
const NEXT = `0x${'03'.repeat(32)}` as BlockHash
const CONTRACT = makeAddress(1)
const NOBODY = makeAddress(2)
const CODE = utf8('code')
const SLOT = bigintTo(7n, 32)
const SLOT_TEXT = toHex(SLOT)

/** The whole state is one contract with one slot. */
const storage = trieNodes([{ key: keccak256(SLOT), value: encodeRlp(Uint8Array.of(9)) }])
const storageRoot = keccak256((storage.find(({ path }) => path.length === 0) as { rlp: Uint8Array }).rlp)
const leaf = encodeRlp([Uint8Array.of(1), Uint8Array.of(5), storageRoot, keccak256(CODE)])
const state = trieNodes([{ key: keccak256(CONTRACT), value: leaf }])
const stateRoot = keccak256((state[0] as { rlp: Uint8Array }).rlp)

const honest: ExecutionClientRpc = async (method, [address, slots]) => {
  if (method === 'eth_getCode') return toHex(CODE)
  const proof = address === toHex(CONTRACT) ? storage.map(({ rlp }) => toHex(rlp)) : []
  return {
    accountProof: state.map(({ rlp }) => toHex(rlp)),
    storageProof: (slots as Hex[]).map((key) => ({ key, value: '0x0', proof })),
  }
}

async function kept(
  request: ExecutionClientRpc,
  keys: readonly MissingKey[],
  atNextBlock: readonly MissingKey[] = [],
) {
  const base = openBaseStore(memoryKeyValue())
  const fetcher = createStateFetcher({ base, request, log: silent, kept: { add() {} } })
  // A key is fetched once it has been missed twice.
  fetcher.enqueue({ first: FIRST, block: BLOCK, stateRoot, keys: [...keys, ...keys] })
  fetcher.enqueue({ first: FIRST, block: NEXT, stateRoot, keys: [...atNextBlock, ...atNextBlock] })
  for (let i = 0; i < 10; i++) await turn()
  const reader = base.reader(FIRST)
  const account = new Uint8Array(ACCOUNT_BYTES)
  const value = new Uint8Array(32)
  const found = {
    contract: baseView(reader).account(CONTRACT, account),
    nobody: baseView(reader).account(NOBODY, new Uint8Array(ACCOUNT_BYTES)),
    slot: baseView(reader).slot(CONTRACT, SLOT, value),
    code: reader.code(keccak256(CODE)),
  }
  reader.release()
  return { ...found, balance: account[39], value: value[31] }
}

const CONTRACT_SLOT: MissingKey = { kind: 'slot', address: toHex(CONTRACT), slot: SLOT_TEXT }
const ACCOUNT: MissingKey = { kind: 'account', address: toHex(CONTRACT) }
/** Enough accounts to reach the fetch concurrency limit, so that the next one queues. */
const busy = Array.from(
  { length: 8 },
  (_, i): MissingKey => ({ kind: 'account', address: toHex(makeAddress(100 + i)) }),
)

test('StateFetcher stores missing keys with their code, and records absent accounts as absent', async () => {
  const keys: MissingKey[] = [ACCOUNT, CONTRACT_SLOT, { kind: 'account', address: toHex(NOBODY) }]
  assert.deepEqual(await kept(honest, keys), {
    contract: Lookup.found,
    balance: 5,
    slot: Lookup.found,
    value: 9,
    nobody: Lookup.absent,
    code: CODE,
  })
})

test('StateFetcher stores nothing whose proof does not match the state root', async () => {
  const altered: ExecutionClientRpc = async (method, params) => {
    const response = (await honest(method, params)) as { accountProof: Hex[]; storageProof: object[] }
    const [first] = response.accountProof
    const node = fromHex(first as Hex)
    node[node.length - 1] = (node.at(-1) as number) ^ 1
    return { ...response, accountProof: [toHex(node)] }
  }
  const missing = { contract: Lookup.missing, slot: Lookup.missing, nobody: Lookup.missing, code: undefined }
  assert.deepEqual(await kept(altered, [ACCOUNT, CONTRACT_SLOT]), { ...missing, balance: 0, value: 0 })
})

test('StateFetcher stores no code with a wrong hash, and nothing if no node is reachable', async () => {
  const wrongCode: ExecutionClientRpc = (method, params) =>
    method === 'eth_getCode' ? Promise.resolve('0x00') : honest(method, params)
  const found = await kept(wrongCode, [ACCOUNT, CONTRACT_SLOT])
  assert.deepEqual([found.contract, found.code], [Lookup.found, undefined])
  assert.equal((await kept(async () => undefined, [ACCOUNT, CONTRACT_SLOT])).contract, Lookup.missing)
})

test('StateFetcher merges the queued slots of an account into one request', async () => {
  const requested: unknown[] = []
  const other = toHex(bigintTo(8n, 32))
  const request: ExecutionClientRpc = (method, params) => {
    if (method === 'eth_getProof') requested.push([params[0], [...(params[1] as Hex[])].sort()])
    return honest(method, params)
  }
  await kept(request, [...busy, CONTRACT_SLOT, { ...CONTRACT_SLOT, slot: other }])
  assert.deepEqual(requested.at(-1), [toHex(CONTRACT), [SLOT_TEXT, other].sort()])
  assert.equal(requested.length, 9)
})

test('StateFetcher stores a value only from a block at which its key was missing', async () => {
  const slotAlone = await kept(honest, [CONTRACT_SLOT])
  assert.deepEqual([slotAlone.slot, slotAlone.contract], [Lookup.found, Lookup.missing])
  const overtaken = await kept(honest, [...busy, CONTRACT_SLOT], [ACCOUNT])
  assert.deepEqual([overtaken.slot, overtaken.contract], [Lookup.missing, Lookup.found])
})

test('StateFetcher requests a key only at its second miss, and never code that it has', async () => {
  const requested: string[] = []
  const request: ExecutionClientRpc = (method, params) => (requested.push(method), honest(method, params))
  const base = openBaseStore(memoryKeyValue())
  const fetcher = createStateFetcher({ base, request, log: silent, kept: { add() {} } })
  const requestsFor = async (key: MissingKey): Promise<string[]> => {
    fetcher.enqueue({ first: FIRST, block: BLOCK, stateRoot, keys: [key] })
    for (let i = 0; i < 10; i++) await turn()
    return requested.splice(0)
  }

  for (const [key, expected] of [
    [CONTRACT_SLOT, ['eth_getProof']],
    [ACCOUNT, ['eth_getProof', 'eth_getCode']],
    [ACCOUNT, ['eth_getProof']],
  ] as const) {
    assert.deepEqual(await requestsFor(key), [])
    assert.deepEqual(await requestsFor(key), expected)
  }
})
