/**
 * Proves random changes through a simulated node, whose responses have the form of reth's.
 * test/e2e/geth/adversarial does so with a real geth and reth.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { stateRoot } from '#ethereum/chain/block/roots.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import { makeDelta } from '#ethereum/chain/delta/delta-builder.ts'
import type { SlotChange } from '#ethereum/chain/delta/delta.ts'
import { deltaHash } from '#ethereum/chain/delta/delta-hash.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { proveClaimsOnRows } from '#ethereum/chain/proof/prove-claims-on-rows.ts'
import { stagedRows, updateStateTrie } from '#ethereum/chain/trie/state-trie.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { fullWitness, proofNodes } from '#ethereum/evm/testing/witness.ts'
import { bigintTo, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { rejectionFault, type RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { assertIpcMethod } from '#master/client/ipc-allowlist.ts'
import type { BlockWithParent } from './change-source.ts'
import { createClaimSources } from './claim-sources.ts'
import '#test/support/wasm.ts'

interface Account {
  readonly nonce: number
  readonly balance: number
  readonly code: Hex
  /** Zero is absent in a state, and a write in a claim. */
  readonly slots: Readonly<Record<number, number>>
  readonly isWiped?: boolean
}
/** Accounts by number. As claims, undefined deletes one. */
type Accounts = ReadonlyMap<number, Account | undefined>
type Methods = Record<string, (params: readonly unknown[]) => unknown>

const CODES: readonly Hex[] = ['0x', '0x60', '0x6100', `0xef0100${'07'.repeat(20)}`]
const EMPTY: Account = { nonce: 0, balance: 0, code: '0x', slots: {} }
const addressOf = (n: number): Uint8Array => bigintTo(BigInt(n), 20)
const word = (n: number | string): Uint8Array => bigintTo(BigInt(n), 32)
const quantity = (n: number | string): string => `0x${Number(n).toString(16)}`
const hashOf = (code: Hex): Uint8Array => keccak256(fromHex(code))

/** Draws from so few values that many writes change nothing. */
function drawAccounts(prng: Prng, { mayWipe }: { readonly mayWipe: boolean }): Accounts {
  const some = (count: number): number[] => [...Array(count).keys()].filter(() => prng.chance(0.6))
  const account = (): Account => ({
    nonce: prng.between(1, 2),
    balance: prng.between(0, 1),
    code: prng.pick(CODES),
    slots: Object.fromEntries(some(4).map((key) => [key, prng.between(0, 2)])),
    isWiped: mayWipe && prng.chance(0.3),
  })
  return new Map(some(6).map((n) => [n, prng.chance(0.25) ? undefined : account()]))
}

function stateOf(...steps: readonly Accounts[]): MapState {
  const state = new MapState()
  for (const [n, account] of steps.flatMap((step) => [...step])) {
    const address = toHex(addressOf(n))
    if (account === undefined || account.isWiped) state.slots.delete(address)
    state.accounts.delete(address)
    if (account === undefined) continue
    const { nonce, balance, code } = account
    state.accounts.set(address, { nonce: BigInt(nonce), balance: BigInt(balance), codeHash: hashOf(code) })
    state.codes.set(toHex(hashOf(code)), fromHex(code))
    const slots = state.slots.get(address) ?? new Map<string, Uint8Array>()
    for (const [key, value] of Object.entries(account.slots))
      if (value === 0) slots.delete(toHex(word(key)))
      else slots.set(toHex(word(key)), word(value))
    state.slots.set(address, slots)
  }
  return state
}

function rootOf(state: MapState): Uint8Array {
  const { accounts, slots } = state.contents()
  return stateRoot(accounts, slots)
}

/** Applies the definition in docs/internals/feed.md to two whole states. */
function changesBetween(before: MapState, after: MapState) {
  const text = (value: unknown): string =>
    JSON.stringify(value, (_, v) => (typeof v === 'bigint' ? `${v}` : v))
  const changed = [...new Set([...before.accounts.keys(), ...after.accounts.keys()])]
    .filter((address) => text(before.accounts.get(address)) !== text(after.accounts.get(address)))
    .map((address) => ({
      address: fromHex(address),
      was: before.accounts.get(address),
      after: after.accounts.get(address),
    }))
  const slots: SlotChange[] = []
  for (const address of after.accounts.keys())
    for (const key of [0, 1, 2, 3].map(word)) {
      const [was, value = word(0)] = [before, after].map((state) => state.slots.get(address)?.get(toHex(key)))
      if (toHex(was ?? word(0)) !== toHex(value)) slots.push({ address: fromHex(address), key, value })
    }
  const delta = makeDelta({
    accounts: changed,
    slots,
    cleared: changed
      .filter((one) => !one.after && before.hasStorage(one.address))
      .map(({ address }) => address),
    codes: changed.flatMap(({ was, after: is }) => {
      const code = is && text(is.codeHash) !== text(was?.codeHash) ? after.code(is.codeHash) : undefined
      return is && code?.length ? [{ hash: is.codeHash, code }] : []
    }),
  })
  return { delta, before: valuesBefore(delta, before) }
}

