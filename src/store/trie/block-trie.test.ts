import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { readLeaf } from '#ethereum/chain/trie/testing/read-proof.ts'
import { EMPTY_TRIE_ROOT, trieRoot } from '#ethereum/chain/trie/trie-root.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, fromHex, toHex, trimZeros } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { branchView } from '#store/branch-view.ts'
import { getU32 } from '#store/codec/bytes.ts'
import { openStore } from '#store/open-store.ts'
import { dumpTables } from '#store/testing/dump.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import {
  ADDRESSES,
  after,
  difference,
  type Edit,
  edit,
  FIRST,
  genesisWorld,
  rootOf,
  SLOTS,
  type World,
  worldBuilder,
} from '#store/testing/trie-world.ts'
import { KEYED } from './change-sets.ts'

type Step = { readonly kind: 'block'; readonly edits: readonly Edit[] } | { readonly kind: 'undo' | 'prune' }

const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({ kind: fc.constant('block' as const), edits: fc.array(edit, { maxLength: 6 }) }),
  },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('undo' as const) }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('prune' as const) }) },
)

function begin(kv: KeyValue) {
  const builder = worldBuilder()
  const store = openStore(kv, { compress: stored, trie: true })
  store.initialise(builder.identity, builder.genesis)
  return { builder, store }
}

test('the trie root matches the full state at the head, at past blocks and on a side chain', async () => {
  let sideBlocks = 0
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 24 }), (steps) => {
      const kv = memoryKeyValue()
      const { builder, store } = begin(kv)
      const chain: { world: World; made: Frame | undefined; rows: string }[] = [
        { world: genesisWorld, made: undefined, rows: trieRows(kv) },
      ]
      const left: typeof chain = []
      let historyFrom = FIRST
      let extra = 0
      for (const each of steps) {
        const top = chain.at(-1) as (typeof chain)[number]
        if (each.kind === 'block') {
          const world = after(top.world, each.edits)
          const made = builder.next({
            ...difference(top.world, world),
            parent: top.made ?? builder.genesis,
            stateRoot: rootOf(world),
            extra: String(extra++),
          })
          store.commit((writer) => writer.apply(made))
          chain.push({ world, made, rows: trieRows(kv) })
        } else if (each.kind === 'undo' && FIRST + chain.length - 1 > historyFrom) {
          store.commit((writer) => void writer.undo())
          left.push(chain.pop() as (typeof chain)[number])
          assert.equal(latest(trieRows(kv)), latest(chain.at(-1)?.rows ?? ''), 'undo restores the rows')
        } else if (each.kind === 'prune') {
          historyFrom = Math.max(historyFrom, FIRST + chain.length - 4)
          for (let done = false; !done;)
            store.commit((writer) => void (done = writer.pruneHistory(historyFrom, 10)))
        }
      }
      const storeView = store.view()
      assert.equal(storeView.historyFrom, historyFrom)
      chain.forEach(({ world }, i) => {
        if (FIRST + i < historyFrom) return
        const proofs = storeView.proofsAt(FIRST + i)
        assert.ok(proofs)
        assert.equal(toHex(proofs.stateRoot()), toHex(rootOf(world)), `block ${FIRST + i}`)
        for (const [who, address] of ADDRESSES.entries()) proves(world, who, address, proofs)
      })
      for (const { world, made } of left) {
        if (made === undefined) continue
        const { number, parentHash } = made.block.header
        if (number <= historyFrom || storeView.numberOf(parentHash) !== number - 1) continue
        const proofs = branchView(storeView, [made]).proofsAt(number)
        assert.ok(proofs)
        assert.equal(toHex(proofs.stateRoot()), toHex(rootOf(world)), `side-chain block ${number}`)
        for (const [who, address] of ADDRESSES.entries()) proves(world, who, address, proofs)
        sideBlocks++
      }
    }),
    { numRuns: 30 },
  )
  assert.ok(sideBlocks > 5, `only ${sideBlocks} side-chain blocks were checked`)
})

