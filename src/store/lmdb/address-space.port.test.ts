/** Tests stores and WebAssembly in processes with small limits, where a failure must be an error and not a crash. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { after } from 'node:test'
import { reading } from '#base/io/storage/key-value.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { openLmdb } from './key-value.ts'
import { isPatched } from './load.ts'

const OWN_BUILD = { skip: !isPatched && 'needs the patched LMDB' }
/** `ulimit -v` counts kibibytes. */
const SMALL = `-v ${64 << 20}`

const directory = mkdtempSync(join(tmpdir(), 'drover-lmdb-'))
after(() => rmSync(directory, { recursive: true }))

/** Runs `code` under a limit, and returns what it prints. Its `fill` opens a store in `directory`, and writes to it. */
function runWith(limit: string, code: string): string {
  const script = `const { openLmdb } = await import(${JSON.stringify(import.meta.resolve('./key-value.ts'))})
    function fill(name, { mapBytes, rows = 1 } = {}) {
      try {
        const kv = openLmdb({ path: name, mode: 'writer', durable: false, mapBytes })
        kv.write((tx) => { while (rows--) tx.put('code', Buffer.from(String(rows)), new Uint8Array(1_800)) })
        console.log('written')
      } catch (error) {
        console.log(error.code, error.message)
      }
    }
    ${code}
    process.exit()`
  const node = [process.execPath, '--input-type=module', '--eval', script]
  return execFileSync('sh', ['-c', `ulimit ${limit} && exec "$@"`, 'sh', ...node], {
    cwd: directory,
    encoding: 'utf8',
    stdio: 'pipe',
  })
}

test('three stores fit into a small address space by default', OWN_BUILD, () => {
  assert.equal(runWith(SMALL, "for (const name of 'abc') fill(name)"), 'written\n'.repeat(3))
})

test('the default map shrinks until the system grants it', OWN_BUILD, () => {
  assert.equal(runWith(`-f ${4 << 20}`, "fill('short')"), 'written\n')
})

for (const limit of [SMALL, `-f ${1 << 20}`])
  test(`a map that exceeds ulimit ${limit} is an error, and a smaller one then opens`, OWN_BUILD, () => {
    const output = runWith(limit, `for (const mapBytes of [2 ** 40, 2 ** 25]) fill('${limit}', { mapBytes })`)
    const remedy = `lower --map-size, or raise .ulimit ${limit.slice(0, 2)}`
    assert.match(output, new RegExp(`^store/cannot-open .* 1048576 MiB.*${remedy}.*\nwritten\n$`))
  })

test('a reader whose map the writer has outgrown gets an error', OWN_BUILD, async () => {
  runWith(SMALL, "fill('grown')")
  const path = join(directory, 'grown')
  const kv = openLmdb({ path, mode: 'reader', durable: false, mapBytes: 16 << 20 })
  const read = () => reading(kv, (tx) => tx.get('code', utf8('0'))?.length)
  assert.equal(read(), 1_800)
  assert.equal(runWith(SMALL, "fill('grown', { rows: 20_000 })"), 'written\n')
  for (let i = 0; i < 2; i++)
    assert.throws(read, { code: 'store/disk-low', message: /memory map .* is full/ })
  await kv.close()
})

test('--map-size reaches the stores of a command', OWN_BUILD, () => {
  const main = join(import.meta.dirname, '..', '..', 'cli', 'main.ts')
  runWith(SMALL, "fill('replica/store')")
  const check = `process.argv = ['node', 'drover', 'check', '--datadir=replica', '--map-size=1024GiB']
    await import(${JSON.stringify(main)})`
  assert.throws(() => runWith(SMALL, check), { stderr: /1048576 MiB does not fit.*\[store\/cannot-open\]/ })
})

test('WebAssembly memories that exhaust the address space are an error', OWN_BUILD, () => {
  const code = `const { KeccakStream } = await import(${JSON.stringify(import.meta.resolve('#ethereum/revm/keccak-stream.ts'))})
    try {
      Array.from({ length: 100 }, () => new KeccakStream())
    } catch (error) {
      console.log(error.code)
    }`
  assert.equal(runWith(SMALL, code), 'process/address-space\n')
})