/** Each value is preceded by an earlier one, which the block overwrites. */
const FORMS = {
  eth_getBlockAccessList: (claims: Accounts) =>
    [...claims].map(([n, { nonce, balance, code, slots } = EMPTY]) => {
      const writes = (value: number) => [9, value].map((each, index) => ({ index, value: quantity(each) }))
      return {
        address: toHex(addressOf(n)),
        storageChanges: Object.entries(slots).map(([key, value]) => ({
          key: quantity(key),
          changes: writes(value),
        })),
        storageReads: ['0x9'],
        balanceChanges: writes(balance),
        nonceChanges: writes(nonce),
        codeChanges: [{ index: 1, code }],
      }
    }),
  debug_getRawBlockAccessList(claims: Accounts) {
    const writes = (value: number) => [9, value].map((each, index) => [rlpOf(index), rlpOf(each)])
    const entries = [...claims].map(([n, { nonce, balance, code, slots } = EMPTY]) => [
      addressOf(n),
      Object.entries(slots).map(([key, value]) => [rlpOf(Number(key)), writes(value)]),
      [rlpOf(9)],
      writes(balance),
      writes(nonce),
      [[rlpOf(1), fromHex(code)]],
    ])
    return toHex(encodeRlp([...entries, [addressOf(99), [], [], [], [], []]]))
  },
  reth_getBlockExecutionOutcome(claims: Accounts) {
    const bytecodeOf = (code: Hex) =>
      code.startsWith('0xef')
        ? { Eip7702: { delegated_address: `0x${code.slice(8)}` } }
        : { LegacyAnalyzed: { bytecode: `${code}0000`, original_len: code.length / 2 - 1 } }
    const state = [...claims].map(([n, account]) => {
      const { nonce, balance, code, slots, isWiped } = account ?? EMPTY
      const info = { nonce, balance: quantity(balance), code_hash: toHex(hashOf(code)) }
      const storage = Object.entries(slots).map(([key, value]) => [
        quantity(key),
        { present_value: quantity(value) },
      ])
      const statusIfPresent = isWiped ? 'DestroyedChanged' : 'Changed'
      return [
        toHex(addressOf(n)),
        {
          info: account ? { ...info, code: [bytecodeOf(code), null, code, { Unknown: code }][n % 4] } : null,
          original_info: null,
          status: account === undefined ? 'Destroyed' : statusIfPresent,
          storage: Object.fromEntries(storage),
        },
      ]
    })
    // The other code is left to eth_getCode.
    const contracts = { [toHex(hashOf('0x60'))]: bytecodeOf('0x60') }
    return { bundle: { state: Object.fromEntries(state), contracts } }
  },
}

