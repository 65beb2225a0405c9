import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { Hex } from '#base/lib/bytes.ts'
import type { StateFilter } from '#ethereum/rpc/decode/state-filter.ts'
import { matcherOf, narrow, type StateChange } from './change.ts'
import { EventIndex } from './event-index.ts'

const BLOCK = { number: '0x1', hash: '0x1' as BlockHash, parentHash: '0x0' as BlockHash, reorg: false }
const keyOf = (n: number): Hex => `0x${n.toString(16).padStart(4, '0')}`
const plain = (value: unknown): unknown => JSON.parse(JSON.stringify(value))

/** The slow twin of `narrow`, for plain keys. */
function narrowByScanning(change: StateChange, { address, slots }: StateFilter): StateChange {
  const isWanted = (key: string, list: readonly string[] | undefined): boolean => list?.includes(key) ?? true
  const only = <T>(record: Record<string, T>, list: readonly string[] | undefined): Record<string, T> =>
    Object.fromEntries(Object.entries(record).filter(([key]) => isWanted(key, list)))

  const storage = Object.entries(only(change.storage, address))
    .map(([account, values]) => [account, only(values, slots)] as const)
    .filter(([, values]) => Object.keys(values).length > 0)
  const cleared = change.clearedStorage?.filter((one) => isWanted(one, address) && slots?.length !== 0) ?? []
  return {
    ...BLOCK,
    accounts: only(change.accounts, address),
    storage: Object.fromEntries(storage),
    ...(cleared.length > 0 && { clearedStorage: cleared }),
  }
}

test('narrow agrees with testing every key, if filters share the index of an event', async () => {
  const key = fc.nat(7).map(keyOf)
  const keys = fc.uniqueArray(key).map((list) => list.sort())
  const values = fc.dictionary(key, key)
  const delta = fc.record({ accounts: values, storage: fc.dictionary(key, values), clearedStorage: keys })
  const filter = fc.record({ address: keys, slots: keys }, { requiredKeys: [] })

  await fc.assert(
    fc.property(delta, fc.array(filter), (changed, filters) => {
      const change = { ...BLOCK, ...changed }
      const index = new EventIndex()
      for (const one of filters)
        assert.deepEqual(plain(narrow(change, matcherOf(one), index)), plain(narrowByScanning(change, one)))
    }),
  )
})

const many = (from: number): Hex[] => Array.from({ length: 20 }, (_, i) => keyOf(from + i))
const FILTERS: Record<string, (i: number) => StateFilter> = {
  'an account': (i) => ({ address: [keyOf(i)] }),
  'many accounts': (i) => ({ address: many(i) }),
  'a slot of any account': (i) => ({ slots: [keyOf(i)] }),
  'many slots of a token': (i) => ({ address: [keyOf(0)], slots: many(i) }),
}

for (const [name, filterOf] of Object.entries(FILTERS))
  test(`narrow does not read a whole event for each filter of ${name}`, () => {
    let reads = 0
    const counted = <T extends object>(record: T): T =>
      new Proxy(record, {
        get: (...args) => (reads++, Reflect.get(...args)),
        has: (...args) => (reads++, Reflect.has(...args)),
        getOwnPropertyDescriptor: (...args) => (reads++, Reflect.getOwnPropertyDescriptor(...args)),
      })
    const all = Array.from({ length: 1_000 }, (_, i) => keyOf(i))
    const values = counted(Object.fromEntries(all.map((key) => [key, key])))
    const storage = counted(Object.fromEntries(all.map((key, i) => [key, i === 0 ? values : { [key]: key }])))

    // A filter without addresses selects every changed account, so give it none.
    const accounts = filterOf(0).address === undefined ? {} : values
    const index = new EventIndex()
    for (let i = 1; i <= 200; i++) narrow({ ...BLOCK, accounts, storage }, matcherOf(filterOf(i)), index)
    assert.ok(reads < 10 * all.length + 200 * 100, `${reads} reads`)
  })
