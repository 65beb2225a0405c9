/**
 * Backward compatibility of the store's schema. `testdata/store-N.txt` holds the rows of a small store, as
 * written by the release that introduced schema N. Each must still open, serve reads and accept new blocks,
 * so a release that changes a layout has to migrate the store in place. Run with `UPDATE=1` once, in the
 * release that introduces a schema, to write its file. An existing file is never replaced.
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { test } from 'node:test'
import { refOf } from '#ethereum/chain/block/frame.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { EMPTY_CODE_HASH, Lookup } from '#ethereum/chain/state-view.ts'
import { bigintFrom, bigintTo, fromHex, fromUtf8, type Hex, toHex, utf8 } from '#base/lib/bytes.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { type KeyValue, reading, TABLES, type Table } from '#base/io/storage/key-value.ts'
import { epochsOf, LogSearch } from './log-index/log-search.ts'
import { IDENTITY_KEY, SCHEMA } from './meta.ts'
import { getParts } from './parts.ts'
import type { StoreView } from './store-view.ts'
import { withView, type Store } from './store.ts'
import { emptyStore } from './initialise.ts'
import { openStore } from './open-store.ts'
import { dumpRows } from './testing/dump.ts'
import { createChainBuilder, makeAddress } from './testing/frame-builder.ts'
import { memoryKeyValue } from './testing/memory-key-value.ts'
import { stored } from './testing/stored.ts'

const FOLDER = new URL('./testdata/', import.meta.url)
const NEWEST = `store-${SCHEMA}.txt`
const ALICE = makeAddress(1)
const CONTRACT = makeAddress(2)
const KEY = bigintTo(3n, 32)
const CODE = utf8('contract')
const account = (balance: bigint, codeHash = fromHex(EMPTY_CODE_HASH)) => ({ nonce: 1n, balance, codeHash })

/**
 * Writes a sample store: three blocks (for history and a diff layer), a log, a side-chain frame and
 * fork-choice state.
 */
function writeStore(): KeyValue {
  const chain = createChainBuilder({ accounts: [{ address: ALICE, after: account(5n) }] })
  const kv = memoryKeyValue()
  const store = openStore(kv, {
    compress: stored,
    policy: { runBlocks: 1, blocksMax: 2, changesMax: 9, stepChanges: 1 },
  })
  store.initialise(chain.identity, chain.genesis)
  const log = { address: CONTRACT, topics: [KEY], data: utf8('data') }
  const frames = [
    chain.next({
      accounts: [{ address: CONTRACT, after: account(0n, keccak256(CODE)) }],
      codes: [{ hash: keccak256(CODE), code: CODE }],
      slots: [{ address: CONTRACT, key: KEY, value: bigintTo(7n, 32) }],
      logs: [[log], []],
    }),
    chain.next({ accounts: [{ address: ALICE, after: account(6n) }] }),
    chain.next({ slots: [{ address: CONTRACT, key: KEY, value: bigintTo(0n, 32) }] }),
  ]
  for (const frame of frames) store.commit((writer) => writer.apply(frame))
  store.commit((writer) => {
    writer.setMachine(9, utf8('a machine'))
    writer.putSide(utf8('side'), utf8('a frame'))
    writer.index(100)
  })
  return kv
}

function load(text: string): KeyValue {
  const kv = memoryKeyValue()
  kv.write((tx) => {
    for (const line of text.trim().split('\n')) {
      const [table, key, value = '0x'] = line.split(' ')
      tx.put(table as Table, fromHex(key as Hex), fromHex(value as Hex))
    }
  })
  return kv
}

if (process.env['UPDATE'] === '1' && !existsSync(new URL(NEWEST, FOLDER))) {
  const dump = dumpRows(writeStore())
  const lines = TABLES.flatMap((table) => dump[table].map((row) => `${table} ${row}`))
  writeFileSync(new URL(NEWEST, FOLDER), `${lines.join('\n')}\n`)
}

test('testdata has a fixture of the newest schema for later releases to test against', () => {
  assert.ok(existsSync(new URL(NEWEST, FOLDER)), `run this test with UPDATE=1 to write ${NEWEST}`)
})