function createScene(
  seed: number,
  method: keyof typeof FORMS,
  nodes: 'witness' | 'proofs' | 'half a witness',
) {
  const prng = createPrng(seed)
  const name = method.startsWith('reth') ? 'outcome' : 'bal'
  const first = drawAccounts(prng, { mayWipe: false })
  const claims = drawAccounts(prng, { mayWipe: name === 'outcome' && nodes === 'witness' })
  const before = stateOf(first)
  const after = stateOf(first, claims)
  // Neither header has a commitment to the access list.
  const parent = { hash: toHex(word(1)), stateRoot: rootOf(before) } as Header
  const header = { hash: toHex(word(2)), stateRoot: rootOf(after) } as Header
  const witness = fullWitness(parent, before).state.filter((_, i) => nodes === 'witness' || i % 2 === 0)
  const served: Methods = {
    eth_getCode: ([address]) =>
      toHex(after.code(after.accounts.get(`${address}`)?.codeHash ?? word(0)) ?? word(0)),
    ...(nodes !== 'proofs' && {
      debug_executionWitness: () => ({
        state: witness.map((node) => toHex(node)),
        headers: [{ unknown: 1 }],
      }),
    }),
    ...(nodes !== 'witness' && {
      eth_getProof([address, slots, at]) {
        const state = (at as { blockHash: Hex }).blockHash === parent.hash ? before : after
        const proof = proofNodes(state, new Map([[address as Hex, new Set(slots as Hex[])]]))
        return { accountProof: proof.map((node) => toHex(node)), codeHash: parent.hash }
      },
    }),
  }
  const fetch = async (result: unknown, more: Methods = {}) => {
    const witnessSupport = seed % 2 === 0 ? { kind: 'refused', reason: '' } : { kind: 'offered' }
    const profile = { now: () => ({ witness: witnessSupport as never }) }
    const client = clientOf({ ...served, [method]: () => result, ...more })
    const source = createClaimSources(client, { clock: createVirtualClock(), profile })[name]
    const found = await source.fetch({ header, parent } as BlockWithParent, new AbortController().signal)
    assert.ok(found !== 'gap')
    return found
  }
  return { first, claims, before, after, fetch }
}

function clientOf(methods: Methods): ExecutionClient {
  const request = async (method: string, params: readonly unknown[]): Promise<RpcOutcome> => {
    assertIpcMethod(method)
    const serve = methods[method]
    return serve ? { result: serve(params) } : { error: { code: -32601, message: 'Method not found' } }
  }
  const call = async (method: string, params: readonly unknown[]): Promise<unknown> => {
    const outcome = await request(method, params)
    if ('error' in outcome) throw rejectionFault(method, outcome.error)
    return outcome.result
  }
  return { request, call } as ExecutionClient
}

/** Yields the claims with one account, field or slot hidden, added or altered. */
function* falsified(claims: Accounts): Generator<Accounts> {
  for (let n = 0; n <= 6; n++) {
    const account = claims.get(n) ?? { ...EMPTY, nonce: 1 }
    yield new Map([...claims].filter(([other]) => other !== n))
    const slots = [0, 1, 2, 3].flatMap((key) => [
      { slots: { ...account.slots, [key]: 7 } },
      { slots: Object.fromEntries(Object.entries(account.slots).filter(([other]) => other !== `${key}`)) },
    ])
    yield new Map(claims).set(n, undefined)
    for (const change of [{ nonce: 7 }, { balance: 7 }, { code: '0x07' as Hex }, ...slots])
      yield new Map(claims).set(n, { ...account, ...change })
  }
}

