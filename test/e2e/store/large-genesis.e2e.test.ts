/** Writes a large genesis to a store in a process whose heap could not hold the state as objects. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { after } from 'node:test'
import { genesisLimits } from '#ethereum/chain/fork/limits.ts'
import { readGenesis } from '#service/runtime/genesis-file.ts'
import { FULL_SIZE_ONLY, sized } from '#test/support/size.ts'

const ENTRIES = sized(100_000, genesisLimits.genesisEntriesMax.value)
const HEAP_MB = sized(64, 512)

/** With a trie, the store also checks its state against the header's root. */
const WRITER = `
  import '#test/support/wasm.ts'
  import { readGenesis } from '#service/runtime/genesis-file.ts'
  import { createZstd } from '#base/io/node/compress/zstd.ts'
  import { openLmdb } from '#store/lmdb/key-value.ts'
  import { openStore } from '#store/open-store.ts'
  const genesis = readGenesis(process.argv[1])
  const kv = openLmdb({ path: process.argv[2], mode: 'writer', durable: false })
  const identity = { cluster: 'c', chainId: 1n, genesisHash: genesis.header.hash, generation: 1, feed: 'f' }
  openStore(kv, { compress: createZstd(), trie: true }).initialise(identity, genesis)
  await kv.close()`

const dir = mkdtempSync(join(tmpdir(), 'drover-genesis-'))
const file = join(dir, 'genesis.json')
after(() => rmSync(dir, { recursive: true, force: true }))

/** Half of the entries are accounts, and the others are the slots of one contract. */
function writeGenesis(entries: number): void {
  const hex = (i: number, digits: number): string => `"0x${i.toString(16).padStart(digits, '0')}"`
  const accounts = Array.from({ length: (entries >> 1) - 1 }, (_, i) => `${hex(i + 1, 40)}:{"balance":${i}}`)
  const slots = Array.from({ length: entries - (entries >> 1) }, (_, i) => `${hex(i, 64)}:${hex(i + 1, 64)}`)
  const contract = `${hex(0, 40)}:{"balance":0,"code":"0x00","storage":{${slots.join()}}}`
  writeFileSync(file, `{"config":{"chainId":1},"alloc":{${contract},${accounts.join()}}}`)
}

test(`a genesis with ${ENTRIES} accounts and slots is stored within a heap of ${HEAP_MB} MB`, () => {
  writeGenesis(ENTRIES)
  const flags = [`--max-old-space-size=${HEAP_MB}`, '--input-type=module', '--eval', WRITER]
  const { status, stderr } = spawnSync(process.execPath, [...flags, file, join(dir, 'store')], {
    cwd: import.meta.dirname,
    encoding: 'utf8',
  })
  assert.equal(status, 0, stderr)
})

test('a genesis file above the size limit is refused', () => {
  writeFileSync(file, '')
  truncateSync(file, genesisLimits.genesisBytesMax.value + 1)
  assert.throws(() => readGenesis(file), { code: 'options/genesis', message: /larger than 256 MiB/ })
})

test('a genesis with too many accounts and slots is refused', FULL_SIZE_ONLY, () => {
  writeGenesis(genesisLimits.genesisEntriesMax.value + 1)
  assert.throws(() => readGenesis(file), { code: 'chain/genesis', message: /alloc has more than 2000000/ })
})