for (const name of readdirSync(FOLDER)) {
  test(`${name} opens, serves reads and accepts new blocks`, () => {
    const kv = load(readFileSync(new URL(name, FOLDER), 'utf8'))
    const store = openStore(kv, { compress: stored })
    const storeView = store.view()
    assert.equal(storeView.heads.head.number, 3)
    assert.equal(storeView.position, 9)
    assert.deepEqual(
      [0, 1, 2, 3].map((number) => balanceAt(storeView, number)),
      [5n, 5n, 6n, 6n],
    )
    const word = new Uint8Array(32)
    assert.equal(storeView.stateAt(2).slot(CONTRACT, KEY, word), Lookup.found)
    assert.equal(bigintFrom(word), 7n)
    assert.equal(storeView.stateAt(3).slot(CONTRACT, KEY, word), Lookup.absent)
    assert.deepEqual(storeView.stateAt(3).code(keccak256(CODE)), CODE)
    assert.equal(storeView.receipts(1)?.[0]?.logs.length, 1)
    assert.equal(storeView.indexed, 3)
    const parent = storeView.header(3)
    assert.equal(toHex(storeView.side(utf8('side')) ?? KEY), toHex(utf8('a frame')))
    storeView.release()
    assert.ok(parent)
    const next = createChainBuilder().next({ parent: { header: parent } })
    store.commit((writer) => writer.apply(next))
    assert.equal(logsOfContract(store), 1)
    const identity = reading(kv, (tx) => getParts(tx, 'meta', IDENTITY_KEY))
    assert.ok(fromUtf8(identity as Uint8Array).includes(`"version":${/\d+/.exec(name)?.[0]}`))
    assert.equal(store.predatesRetention(), name === 'store-2.txt')
    for (let i = 0; i < 4; i++) store.commit((writer) => void writer.undo())
    const { history, changes, postings, storage } = dumpRows(kv)
    assert.deepEqual([history, changes, postings, storage], [[], [], [], []])
  })

  test(`${name} keeps its default window when its contents are replaced, even at the second attempt`, () => {
    const kv = load(readFileSync(new URL(name, FOLDER), 'utf8'))
    const store = openStore(kv, { compress: stored })
    emptyStore(kv)
    assert.equal(store.predatesRetention(), name === 'store-2.txt')
    const { identity, genesis } = createChainBuilder()
    store.initialise(identity, genesis)
    assert.equal(store.predatesRetention(), name === 'store-2.txt')
  })

  test(`${name} has the newest schema once a block has been pruned`, () => {
    const kv = load(readFileSync(new URL(name, FOLDER), 'utf8'))
    openStore(kv, { compress: stored }).commit((writer) => {
      writer.pruneHistory(2, 100)
      writer.pruneBlocks(2, 100)
    })
    const identity = reading(kv, (tx) => getParts(tx, 'meta', IDENTITY_KEY))
    assert.ok(fromUtf8(identity as Uint8Array).includes(`"version":${SCHEMA}`))
  })

  test(`${name} keeps its history and log index while newer rows are added and widened`, () => {
    const store = openStore(load(readFileSync(new URL(name, FOLDER), 'utf8')), { compress: stored })
    const chain = createChainBuilder()
    let header = withView(store, (storeView) => storeView.header(3)) as Header
    const balances = [5n, 5n, 6n, 6n]
    for (let number = 4; number <= 300; number++) {
      const logs = [[{ address: CONTRACT, topics: [], data: KEY }]]
      const accounts = [{ address: ALICE, after: account((balances[number] = BigInt(number))) }]
      const frame = chain.next({ parent: { header }, accounts, logs })
      const ref = refOf((header = frame.block.header))
      store.commit((writer) => {
        writer.apply(frame)
        writer.setFinality({ safe: ref, finalized: ref, verified: ref })
        writer.index(9)
        writer.joinPostings(9)
        writer.widenHistory(9)
      })
      if (number % 20 !== 0) continue
      assert.equal(logsOfContract(store), number - 2)
      assert.deepEqual(
        withView(store, (storeView) => balances.map((_, at) => balanceAt(storeView, at))),
        balances,
      )
    }
  })
}

function balanceAt(storeView: StoreView, number: number): bigint {
  const out = new Uint8Array(72)
  assert.equal(storeView.stateAt(number).account(ALICE, out), Lookup.found)
  return bigintFrom(out.subarray(8, 40))
}

function logsOfContract(store: Store): number {
  return withView(store, (storeView) => {
    let count = 0
    const search = new LogSearch({ addresses: [CONTRACT], topics: [] })
    for (const [from, to] of epochsOf(0, storeView.indexed))
      storeView.indexedLogs(search, { from, to }, () => ++count > 0)
    return count
  })
}