for (const method of Object.keys(FORMS) as (keyof typeof FORMS)[]) {
  test(`${method} yields the block's delta and values before, with a witness, proofs or both`, async () => {
    for (let seed = 0; seed < 12; seed++)
      for (const nodes of ['witness', 'proofs', 'half a witness'] as const) {
        const { claims, before, after, fetch } = createScene(seed, method, nodes)
        const found = await fetch(FORMS[method](claims))
        const expected = changesBetween(before, after)
        const what = `seed ${seed}, ${nodes}: ${'unavailable' in found && found.unavailable}`
        assert.ok('delta' in found, what)
        assert.deepEqual(
          [deltaHash(found.delta), found.before],
          [deltaHash(expected.delta), expected.before],
          what,
        )
        if (![...claims.values()].some((account) => account?.isWiped))
          assert.deepEqual(found.delta.preimages, expected.delta.preimages, what)
      }
  })

  test(`${method} says whether it is unavailable because a call has timed out`, async () => {
    const { claims, fetch } = createScene(1, method, 'witness')
    for (const failing of [method, 'debug_executionWitness'])
      for (const code of ['master/client-timeout', 'master/client-error'] as const) {
        const fail = () => {
          throw new Fault(code, 'failed')
        }
        const found = await fetch(FORMS[method](claims), { [failing]: fail })
        assert.ok('unavailable' in found)
        assert.equal(found.isTimeout === true, code === 'master/client-timeout', failing)
      }
  })

  test(`${method} is refused if any change is hidden, added or altered`, async () => {
    const { first, claims, after, fetch } = createScene(1, method, 'witness')
    let refused = 0
    for (const lie of falsified(claims)) {
      const isHarmless = toHex(rootOf(stateOf(first, lie))) === toHex(rootOf(after))
      assert.equal('delta' in (await fetch(FORMS[method](lie))), isHarmless)
      if (!isHarmless) refused++
    }
    assert.ok(refused > 50)
  })

  test(`${method} is unavailable, and crashes nothing, if any part of its result is malformed`, async () => {
    const { claims, before, after, fetch } = createScene(1, method, 'witness')
    const json = JSON.stringify(
      FORMS[method](new Map([...claims].filter(([, account]) => account).slice(0, 1))),
    )
    const whole = JSON.stringify(FORMS[method](claims))
    const expected = deltaHash(changesBetween(before, after).delta)
    const values = [...whole.matchAll(/(?<=^|[:[,])("[^"]*"|\d+|null)(?=[,}\]]|$)/g)].slice(
      0,
      json.split(',').length,
    )
    for (const { index, 0: value } of values)
      for (const wrong of ['null', '[]', '-1', `"0x${'f'.repeat(18)}"`, `"0x${'f'.repeat(66)}"`]) {
        const found = await fetch(
          JSON.parse(whole.slice(0, index) + wrong + whole.slice(index + value.length)),
        )
        if ('delta' in found) assert.deepEqual(deltaHash(found.delta), expected)
      }
  })
}

/** How nodes list the keys of a witness. reth 2.12 includes absent accounts, which reth 2.5 omits. */
const KEY_LISTS = ['reth 2.5', 'reth 2.12', 'Erigon'] as const

/** Serves a block as a node does over its stock namespaces: a witness with keys, plain reads, and traces. */
function createKeysScene(seed: number, node: (typeof KEY_LISTS)[number] = 'reth 2.5') {
  const prng = createPrng(seed)
  const first = drawAccounts(prng, { mayWipe: false })
  const claims = drawAccounts(prng, { mayWipe: false })
  const before = stateOf(first)
  const after = stateOf(first, claims)
  const parent = { hash: toHex(word(1)), stateRoot: rootOf(before) } as Header
  const header = {
    hash: toHex(word(2)),
    stateRoot: rootOf(after),
    beneficiary: addressOf(98),
    number: 1,
  } as Header

  // The block also reads accounts and slots that it does not change.
  const used = [...new Set([...claims.keys(), 0, 1])].filter(
    (n) => node === 'reth 2.12' || after.accounts.has(toHex(addressOf(n))),
  )
  const grouped = used.flatMap((n) => [addressOf(n), ...[3, 0, 1, 2].map(word)].map((key) => toHex(key)))
  const keys = node === 'Erigon' ? [...new Set(grouped)].sort() : grouped
  const accountOf = (address: unknown) => after.accounts.get(`${address}`)
  const codeOf = (address: unknown) =>
    toHex(after.code(accountOf(address)?.codeHash ?? word(0)) ?? new Uint8Array(0))

  const calls: string[] = []
  const methods: Methods = {
    debug_executionWitness: () => ({
      state: fullWitness(parent, before).state.map((node) => toHex(node)),
      keys,
    }),
    eth_getBalance: ([address]) => quantity(`${accountOf(address)?.balance ?? 0}`),
    eth_getTransactionCount: ([address]) => quantity(`${accountOf(address)?.nonce ?? 0}`),
    eth_getCode: ([address]) => codeOf(address),
    eth_getStorageAt: ([address, key]) => toHex(after.slots.get(`${address}`)?.get(`${key}`) ?? word(0)),
    debug_traceBlockByHash() {
      calls.push('trace')
      const written = [...claims].map(([n, { slots } = EMPTY]) => {
        const storage = Object.fromEntries(Object.keys(slots).map((key) => [quantity(key), '0x0']))
        return [toHex(addressOf(n)), { storage }]
      })
      return [{ result: { pre: Object.fromEntries(written) } }]
    },
  }

  const fetch = (more: Methods = {}) => {
    const profile = {
      now: () => ({ witness: { kind: 'offered', method: 'debug_executionWitness', hasKeys: true } as const }),
    }
    const { keys: source } = createClaimSources(clientOf({ ...methods, ...more }), {
      clock: createVirtualClock(),
      profile,
    })
    const body = { transactions: [{}], ommers: [] }
    return source.fetch({ header, parent, body } as unknown as BlockWithParent, new AbortController().signal)
  }
  const deletes = [...before.accounts.keys()].some((address) => !after.accounts.has(address))
  return { expected: changesBetween(before, after), isEmpty: keys.length === 0, deletes, calls, fetch }
}

for (const node of KEY_LISTS)
  test(`the keys of ${node}'s witness yield the block's delta, with a trace only for deletions or sorted keys`, async () => {
    const seen = new Set<boolean>()
    for (let seed = 0; seed < 40; seed++) {
      const { expected, isEmpty, deletes, calls, fetch } = createKeysScene(seed, node)
      if (isEmpty) continue

      const found = await fetch()
      assert.ok(typeof found === 'object' && 'delta' in found, `seed ${seed}: ${JSON.stringify(found)}`)
      assert.deepEqual([deltaHash(found.delta), found.before], [deltaHash(expected.delta), expected.before])
      assert.deepEqual(calls, deletes || node === 'Erigon' ? ['trace'] : [], `seed ${seed}`)
      seen.add(deletes)
    }
    assert.equal(seen.size, 2)
  })

test('a wrong value of a key is refused', async () => {
  const { fetch } = createKeysScene(1)
  for (const method of ['eth_getBalance', 'eth_getTransactionCount', 'eth_getCode', 'eth_getStorageAt'])
    assert.match(
      JSON.stringify(await fetch({ [method]: () => '0x77' })),
      /the changes lead to state root/,
      method,
    )
})

test('claims that are left to a stored trie get the same delta there, and no lie passes', async () => {
  for (let seed = 0; seed < 12; seed++) {
    const { first, claims, before, after } = createScene(seed, 'reth_getBlockExecutionOutcome', 'witness')
    const trie = stagedRows({ get: () => undefined })
    updateStateTrie(trie, changesBetween(new MapState(), before).delta)

    const prove = async (listed: Accounts, slotsMax = 100) => {
      const client = clientOf({
        reth_getBlockExecutionOutcome: () => FORMS.reth_getBlockExecutionOutcome(listed),
        eth_getCode: ([address]) => listed.get(Number(address))?.code,
      })
      const deps = { clock: createVirtualClock(), profile: { now: () => assert.fail() }, hasTrie: () => true }
      const block = { header: { hash: toHex(word(2)) } } as BlockWithParent
      const found = await createClaimSources(client, deps).outcome.fetch(block, new AbortController().signal)
      assert.ok(typeof found === 'object' && 'claims' in found)
      return proveClaimsOnRows(found.claims, trie, { root: rootOf(after), slotsMax })
    }

    const proof = await prove(claims)
    const expected = changesBetween(before, after)
    assert.ok(proof.kind === 'proven', `seed ${seed}`)
    assert.deepEqual([deltaHash(proof.delta), proof.before], [deltaHash(expected.delta), expected.before])

    const wipes = [...claims].some(([n, account]) => account?.isWiped && before.hasStorage(addressOf(n)))
    assert.equal((await prove(claims, 0)).kind, wipes ? 'tooLarge' : 'proven')

    for (const lie of falsified(claims)) {
      const isHarmless = toHex(rootOf(stateOf(first, lie))) === toHex(rootOf(after))
      assert.equal((await prove(lie)).kind, isHarmless ? 'proven' : 'wrong')
    }
  }
})

test('claims are refused if they list an account twice, or code that does not match its hash', async () => {
  const bal = createScene(1, 'eth_getBlockAccessList', 'witness')
  const list = FORMS.eth_getBlockAccessList(bal.claims)
  assert.deepEqual(await bal.fetch([...list, list[0]]), { unavailable: 'an account is listed twice' })
  const { fetch } = createScene(1, 'reth_getBlockExecutionOutcome', 'witness')
  const outcome = FORMS.reth_getBlockExecutionOutcome(new Map([[7, { ...EMPTY, code: '0x07' }]]))
  assert.match(JSON.stringify(await fetch(outcome)), /the new code of 0x0+7 does not match its hash/)
})

test('a source names what the node refused, but throws if the node is lost', async () => {
  const { claims, fetch } = createScene(1, 'eth_getBlockAccessList', 'witness')
  assert.match(JSON.stringify(await fetch(null)), /eth_getBlockAccessList: .* null; debug_getRaw.*not found/)
  const list = FORMS.eth_getBlockAccessList(claims)
  assert.match(
    JSON.stringify(await fetch(list, { debug_executionWitness: () => null })),
    /nodes of account .* are missing; .*no witness.*rejected eth_getProof/,
  )
  const lost = (): never => {
    throw new Fault('master/client-lost', 'the connection was closed')
  }
  await assert.rejects(fetch(list, { debug_executionWitness: lost }), { code: 'master/client-lost' })
})
