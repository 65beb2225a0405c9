/**
 * Provides stores that are preloaded with the synthetic state (world.ts) before the first block. The
 * production store code creates a template once for each size, with the rows in key order. The template stays
 * in the temporary directory, and each run works on a copy.
 */
import {
  closeSync,
  existsSync,
  fstatSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readSync,
  renameSync,
  rmSync,
  writeSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Genesis } from '#ethereum/chain/fork/genesis.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, concatBytes, fromHex } from '#base/lib/bytes.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import type { StoreIdentity } from '#store/identity.ts'
import { readStatus, SCHEMA } from '#store/meta.ts'
import { openStore } from '#store/open-store.ts'
import { encodeAccount, encodeSlot } from '#store/rows/rows.ts'
import { stored } from '#store/testing/stored.ts'
import { putTrie } from '#store/trie/trie-status.ts'
import { firstHeader } from './blocks.ts'
import { addressOf, codeHashOf, createWorld, inOrder, slotKey, slotValue, type World } from './world.ts'
import { ETHEREUM } from '#ethereum/chain/ethereum/rule-set.ts'

export const CHAIN_ID = 31_337n
/** The unit of the `blocks` field of `stat`. */
const BLOCK_BYTES = 512
const PAGE_BYTES = 4_096
const COPY_BUFFER_BYTES = 1 << 20
const ROWS_PER_TRANSACTION = 30_000
/** Increase this when the world's content or the layout of the trie changes. */
const WORLD_VERSION = 2

const RULES = { chainId: CHAIN_ID, fork: 'shanghai', set: ETHEREUM } as const

export const genesis: Genesis = {
  config: {
    chainId: CHAIN_ID,
    schedule: { blocks: [], times: [] },
    json: {},
    unknownForks: [],
    rulesAt: () => RULES,
    simulatedRules: () => RULES,
  },
  header: firstHeader(),
  accounts: [],
  slots: [],
  codes: [],
}

export const identity: StoreIdentity = {
  cluster: 'bench',
  chainId: CHAIN_ID,
  genesisHash: genesis.header.hash,
  generation: 1,
  feed: 'memory',
}

/** Copies the preloaded store once for each name, into subdirectories of a new temporary directory. */
export async function preloadedStores(
  slots: number,
  names: readonly string[],
  log: (line: string) => void,
  trie?: 'trie',
): Promise<{ folder: string; paths: readonly string[] }> {
  const template = join(tmpdir(), `drover-bench-m1-${slots}-${SCHEMA}.${WORLD_VERSION}${trie ?? ''}`)
  if (!existsSync(template)) {
    log(`writing ${slots} slots to ${template}, which later runs reuse`)
    const making = mkdtempSync(`${template}-`)
    await make(making, slots, trie !== undefined)
    renameSync(making, template)
  }
  const folder = mkdtempSync(join(tmpdir(), 'drover-bench-'))
  const paths = names.map((name) => {
    const path = join(folder, name)
    mkdirSync(path)
    copyPages(join(template, 'data.mdb'), join(path, 'data.mdb'))
    return path
  })
  return { folder, paths }
}

/**
 * Copies a store's file page by page, as LMDB itself writes. After larger writes the kernel caches large
 * folios, and the first write to one page then costs as much as all pages of its folio. `copyFile` is
 * unsuitable because the file is sparse, and as long as its memory map: a terabyte.
 */
function copyPages(from: string, to: string): void {
  const source = openSync(from, 'r')
  const target = openSync(to, 'w')
  const used = fstatSync(source).blocks * BLOCK_BYTES
  const chunk = new Uint8Array(COPY_BUFFER_BYTES)
  for (let at = 0; at < used;) {
    const length = readSync(source, chunk, 0, chunk.length, at)
    for (let page = 0; page < length; page += PAGE_BYTES)
      writeSync(target, chunk, page, PAGE_BYTES, at + page)
    at += length
  }
  closeSync(source)
  closeSync(target)
}

export function removeStores(folder: string): void {
  rmSync(folder, { recursive: true })
}

async function make(path: string, slots: number, trie: boolean): Promise<void> {
  const kv = openLmdb({ path, mode: 'writer', durable: false })
  openStore(kv, { compress: stored }).initialise(identity, genesis)
  const world = createWorld(slots)
  writeInChunks(kv, 'accounts', accountRows(world))
  writeInChunks(kv, 'storage', slotRows(world))
  if (trie) {
    const store = openStore(kv, { compress: stored, trie })
    while (store.buildTrie(ROWS_PER_TRANSACTION).kind === 'building');
    // The first header has a placeholder for its state root.
    kv.write((tx) => putTrie(tx, readStatus(tx), { kind: 'verified', from: genesis.header.number }))
  }
  await kv.close()
  rmSync(join(path, 'lock.mdb'), { force: true })
}

type StateRow = readonly [Uint8Array, Uint8Array]

function* accountRows(world: World): Generator<StateRow> {
  const nonce = bigintTo(1n, 8)
  const balance = bigintTo(10n ** 18n, 32)
  const none = fromHex(EMPTY_CODE_HASH)
  for (const i of inOrder(world.accounts, accountKey))
    yield [accountKey(i), encodeAccount(nonce, balance, i < world.contracts ? codeHashOf(i) : none)]
}

function* slotRows(world: World): Generator<StateRow> {
  for (const contract of inOrder(world.contracts, accountKey)) {
    const account = accountKey(contract)
    const hashOf = (slot: number): Uint8Array => keccak256(slotKey(contract, slot))
    for (const slot of inOrder(world.slotsOf[contract] as number, hashOf))
      yield [concatBytes(account, hashOf(slot)), encodeSlot(slotValue(contract, slot, 0))]
  }
}

function accountKey(account: number): Uint8Array {
  return keccak256(addressOf(account))
}

function writeInChunks(kv: KeyValue, table: 'accounts' | 'storage', rows: Generator<StateRow>): void {
  for (let more = true; more;)
    kv.write((tx) => {
      for (let left = ROWS_PER_TRANSACTION; left > 0; left--) {
        const { done, value } = rows.next()
        if (done === true) {
          more = false
          return
        }
        tx.put(table, value[0], value[1])
      }
    })
}
