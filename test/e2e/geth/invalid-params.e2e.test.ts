/**
 * Makes each value and each key of some valid calls invalid in turn, and compares Drover's errors with geth's. Their
 * wording comes from Go's encoding/json, so it can change with the release of Go that builds geth.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { paramsErrorOf } from '#ethereum/rpc/methods/check-params.ts'
import { rpcCall } from '#test/support/json-rpc.ts'
import { needs } from '#test/support/prerequisites.ts'
import '#test/support/wasm.ts'
import { Devnet } from './devnet.ts'

const ADDRESS = `0x${'1a'.repeat(20)}`
const HASH = `0x${'2b'.repeat(32)}`
const CALL = {
  to: ADDRESS,
  gas: '0xffff',
  accessList: [{ address: ADDRESS, storageKeys: [HASH] }],
  value: '0x0',
  authorizationList: [{ chainId: '0x1', address: ADDRESS, nonce: '0x0', yParity: '0x0', r: '0x1', s: '0x1' }],
  blobVersionedHashes: [HASH],
  input: '0x00',
}
const ACCOUNTS = { [ADDRESS]: { state: { [HASH]: HASH }, nonce: '0x1', code: '0x00', balance: '0x1' } }
const BLOCK = { withdrawals: [{ index: '0x0', address: ADDRESS }], time: '0xffffffff', prevRandao: HASH }
/** Valid, but out of a replica's range, which must not hide a later error. */
const DISTANT_BLOCK = { ...BLOCK, time: `0x${'f'.repeat(16)}` }
const TRACE = { limit: 2 ** 60, enableMemory: true, timeout: '1s' }

const VALID: Readonly<Record<string, readonly unknown[]>> = {
  eth_call: [CALL, { blockNumber: 'latest' }, ACCOUNTS, BLOCK],
  eth_estimateGas: [{ commitments: [`0x${'00'.repeat(48)}`] }, 'latest', ACCOUNTS, BLOCK],
  eth_createAccessList: [{ to: ADDRESS }, 'latest', ACCOUNTS],
  eth_feeHistory: ['0x1', 'latest', [1, 2]],
  eth_getLogs: [{ topics: [[HASH], HASH], blockHash: HASH, address: [ADDRESS] }],
  eth_getProof: [ADDRESS, [HASH, HASH], { blockHash: HASH, requireCanonical: true }],
  eth_getStorageValues: [{ [ADDRESS]: [HASH] }, 'latest'],
  eth_simulateV1: [
    {
      validation: false,
      blockStateCalls: [{ calls: [{}, CALL], stateOverrides: ACCOUNTS, blockOverrides: BLOCK }],
    },
  ],
  debug_traceCall: [
    {},
    'latest',
    { ...TRACE, blockOverrides: DISTANT_BLOCK, stateOverrides: ACCOUNTS, txIndex: '0x0' },
  ],
  debug_traceTransaction: [HASH, TRACE],
  trace_call: [CALL, ['trace', 'vmTrace'], 'latest', ACCOUNTS, BLOCK],
  trace_callMany: [[[{ to: ADDRESS }, ['trace']]], 'latest', ACCOUNTS, BLOCK],
  trace_filter: [{ count: 1, fromAddress: [ADDRESS], mode: 'union', toBlock: 'latest' }],
  trace_get: [HASH, ['0x0']],
}

const WRONG_VALUES = [null, true, 1.5, '', 'x', '0x1', `0x${'zz'.repeat(20)}`, [], [1], { a: 1 }]
const WRONG_KEYS = ['', 'x', '0x1', '0x11', '0xé', `0x${'zz'.repeat(20)}`, `0x${'zz'.repeat(32)}`]

test('invalid parameters get the same errors as from geth', needs('geth'), async (t) => {
  await using stack = new AsyncDisposableStack()
  const net = await Devnet.start({ alloc: {}, nodes: 0 })
  stack.defer(() => net.stop())
  const geth = await net.addNode({ kind: 'ordinary', args: ['--http.api', 'eth,debug,trace'] })

  for (const [method, valid] of Object.entries(VALID))
    await t.test(method, async () => {
      const differences: object[] = []
      let rejected = 0
      for (const params of variantsOfChildren(valid) as Iterable<unknown[]>) {
        const expected = decodingError((await rpcCall(geth.http, method, params)).error)
        const actual = decodingError(paramsErrorOf(method, params, 'geth'))
        assert.doesNotThrow(() => paramsErrorOf(method, withOverflows(params), 'geth'))
        if (expected !== undefined) rejected++
        if (actual !== expected) differences.push({ params: JSON.stringify(params), expected, actual })
      }

      assert.ok(rejected > WRONG_VALUES.length, `geth has rejected only ${rejected} calls`)
      assert.deepEqual(differences.slice(0, 5), [], `${differences.length} errors differ`)
    })
})

/** Yields each wrong value, and then each copy of `value` in which something inside it is wrong. */
function* variantsOf(value: unknown): Generator {
  yield* WRONG_VALUES
  if (typeof value === 'object' && value !== null) yield* variantsOfChildren(value)
}

function* variantsOfChildren(parent: object): Generator {
  const entries = Object.entries(parent)
  const isList = Array.isArray(parent)
  const build = (changed: readonly [string, unknown][]) =>
    isList ? changed.map(([, value]) => value) : Object.fromEntries(changed)

  for (const [i, [key, value]] of entries.entries()) {
    for (const variant of variantsOf(value)) yield build(entries.with(i, [key, variant]))

    // Make the later entries wrong too, because the first error must be reported.
    yield build(entries.map((entry, j) => (j < i ? entry : [entry[0], 1.5])))
    if (isList) continue

    // An error repeats a key as it is spelt, and a map's key is decoded before its value.
    const keys = [key.toUpperCase(), ...(key.startsWith('0x') ? WRONG_KEYS : [])]
    for (const other of keys) yield build(entries.with(i, [other, 1.5]))
  }
}

/** Replaces each wrong number with one that is too large for a float, and so is parsed as infinity. */
function withOverflows(params: unknown): unknown {
  return JSON.parse(JSON.stringify(params).replaceAll('1.5', '1e999'))
}

/** Returns the message of an error about a parameter's form. Any other error may depend on the chain. */
function decodingError(error: { readonly message?: string } | undefined): string | undefined {
  return error?.message?.startsWith('invalid argument ') ? error.message : undefined
}
