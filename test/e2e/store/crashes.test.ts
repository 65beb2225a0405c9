/** Which crashes of a process cost it a store (vendor/lmdb/crashes.h). */
import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { constants, tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { after, before } from 'node:test'
import { dataFile, PAGE_BYTES } from '#store/lmdb/data-file.ts'
import { markIfCrashing, repairReason, setAsideIfDamaged } from '#store/lmdb/set-aside.ts'

const root = mkdtempSync(join(tmpdir(), 'drover-crashes-'))
const library = join(root, 'crash.so')
before(() =>
  execFileSync('cc', ['-shared', '-fPIC', '-o', library, join(import.meta.dirname, 'crash-on-demand.c')]),
)
after(() => rmSync(root, { recursive: true }))

const GET = "const tx = kv.read(); arm(); tx.get('logs', key)"
const OUTSIDE = "kv.read().get('logs', key); arm(); process.umask(0)"
/** (module (memory 0) (start 0) (func (drop (i32.load (i32.const 0))))) */
const TRAPS = '0061736d010000000104016000000302010005030100000801000a0a01080041002802001a0b'
const newStore = (): string => mkdtempSync(join(root, 'store-'))

/** Runs `code` in a process that also has another store open, and has survived a trap. Returns the signal that ends it. */
function crash(path: string, how: string | number, code: string): string | null {
  const other = newStore()
  const script = `import assert from 'node:assert'
    import { openLmdb } from '${import.meta.resolve('#store/lmdb/key-value.ts')}'
    const [key, arm] = [Uint8Array.of(0), () => { process.env.CRASH = '${how}' }]
    const [kv, other] = ['${path}', '${other}'].map((path) => openLmdb({ path, mode: 'writer', durable: true }))
    for (const each of [kv, kv, other]) each.write((tx) => tx.put('logs', key, key))
    assert.throws(() => new WebAssembly.Instance(new WebAssembly.Module(Buffer.from('${TRAPS}', 'hex'))), /out of bounds/)
    ${code}
    process.reallyExit(0)`
  const env = { ...process.env, LD_PRELOAD: library }
  const { signal, stderr } = spawnSync(process.execPath, ['--input-type=module', '-e', script], { env })
  assert.ok(!existsSync(join(other, 'crashes')))
  return signal ?? String(stderr)
}

test('a store is set aside at the second crash within it, in any kind of access', () => {
  for (const code of [
    GET,
    "const tx = kv.read(); tx.seek('logs', key); arm(); tx.next('logs')",
    "const tx = kv.read(); arm(); tx.seek('logs', key)",
    "kv.write((tx) => { arm(); tx.put('logs', key, key) })",
    "kv.write((tx) => { arm(); tx.remove('logs', key) })",
    "kv.write((tx) => { tx.put('logs', key, key); arm() })",
  ]) {
    const path = newStore()
    const reason = (): string | undefined => (markIfCrashing(path), repairReason(path, 'damaged'))
    assert.deepEqual([crash(path, 'fault', code), reason()], ['SIGSEGV', undefined], code)
    assert.equal(crash(path, 'abort', code), 'SIGABRT', code)
    assert.match(reason() ?? '', /crashed in it 2 times/, code)
    setAsideIfDamaged(path)
    assert.equal(reason(), undefined, 'the new store')
  }
})

test('any crash counts once a read has met a damaged page, because the error may have caused it', () => {
  const path = newStore()
  const damage = `const fs = await import('node:fs'), file = '${dataFile(path)}'
    fs.writeFileSync(file, fs.readFileSync(file).fill(0, ${2 * PAGE_BYTES}), { flag: 'r+' })
    assert.throws(() => kv.read().get('logs', key)); arm(); process.umask(0)`
  assert.equal(crash(path, 'fault', damage), 'SIGSEGV')
  assert.ok(existsSync(join(path, 'crashes')))
})

test('a crash outside a store, or a signal that is sent during a read, does not count', () => {
  const path = newStore()
  assert.deepEqual([crash(path, 'fault', OUTSIDE), crash(path, 'abort', OUTSIDE)], ['SIGSEGV', 'SIGABRT'])
  for (const name of ['SIGKILL', 'SIGABRT', 'SIGSEGV'] as const)
    assert.equal(crash(path, constants.signals[name], GET), name)
  assert.ok(!existsSync(join(path, 'crashes')))
})

test('a crash is forgotten after an hour', () => {
  const path = newStore()
  for (let i = 0; i < 2; i++) crash(path, 'fault', GET)
  markIfCrashing(path, Date.now() + 3_600_000)
  assert.deepEqual([repairReason(path, 'damaged'), existsSync(join(path, 'crashes'))], [undefined, false])
})
