/** A native module that does not load is logged once by each process that needs it, and shown by `drover doctor`. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test, { type TestContext } from 'node:test'
import { devGenesis } from '#cli/dev/genesis.ts'
import { NATIVE_MODULES } from '#base/io/node/process/native-modules.ts'
import type { Finding } from '#master/profile/findings.ts'
import { DroverProcess } from '#test/support/drover-process.ts'

const ALL = Object.keys(NATIVE_MODULES).sort()
const OWN_BUILDS = { skip: `${process.platform}-${process.arch}` !== 'linux-x64' && 'needs Linux x64' }

/** Makes the optional modules fail to load in every process and thread. Returns a temporary directory. */
function hideModules(t: TestContext): string {
  const dir = mkdtempSync(join(tmpdir(), 'drover-native-'))
  const preload = `const { dlopen } = process
    process.dlopen = (module, path) => {
      if (/vendor.lmdb|crates.native|secp256k1/.test(path)) throw new Error('another C library')
      dlopen(module, path)
    }`
  writeFileSync(join(dir, 'hide.cjs'), preload)
  t.mock.property(process, 'env', { ...process.env, NODE_OPTIONS: `--require=${join(dir, 'hide.cjs')}` })
  return dir
}

function warnedOf(log: string): string[] {
  return [...log.matchAll(/native module is not available.*"module":"(\w+)"/g)]
    .map(([, name]) => `${name}`)
    .sort()
}

async function shownByDoctor(): Promise<string[]> {
  const { output } = await DroverProcess.run('doctor', '--client', 'http://127.0.0.1:1', '--json')
  const { findings } = JSON.parse(output) as { findings: Finding[] }
  return findings.flatMap(({ status, topic }) => (status === 'limited' ? topic : [])).sort()
}

test('a process warns once of each fallback that it uses, however many threads it has', async (t) => {
  await using stack = new AsyncDisposableStack()
  const dir = stack.adopt(hideModules(t), (path) => rmSync(path, { recursive: true }))
  const address = `unix:${join(dir, 'socket')}`
  const genesis = join(dir, 'genesis.json')
  writeFileSync(genesis, JSON.stringify(devGenesis(0)))
  const start = async (role: string, ...args: string[]): Promise<DroverProcess> => {
    const started = new DroverProcess(role, ...args, `--datadir=${join(dir, role)}`, '--min-free-disk=128MiB')
    await stack.adopt(started, () => started.stop()).start()
    return started
  }

  const feed = await start('feed', 'serve', `--listen=${address}`)
  const replica = await start(
    'replica',
    `--feed=${address}`,
    `--genesis=${genesis}`,
    '--port=0',
    '--listen=127.0.0.1:0',
  )
  await replica.stop()
  const check = await DroverProcess.run('check', `--datadir=${join(dir, 'replica')}`)

  assert.deepEqual(warnedOf(feed.log), ['evm', 'secp256k1'])
  assert.deepEqual(warnedOf(replica.log), ALL)
  assert.deepEqual(warnedOf(check.output), ALL)
})

test('drover doctor shows each fallback, and none where the modules load', OWN_BUILDS, async (t) => {
  assert.deepEqual(await shownByDoctor(), [])
  const dir = hideModules(t)
  t.after(() => rmSync(dir, { recursive: true }))
  assert.deepEqual(
    await shownByDoctor(),
    ALL.map((name) => `native ${name}`),
  )
})
