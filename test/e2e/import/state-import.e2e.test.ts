/** Runs `drover state import` as a process, on a stopped replica's store and a dump with one huge contract. */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  appendFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  utimesSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import { EMPTY_CODE_HASH, Lookup } from '#ethereum/chain/state-view.ts'
import { RootBuilder } from '#ethereum/chain/trie/root-builder.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { bytesOnDisk, dataFile } from '#store/lmdb/data-file.ts'
import { openLmdb } from '#store/lmdb/key-value.ts'
import { openStore } from '#store/open-store.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { DroverProcess } from '#test/support/drover-process.ts'
import { sized } from '#test/support/size.ts'
import { waitFor } from '#test/support/wait.ts'

const SLOTS = sized(400_000, 5_000_000)
/** Less than half of what that many decoded slots would take. */
const HEAP_MB = 64
const ACCOUNT = new Uint8Array(32).fill(0x80)
const MAIN = join(import.meta.dirname, '../../../src/cli/main.ts')

test('an import of a huge contract resumes after kill -9, in bounded memory', async (t) => {
  const { datadir, dump, stateRoot } = await prepare(t, SLOTS)
  const start = () => {
    const args = [
      `--max-old-space-size=${HEAP_MB}`,
      MAIN,
      'state',
      'import',
      '--datadir',
      datadir,
      '--min-free-disk',
      '0',
      dump,
    ]
    const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'pipe'] })
    t.after(() => child.kill('SIGKILL'))
    let output = ''
    for (const stream of [child.stdout, child.stderr]) stream.on('data', (text) => (output += text))
    return { child, ended: once(child, 'close').then(([code]) => ({ code, output })) }
  }
  const staging = join(datadir, 'state-import', 'staging')
  const first = start()
  const hasEnded = () => (first.child.exitCode ?? first.child.signalCode) !== null
  await waitFor('a few ranges', 120_000, () => hasEnded() || bytesOnDisk(staging) > 3_000_000 || undefined)
  if (hasEnded()) assert.fail(`the import has ended early: ${(await first.ended).output}`)
  first.child.kill('SIGKILL')
  assert.equal((await first.ended).code, null)

  // An import that started over would read this damage.
  writeFileSync(join(dump, 'HashedStorages.json'), 'damage', { flag: 'r+' })
  utimesSync(join(dump, 'HashedStorages.json'), 1, 1)
  const { code, output } = await start().ended
  assert.equal(code, 0, output)
  assert.match(
    output,
    new RegExp(`resuming.*1 accounts and ${SLOTS} slots match .* ${stateRoot}.*at its next start`, 's'),
  )
  assert.deepEqual(readdirSync(join(datadir, 'state-import')), ['verified'])
})

test('a refused dump leaves the data directory as it was, and one that is not finalized yet is kept', async (t) => {
  const { datadir, dump } = await prepare(t, 20_000, 'not finalized')
  const run = () => DroverProcess.run('state', 'import', '--datadir', datadir, '--min-free-disk', '0', dump)
  const contents = () => [readdirSync(datadir), readFileSync(dataFile(join(datadir, 'store')))]
  const before = contents()
  const path = join(dump, 'HashedStorages.json')
  const text = readFileSync(path, 'utf8')
  const damages = { mismatch: text.replace('"0x2710"', '"0x2711"'), malformed: text.slice(0, -50) }
  for (const [fault, damaged] of Object.entries(damages)) {
    writeFileSync(path, damaged)
    const { code, output } = await run()
    assert.notEqual(code, 0)
    assert.match(output, fault === 'mismatch' ? /matches none of this replica's blocks/ : /cut short/)
    assert.deepEqual(contents(), before)
  }
  writeFileSync(path, text)
  assert.match(
    (await run()).output,
    /state of block 1, but the chain is finalized only up to block 0: start the replica/,
  )
  assert.ok(existsSync(join(datadir, 'state-import', 'staging')))
  assert.ok(!existsSync(join(datadir, 'state-import', 'verified')))
})

/** Writes a dump of one contract, and a store that has a block with its state root. */
async function prepare(t: TestContext, slots: number, finality: 'finalized' | 'not finalized' = 'finalized') {
  const dir = mkdtempSync(join(tmpdir(), 'drover-state-import-'))
  t.after(() => rmSync(dir, { recursive: true, force: true }))
  const datadir = join(dir, 'r1')
  const dump = join(dir, 'dump')
  mkdirSync(dump)
  const trie = new RootBuilder()
  const owner = toHex(ACCOUNT)
  let text = '['
  for (let i = 1; i <= slots; i++) {
    const key = new Uint8Array(32)
    new DataView(key.buffer).setUint32(0, i)
    trie.leaf(key, encodeRlp(rlpOf(i)))
    text += `["${owner}",{"key":"${toHex(key)}","value":"0x${i.toString(16)}"}]${i < slots ? ',' : ']'}\n`
    if (i % 10_000 > 0 && i < slots) continue
    appendFileSync(join(dump, 'HashedStorages.json'), text)
    text = ''
  }
  utimesSync(join(dump, 'HashedStorages.json'), 1, 1)
  writeFileSync(
    join(dump, 'HashedAccounts.json'),
    JSON.stringify([[owner, { nonce: 1, balance: '0x0', bytecode_hash: null }]]),
  )
  writeFileSync(join(dump, 'Bytecodes.json'), '[]')
  trie.leaf(ACCOUNT, encodeRlp([rlpOf(1), rlpOf(0), trie.root(), fromHex(EMPTY_CODE_HASH)]))
  const stateRoot = trie.root()

  const builder = createChainBuilder(finality === 'finalized' ? { stateRoot } : {})
  const kv = openLmdb({ path: join(datadir, 'store'), mode: 'writer', durable: true })
  const store = openStore(kv, { compress: createZstd() })
  store.initialise(builder.identity, { header: builder.genesis.header, hashesBelow: new Uint8Array(0) })
  const frame = builder.next({ stateRoot })
  const before = valuesBefore(frame.delta, { account: () => Lookup.absent, slot: () => Lookup.absent })
  store.commit((writer) => writer.apply({ ...frame, before }))
  await kv.close()
  return { datadir, dump, stateRoot: toHex(stateRoot) }
}