test('proofs stay valid while references move to trieHistory, and pruning removes those rows', () => {
  const BLOCKS = 300
  const FINAL = 10
  const kv = memoryKeyValue()
  const { builder, store } = begin(kv)
  const worlds: World[] = [genesisWorld]
  const roots: Uint8Array[] = [rootOf(genesisWorld)]
  let made: Frame | undefined
  for (let i = 1; i <= BLOCKS; i++) {
    const before = worlds.at(-1) as World
    // Some blocks remove a storage, and some have more changes than fit in a row.
    const whos = i % 30 === 7 ? ADDRESSES.map((_, who) => who) : [(5 * i) % ADDRESSES.length]
    const slots =
      i % 30 === 7 ? SLOTS.map((_, slot) => [slot, 1 + (i % 2)] as const) : [[i % 24, i % 3] as const]
    const world = after(
      before,
      whos.map((who) => ({ who, balance: i % 50 === 0 ? 0 : i, slots })),
    )
    const root = rootOf(world)
    const frame = builder.next({
      ...difference(before, world),
      parent: made ?? builder.genesis,
      stateRoot: root,
    })
    store.commit((writer) => writer.apply(frame))
    made = frame
    worlds.push(world)
    roots.push(root)
  }
  const look = (i: number): void => {
    const storeView = store.view()
    const proofs = storeView.proofsAt(FIRST + i)
    assert.ok(proofs)
    assert.equal(toHex(proofs.stateRoot()), toHex(roots[i] as Uint8Array), `block ${FIRST + i}`)
    proves(worlds[i] as World, i % 24, ADDRESSES[i % 24] as Uint8Array, proofs)
    storeView.release()
  }
  const storeView = store.view()
  const hash = storeView.hashAt(FIRST + BLOCKS - FINAL)
  storeView.release()
  assert.ok(hash)
  const mark = { number: FIRST + BLOCKS - FINAL, hash }
  store.commit((writer) => writer.setFinality({ safe: mark, finalized: mark, verified: mark }))
  let steps = 0
  for (let done = false; !done; steps++) {
    if (steps % 5 === 0) look((17 * steps) % 140)
    const half = halfMoved(kv)
    if (half !== undefined) look(half - FIRST - 1)
    store.commit((writer) => void (done = writer.widenHistory(150)))
  }
  for (let i = 0; i < BLOCKS; i += 29) look(i)
  assert.ok(steps > 30, `${steps} steps`)
  assert.ok(dumpTables(kv).trieHistory.length > 1_000)
  const last = FIRST + BLOCKS - 30
  for (let done = false; !done;) store.commit((writer) => void (done = writer.pruneHistory(last, 50)))
  look(BLOCKS - 30)
  assert.deepEqual(dumpTables(kv).trieHistory, [], 'pruning removes all rows')
})

/** Returns the block whose change set has only partly moved, if there is one. */
function halfMoved(kv: KeyValue): number | undefined {
  const tx = kv.read()
  try {
    let moved: number | undefined
    for (let row = tx.seek('trieChanges', new Uint8Array(1)); row; row = tx.next('trieChanges')) {
      const block = getU32(row.key, 0)
      if (row.value[0] !== KEYED) return moved === block ? block : undefined
      moved = block
    }
    return undefined
  } finally {
    tx.release()
  }
}

function proves(
  world: World,
  who: number,
  address: Uint8Array,
  proofs: NonNullable<ReturnType<ReturnType<ReturnType<typeof openStore>['view']>['proofsAt']>>,
): void {
  const account = world.get(who)
  const storage = stateRootOfStorage(account?.slots)
  assert.equal(toHex(proofs.storageRoot(address)), toHex(storage))
  const leaf = account && encodeRlp([rlpOf(1n), rlpOf(account.balance), storage, fromHex(EMPTY_CODE_HASH)])
  const root = proofs.stateRoot()
  if (toHex(root) !== EMPTY_TRIE_ROOT)
    assert.deepEqual(readLeaf(root, keccak256(address), proofs.account(address)), leaf)
  if (toHex(storage) === EMPTY_TRIE_ROOT) return
  for (const [slot, key] of SLOTS.entries()) {
    const value = account?.slots.get(slot)
    const expected = value === undefined ? undefined : encodeRlp(trimZeros(bigintTo(value, 32)))
    assert.deepEqual(readLeaf(storage, keccak256(key), proofs.slot(address, key)), expected)
  }
}

/** The root of a storage trie with these slots. */
function stateRootOfStorage(slots: ReadonlyMap<number, bigint> = new Map()): Uint8Array {
  return trieRoot(
    [...slots].map(([slot, value]) => ({
      key: keccak256(SLOTS[slot] as Uint8Array),
      value: encodeRlp(trimZeros(bigintTo(value, 32))),
    })),
  )
}

function trieRows(kv: KeyValue): string {
  const { trie, trieHistory, trieChanges } = dumpTables(kv)
  return JSON.stringify({ trie, trieHistory, trieChanges })
}

/** Selects only the rows of the `trie` table, because the history may already be pruned. */
const latest = (rows: string): string => JSON.stringify(JSON.parse(rows).trie)

test('apply rolls back a block whose delta does not match its state root, and reports both roots', () => {
  const kv = memoryKeyValue()
  const { builder, store } = begin(kv)
  const world = after(genesisWorld, [{ who: 20, balance: 3, slots: [[1, 1]] }])
  const wrong = after(world, [{ who: 20, balance: 3, slots: [[1, 2]] }])
  const before = JSON.stringify(dumpTables(kv))
  const frame = builder.next({ ...difference(genesisWorld, wrong), stateRoot: rootOf(world) })
  assert.throws(
    () => store.commit((writer) => writer.apply(frame)),
    (error) =>
      faultCode(error) === 'store/state-root' &&
      String(error).includes(toHex(rootOf(world))) &&
      String(error).includes(toHex(rootOf(wrong))),
  )
  assert.equal(JSON.stringify(dumpTables(kv)), before)
})
