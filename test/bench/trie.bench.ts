/**
 * Benchmark: building the state trie of an attached store. The synced state has roughly mainnet's shape: a fifth of
 * the leaves are accounts, a quarter belong to one contract, and the others to many small ones. The baseline only
 * computes the root of the same state, as `drover check` does, and stores nothing.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { refOf } from '#chain/block/frame.ts'
import { EMPTY_CODE_HASH } from '#chain/state-view.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { assert } from '#lib/assert.ts'
import { bigintTo, fromHex } from '#lib/bytes.ts'
import { createPrng } from '#lib/prng.ts'
import { openScope } from '#lib/scope.ts'
import type { KeyValue } from '#io/storage/key-value.ts'
import { computeStateRoot } from '#store/trie/compute-root.ts'
import { END_KEY, type Entry, FIRST_KEY, isEnd, keyOf, NO_SLOT } from '#store/base-state/entries.ts'
import { addCodes, addRange, readRange, resetSyncedState } from '#store/base-state/synced-state.ts'
import { openScratch } from '#store/lmdb/scratch.ts'
import { openStore } from '#store/open-store.ts'
import { encodeAccount } from '#store/rows/rows.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { stored } from '#store/testing/stored.ts'
import '#test/support/wasm.ts'
import { integerFlag } from '#tools/flags.ts'
import type { Bench } from './bench.ts'
import { median } from './load.ts'

const CODE = new Uint8Array(2_000).fill(1)
const RANGE_ENTRIES = 10_000

export const bench: Bench = {
  name: 'trie',
  summary: "building an attached store's state trie, compared with only computing its root",
  flags: ['leaves', 'step'],
  async run({ quick, flags }) {
    const leavesMax = integerFlag(flags, 'step', 1_000)
    await using scope = openScope('trie')
    const dir = mkdtempSync(join(tmpdir(), 'drover-bench-'))
    scope.defer(() => rmSync(dir, { recursive: true }))
    const [kv, copy] = [openScratch(join(dir, 'store'), scope), openScratch(join(dir, 'copy'), scope)]
    const state = () => generateState(integerFlag(flags, 'leaves', quick ? 300_000 : 3_000_000))
    const computed = computeStateRoot(state(), () => true)
    assert(computed.kind === 'root', 'the generated state must have a root')
    const leaves = computed.accounts + computed.slots
    const { identity, genesis } = createChainBuilder({ stateRoot: computed.root })
    const block = refOf(genesis.header)
    resetSyncedState(copy, block)
    addCodes(copy, [CODE])
    let [from, entries] = [FIRST_KEY, [] as Entry[]]
    for (const entry of state()) {
      if (entries.length === RANGE_ENTRIES) {
        addRange(copy, { from, to: keyOf(entry), entries }, { readAt: block, secondsLeft: 0 })
        ;[from, entries] = [keyOf(entry), []]
      }
      entries.push(entry)
    }
    addRange(copy, { from, to: END_KEY, entries }, { readAt: block, secondsLeft: 0 })

    const rootUs = cpuUs(() => computeStateRoot(entriesIn(copy), () => true))
    const store = openStore(kv, { compress: stored, trie: true, copy })
    store.initialise(identity, { header: genesis.header, hashesBelow: new Uint8Array(0) })
    const steps: number[] = []
    let heapBytes = 0
    while (store.trieStatus().kind === 'building') {
      steps.push(cpuUs(() => store.buildTrie(leavesMax)))
      heapBytes = Math.max(heapBytes, process.memoryUsage().heapUsed)
    }
    assert(store.keepsTrie(), 'the built trie must have the root of the state')
    const row = (server: string, us: number) => ({
      what: 'one leaf',
      server,
      us: us / leaves,
      'leaves/s': (1e6 * leaves) / us,
    })
    const build = {
      ...row(
        'build',
        steps.reduce((sum, us) => sum + us),
      ),
      'step p50 ms': median(steps) / 1_000,
      'heap MB': heapBytes / 1e6,
      'disk bytes': kv.bytes('trie') / leaves,
    }
    return { rows: [build, row('root only', rootUs)], more: { leaves } }
  },
}

function cpuUs(work: () => unknown): number {
  const before = process.cpuUsage()
  work()
  const { user, system } = process.cpuUsage(before)
  return user + system
}

function* entriesIn(copy: KeyValue): Generator<Entry> {
  for (let from = FIRST_KEY; !isEnd(from); ) {
    const range = readRange(copy, { from, packsMax: 256 })
    yield* range.entries
    from = range.to
  }
}

function* generateState(leaves: number): Generator<Entry> {
  const prng = createPrng(1)
  /** Yields about `count` uniformly distributed hashes in ascending order. */
  function* hashes(count: number): Generator<Uint8Array> {
    const gap = (): number => 1 + Math.floor((-Math.log(1 - prng.unit()) * 2 ** 48) / count)
    for (let at = gap(); at < 2 ** 48; at += gap()) {
      const hash = prng.bytes(32)
      hash.set(bigintTo(BigInt(at), 6))
      yield hash
    }
  }
  const [contractCode, noCode] = [keccak256(CODE), fromHex(EMPTY_CODE_HASH)]
  let index = 0
  for (const account of hashes(leaves / 5)) {
    const slots = index === 1_000 ? leaves / 4 : index % 10 === 0 ? prng.pick([1, 2, 4, 10, 120]) : 0
    const value = encodeAccount(bigintTo(5n, 8), bigintTo(10n ** 17n, 32), slots > 0 ? contractCode : noCode)
    yield { account, slot: NO_SLOT, value }
    index++
    if (slots === 0) continue
    for (const slot of hashes(slots))
      yield { account, slot, value: new Uint8Array(prng.pick([1, 8, 10, 20, 32])).fill(0xaa) }
  }
}
